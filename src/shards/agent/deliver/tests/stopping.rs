//! What an orderly stop leaves to the shard's next owner.

use std::sync::Arc;

use tokio::sync::{Semaphore, mpsc};

use super::Rig;
use crate::base::model::Sequence;
use crate::discord::gateway::FeedMarker;

#[tokio::test(start_paused = true)]
async fn a_stop_still_delivers_an_event_that_another_guilds_event_has_overtaken() {
    let (gate, (told, mut got)) = (Arc::new(Semaphore::new(0)), mpsc::unbounded_channel());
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
