//! The bot of `apolo dev`: it records all events, and passes them on to consumers.

use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt as _};
use tokio::sync::watch;

use super::recorder::Recorder;
use apolo_base::model::{GuildId, Sequence};
use apolo_discord::gateway::EventTypeFlags;
use apolo_ports::consumer::Consumers;
use apolo_shards::bot::{
    Bot as _, Context, DynBot, Event, EventOutcome, HandlerResult, Notice, PendingOutcome,
};

/// Passes each event to the recorder and to the consumers. The event is handled when both have handled it.
#[derive(Debug)]
pub(super) struct DevBot {
    pub(super) recorder: Recorder,
    pub(super) consumers: Arc<Consumers>,
}

impl DynBot for DevBot {
    fn event(self: Arc<Self>, context: Context, event: Event) -> BoxFuture<'static, HandlerResult> {
        self.deliver(context, event).into_handler_result().boxed()
    }

    fn deliver(self: Arc<Self>, context: Context, event: Event) -> PendingOutcome {
        let both = async move {
            let raw = event.raw_copy();
            match self.recorder.event(context.clone(), event).await {
                Ok(()) => Arc::clone(&self.consumers).deliver(context, raw).await,
                Err(error) => EventOutcome::Failed(error),
            }
        };
        PendingOutcome::Consumers(both.boxed())
    }

    fn notice(self: Arc<Self>, context: Context, notice: Notice) -> BoxFuture<'static, ()> {
        async move {
            self.recorder.notice(context.clone(), notice.clone()).await;
            Arc::clone(&self.consumers).notice(context, notice).await;
        }
        .boxed()
    }

    fn events(&self) -> EventTypeFlags {
        EventTypeFlags::all()
    }

    fn typed(&self) -> bool {
        true
    }

    fn introductions(&self) -> Option<watch::Receiver<u64>> {
        self.consumers.introductions()
    }

    fn introduce(
        self: Arc<Self>,
        context: Context,
        guild: GuildId,
        before: Sequence,
    ) -> BoxFuture<'static, HandlerResult> {
        Arc::clone(&self.consumers).introduce(context, guild, before)
    }
}
