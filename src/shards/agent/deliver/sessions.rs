//! Handles the end of one session and the start of the next, and tells the bot about it.

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures_util::future::FutureExt as _;
use tokio::{sync::mpsc, time::timeout};

use super::{Deliverer, FenceClosed};
use crate::agent::deliver::outcome::HandlerFailure;
use crate::bot::{Context, DynBot, EventPosition, LostRange, Notice};
use apolo_base::log::{error, info, warn};
use apolo_base::model::{Sequence, Session, SessionNumber};
use apolo_discord::gateway::LostReason;

/// How long handlers of a lost session may delay the start of the next one.
const OLD_SESSION_DRAIN: Duration = Duration::from_secs(30);

impl Deliverer {
    /// Lets the running handlers finish, so that their events count as handled.
    pub(super) async fn wait_for_handlers(&mut self) -> Result<(), FenceClosed> {
        loop {
            self.wait_for_lease().await?;
            if self.running.is_empty() {
                return Ok(());
            }
            tokio::select! {
                biased;
                () = self.shared.lapsed.cancelled() => {}
                Some(done) = self.running.join_next() => self.note_finished_handler(done),
            }
        }
    }

    pub(super) async fn begin_session(&mut self, session: Session) -> Result<(), FenceClosed> {
        self.leave_session().await?;
        let number = session.number;
        let id = session.id.clone();
        if !self.log.start_session(session).await {
            return Err(FenceClosed);
        }
        info!(shard = self.shared.shard.0, session = %number, "a new session has started");
        self.window.begin_session(number);
        self.tracker.restart(Sequence::default());
        self.guild_counter.begin_session();
        self.guilds.begin_session(&id);
        Ok(())
    }

    pub(super) async fn end_session(
        &mut self,
        session: SessionNumber,
        after: Sequence,
        received: Sequence,
        reason: LostReason,
    ) -> Result<(), FenceClosed> {
        self.leave_session().await?;
        warn!(shard = self.shared.shard.0, %session, %after, %received, %reason, "Discord dropped the session");
        if !self.shared.shard.is_side() {
            self.outcomes.session_lost();
        }
        self.send_notice(Notice::SessionLost(LostRange { session, after, received, reason })).await;
        if self.log.lose_session(session).await { Ok(()) } else { Err(FenceClosed) }
    }

    async fn leave_session(&mut self) -> Result<(), FenceClosed> {
        // This is called when a session is lost, and again when the next one starts.
        if self.drained {
            return Ok(());
        }
        match timeout(OLD_SESSION_DRAIN, self.wait_for_handlers()).await {
            Ok(drained) => drained?,
            Err(_) => {
                warn!(shard = self.shared.shard.0, "handlers of the old session are still running")
            }
        }
        self.tracker.end_generation();
        self.drained = true;
        Ok(())
    }

    pub(super) async fn send_notice(&mut self, notice: Notice) {
        let position = EventPosition { session: self.window.session(), ..EventPosition::default() };
        let context = Context::new(Arc::clone(&self.shared), position);
        // This fails only if the runtime is shutting down.
        let _ = self.notices.send((context, notice)).await;
    }
}

/// Passes notices to the bot, one after the other.
pub(super) async fn pass_notices(
    bot: Arc<dyn DynBot>,
    mut inbox: mpsc::Receiver<(Context, Notice)>,
) {
    while let Some((context, notice)) = inbox.recv().await {
        let shard = context.shard();
        let bot = Arc::clone(&bot);
        let told = AssertUnwindSafe(async move { bot.notice(context, notice).await });
        if let Err(panic) = told.catch_unwind().await {
            error!(shard = shard.0, failure = ?HandlerFailure::panic(panic.as_ref()).to_string(), "a notice handler failed");
        }
    }
}
