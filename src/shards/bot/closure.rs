//! Bots made of closures.

use std::{fmt, future, sync::Arc};

use futures_util::future::{BoxFuture, FutureExt as _};

use tokio::sync::watch;

use super::{Context, DynBot, Event, HandlerError, HandlerResult, KnownGuilds, Notice};
use apolo_base::model::{GuildId, Sequence};
use apolo_discord::gateway::EventTypeFlags;

type EventHandler = Arc<dyn Fn(Context, Event) -> BoxFuture<'static, HandlerResult> + Send + Sync>;
type NoticeHandler = Arc<dyn Fn(Context, Notice) -> BoxFuture<'static, ()> + Send + Sync>;

/// A bot that consists of closures.
#[derive(Clone)]
pub struct ClosureBot {
    event: Option<EventHandler>,
    /// Set if the bot wants guilds.
    guild: Option<GuildHandler>,
    notices: Vec<NoticeHandler>,
    events: EventTypeFlags,
    typed: bool,
}

/// The guild handler, and the guilds that the bot knows.
#[derive(Clone)]
struct GuildHandler {
    take: EventHandler,
    known: Arc<KnownGuilds>,
}

/// What an event closure may return: nothing, or a `Result` with an error that can be logged.
pub trait IntoHandlerResult {
    /// Converts the value into a [`HandlerResult`].
    ///
    /// # Errors
    ///
    /// The handler's error.
    fn into_handler_result(self) -> HandlerResult;
}

impl IntoHandlerResult for () {
    fn into_handler_result(self) -> HandlerResult {
        Ok(self)
    }
}

impl<E: Into<HandlerError>> IntoHandlerResult for Result<(), E> {
    fn into_handler_result(self) -> HandlerResult {
        self.map_err(Into::into)
    }
}

impl Default for ClosureBot {
    fn default() -> Self {
        Self {
            event: None,
            guild: None,
            notices: Vec::new(),
            events: EventTypeFlags::all(),
            typed: true,
        }
    }
}

impl fmt::Debug for ClosureBot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClosureBot")
            .field("events", &self.events)
            .field("typed", &self.typed)
            .finish_non_exhaustive()
    }
}

impl ClosureBot {
    /// Sets the closure that handles events, instead of an earlier one.
    #[must_use]
    pub fn on_event<F, Fut>(mut self, handler: F) -> Self
    where
        F: Fn(Context, Event) -> Fut + Send + Sync + 'static,
        Fut: Future<Output: IntoHandlerResult> + Send + 'static,
    {
        self.event = Some(boxed(handler));
        self
    }

    /// Sets the closure that adds guilds to the bot's cache. See [`super::Bot::guild`].
    #[must_use]
    pub fn on_guild<F, Fut>(mut self, handler: F) -> Self
    where
        F: Fn(Context, Event) -> Fut + Send + Sync + 'static,
        Fut: Future<Output: IntoHandlerResult> + Send + 'static,
    {
        self.guild = Some(GuildHandler { take: boxed(handler), known: Arc::default() });
        self
    }

    /// Adds a closure that is called for notices. All of them are called, in order.
    #[must_use]
    pub fn on_notice<F, Fut>(mut self, handler: F) -> Self
    where
        F: Fn(Context, Notice) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = ()> + Send + 'static,
    {
        self.notices.push(Arc::new(move |context, notice| handler(context, notice).boxed()));
        self
    }

    /// Limits the bot to these events.
    #[must_use]
    pub const fn events(mut self, events: EventTypeFlags) -> Self {
        self.events = events;
        self
    }

    /// Delivers events as JSON only, without decoding them.
    #[must_use]
    pub const fn raw(mut self) -> Self {
        self.typed = false;
        self
    }
}

fn boxed<F, Fut>(handler: F) -> EventHandler
where
    F: Fn(Context, Event) -> Fut + Send + Sync + 'static,
    Fut: Future<Output: IntoHandlerResult> + Send + 'static,
{
    Arc::new(move |context, event| {
        handler(context, event).map(IntoHandlerResult::into_handler_result).boxed()
    })
}

/// Implemented directly, not through [`super::Bot`], because the closures already return boxed futures.
impl DynBot for ClosureBot {
    fn event(self: Arc<Self>, context: Context, event: Event) -> BoxFuture<'static, HandlerResult> {
        let Some(handler) = &self.event else { return future::ready(Ok(())).boxed() };
        if self.guild.is_none() {
            return handler(context, event);
        }
        async move {
            if let Some(GuildHandler { take, known }) = &self.guild
                && let Some(guild) = known.ahead_of(&context, &event, self.typed).await
            {
                take(context.clone(), guild).await?;
            }
            match &self.event {
                Some(handler) => handler(context, event).await,
                None => Ok(()),
            }
        }
        .boxed()
    }

    fn notice(self: Arc<Self>, context: Context, notice: Notice) -> BoxFuture<'static, ()> {
        async move {
            for handler in &self.notices {
                handler(context.clone(), notice.clone()).await;
            }
        }
        .boxed()
    }

    fn events(&self) -> EventTypeFlags {
        self.events
    }

    fn typed(&self) -> bool {
        self.typed
    }

    fn introductions(&self) -> Option<watch::Receiver<u64>> {
        self.guild.as_ref().map(|guild| guild.known.rounds())
    }

    fn introduce(
        self: Arc<Self>,
        context: Context,
        guild: GuildId,
        before: Sequence,
    ) -> BoxFuture<'static, HandlerResult> {
        async move {
            let Some(GuildHandler { take, known }) = &self.guild else { return Ok(()) };
            match known.missing(&context, guild, before, self.typed).await {
                Some(guild) => take(context, guild).await,
                None => Ok(()),
            }
        }
        .boxed()
    }
}
