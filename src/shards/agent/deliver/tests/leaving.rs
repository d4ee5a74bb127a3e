//! What is left to the shard's next owner: by an orderly stop, or by a handler, as consumers do.

use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt as _};
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use super::Rig;
use crate::bot::{
    ClosureBot, Context, DynBot, Event, EventOutcome, HandlerResult, Notice, PendingOutcome,
};
use apolo_base::model::Sequence;
use apolo_discord::gateway::{EventTypeFlags, FeedMarker};

/// The error by which a handler leaves its event.
const LEFT: &str = "left to the next owner";

#[derive(Debug)]
struct Leaving(Arc<ClosureBot>);

impl DynBot for Leaving {
    fn event(self: Arc<Self>, context: Context, event: Event) -> BoxFuture<'static, HandlerResult> {
        Arc::clone(&self.0).event(context, event)
    }

    fn deliver(self: Arc<Self>, context: Context, event: Event) -> PendingOutcome {
        let outcome = Arc::clone(&self.0).deliver(context, event).map(|outcome| match outcome {
            EventOutcome::Failed(error) if error.to_string() == LEFT => {
                EventOutcome::LeftToNextOwner
            }
            outcome => outcome,
        });
        PendingOutcome::Consumers(outcome.boxed())
    }

    fn notice(self: Arc<Self>, context: Context, notice: Notice) -> BoxFuture<'static, ()> {
        Arc::clone(&self.0).notice(context, notice)
    }

    fn events(&self) -> EventTypeFlags {
        DynBot::events(&*self.0)
    }

    fn typed(&self) -> bool {
        self.0.typed()
    }
}

#[tokio::test(start_paused = true)]
async fn an_event_left_to_the_next_owner_holds_the_checkpoint_back() {
    let leave = CancellationToken::new();
    let left = leave.clone();
    let bot = |bot: ClosureBot| {
        bot.on_event(move |context, _| {
            let leave = left.clone();
            async move {
                if context.sequence() == Sequence(12) {
                    leave.cancelled().await;
                    return Err::<(), crate::bot::HandlerError>(LEFT.into());
                }
                Ok(())
            }
        })
    };
    let leaving = |bot| Arc::new(Leaving(Arc::new(bot))) as Arc<dyn DynBot>;
    let rig = Rig::wrapped(bot, leaving, 1, 10, false, Arc::default());
    let progress = Arc::clone(&rig.progress);
    rig.event(11, 1);
    rig.event(12, 2);
    rig.event(13, 3);
    rig.handled_reaches(11).await;

    rig.stop.cancel();
    leave.cancel();

    rig.stop().await.expect("not fenced");
    let progress = *progress.lock().unwrap();
    assert_eq!((progress.handled, progress.outcomes.failed), (Sequence(11), 0));
}

#[tokio::test(start_paused = true)]
async fn a_stop_still_delivers_an_event_that_another_guilds_event_has_overtaken() {
    let gate = Arc::new(Semaphore::new(0));
    let (told, mut got) = mpsc::unbounded_channel();
    let open = Arc::clone(&gate);
    let rig = Rig::new(|bot| {
        bot.on_event(move |context, _| {
            let _ = told.send(context.sequence().0);
            let gate = Arc::clone(&gate);
            async move { drop(gate.acquire().await) }
        })
    });
    let progress = Arc::clone(&rig.progress);
    for (sequence, guild) in [(11, 1), (12, 1), (13, 2), (14, 1)] {
        rig.event(sequence, guild);
    }
    assert_eq!([got.recv().await, got.recv().await], [Some(11), Some(13)]);

    rig.stop.cancel();
    open.add_permits(1);
    rig.stop().await.expect("not fenced");

    let progress = *progress.lock().unwrap();
    assert_eq!((progress.handled, progress.delivered), (Sequence(13), Sequence(13)));
}

#[tokio::test(start_paused = true)]
async fn an_owner_reports_possible_repeats_until_its_replay_has_ended() {
    for has_ended in [false, true] {
        let rig = Rig::new(|bot| bot.on_event(|_, _| async {}));
        let progress = Arc::clone(&rig.progress);
        rig.event(11, 1);
        if has_ended {
            rig.intake.mark(FeedMarker::Connected { resumed: true });
        }
        rig.event(12, 1);
        rig.handled_reaches(12).await;

        rig.stop().await.expect("not fenced");

        let progress = *progress.lock().unwrap();
        assert_eq!(progress.maybe_delivered() == progress.kept(), has_ended);
    }
}
