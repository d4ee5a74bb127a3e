//! The interface that your bot implements to handle events.
//!
//! A [`Bot`] gets each [`Event`] in twilight's types and as raw JSON, with a [`Context`] that says where it came from.
//! Events of one guild arrive in order, those of different guilds concurrently. Each event is delivered at least once;
//! [`Context::redelivered`] marks those that may have been delivered before.
//!
//! If a handler returns an error or panics, that is logged and counted, and the shard continues with the next event.

mod closure;
mod context;
mod event;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod fuzz;
mod known;
mod notice;
mod one_pass;
mod outcome;
mod route;
mod suspects;

pub use closure::{ClosureBot, IntoHandlerResult};
pub use context::{Context, GuildTotals, SendError};
pub(crate) use context::{EventPosition, ShardContext};
pub use event::{DecodeError, Event};
pub(crate) use known::KnownGuilds;
pub use notice::{LostRange, Notice};
#[doc(hidden)]
pub use outcome::{EventOutcome, PendingOutcome};
pub use route::guild_of;
pub(crate) use suspects::Suspects;

use std::{error::Error, fmt, future, sync::Arc};

use futures_util::future::{BoxFuture, FutureExt as _};
use tokio::sync::watch;

use apolo_base::model::{GuildId, Sequence};
use apolo_discord::gateway::EventTypeFlags;

/// An error from a handler. It is logged and counted, and the event is not delivered again.
pub type HandlerError = Box<dyn Error + Send + Sync>;

/// What a handler returns.
pub type HandlerResult = Result<(), HandlerError>;

/// A bot: the functions that handle events and notices.
///
/// ```
/// # mod apolo { pub use {apolo_base::model::*, apolo_shards::{bot::*, lookup}, twilight_model}; }
/// use apolo::{Bot, Context, Event, HandlerResult, twilight_model::gateway::event::DispatchEvent};
///
/// struct Greeter;
///
/// impl Bot for Greeter {
///     async fn event(&self, context: Context, event: Event) -> HandlerResult {
///         if let Some(DispatchEvent::MessageCreate(message)) = event.typed() {
///             println!("shard {}: {}", context.shard(), message.content);
///         }
///         Ok(())
///     }
/// }
/// ```
pub trait Bot: Send + Sync + 'static {
    /// Handles an event. The events of one guild arrive one after the other, those of different guilds concurrently.
    /// Once this returns, the event counts as handled and is not delivered again.
    fn event(&self, context: Context, event: Event) -> impl Future<Output = HandlerResult> + Send;

    /// Is called when something happens to a shard. Does nothing by default.
    fn notice(&self, context: Context, notice: Notice) -> impl Future<Output = ()> + Send {
        let _ = (context, notice);
        async {}
    }

    /// The events that the bot wants; by default all. Others count as handled without being decoded.
    fn events(&self) -> EventTypeFlags {
        EventTypeFlags::all()
    }

    /// Whether to decode events into twilight's types. If this returns `false`, which is faster, use [`Event::raw`];
    /// [`Event::typed`] then always returns `None`.
    fn typed(&self) -> bool {
        true
    }

    /// Whether the bot keeps a cache of its guilds. If so, the node keeps a copy of each guild, and calls
    /// [`Bot::guild`] for every guild that this process does not know yet. By default, it does not.
    fn wants_guilds(&self) -> bool {
        false
    }

    /// Adds a guild to the bot's cache. This is called before the guild's first event in this process: after a restart,
    /// and when a shard comes from another node. Discord sends no GUILD_CREATE in these cases, because the session
    /// continues.
    ///
    /// `guild` is a GUILD_CREATE with the guild as it was just before the next event. Replace what the cache has of the
    /// guild. It does not mean that the bot has joined the guild. Does nothing by default.
    fn guild(&self, context: Context, guild: Event) -> impl Future<Output = HandlerResult> + Send {
        let _ = (context, guild);
        async { Ok(()) }
    }
}

/// A [`Bot`] behind a trait object, as the node uses it.
pub trait DynBot: Send + Sync + fmt::Debug + 'static {
    /// [`Bot::event`].
    fn event(self: Arc<Self>, context: Context, event: Event) -> BoxFuture<'static, HandlerResult>;
    /// [`Bot::notice`].
    fn notice(self: Arc<Self>, context: Context, notice: Notice) -> BoxFuture<'static, ()>;
    /// [`Bot::events`].
    fn events(&self) -> EventTypeFlags;
    /// [`Bot::typed`].
    fn typed(&self) -> bool;

    /// What the node calls for each event. Only consumers have other outcomes than those of [`DynBot::event`].
    #[doc(hidden)]
    fn deliver(self: Arc<Self>, context: Context, event: Event) -> PendingOutcome {
        PendingOutcome::Handler(self.event(context, event))
    }

    /// Changes when all guilds have to be introduced again. `None` for a bot that does not want them.
    fn introductions(&self) -> Option<watch::Receiver<u64>> {
        None
    }

    /// Introduces a guild as it was before the event `before`, unless the bot knows it already.
    fn introduce(
        self: Arc<Self>,
        context: Context,
        guild: GuildId,
        before: Sequence,
    ) -> BoxFuture<'static, HandlerResult> {
        let _ = (context, guild, before);
        future::ready(Ok(())).boxed()
    }
}

/// Implements [`DynBot`] for any [`Bot`].
#[doc(hidden)]
pub struct Erased<B> {
    bot: B,
    /// The guilds that the bot knows, if it wants guilds.
    known: Option<KnownGuilds>,
}

impl<B: Bot> Erased<B> {
    pub fn new(bot: B) -> Self {
        let known = bot.wants_guilds().then(KnownGuilds::default);
        Self { bot, known }
    }
}

impl<B> fmt::Debug for Erased<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Bot")
    }
}

impl<B: Bot> DynBot for Erased<B> {
    fn event(self: Arc<Self>, context: Context, event: Event) -> BoxFuture<'static, HandlerResult> {
        async move {
            if let Some(known) = &self.known
                && let Some(guild) = known.ahead_of(&context, &event, self.typed()).await
            {
                self.bot.guild(context.clone(), guild).await?;
            }
            self.bot.event(context, event).await
        }
        .boxed()
    }

    fn notice(self: Arc<Self>, context: Context, notice: Notice) -> BoxFuture<'static, ()> {
        async move { self.bot.notice(context, notice).await }.boxed()
    }

    fn events(&self) -> EventTypeFlags {
        self.bot.events()
    }

    fn typed(&self) -> bool {
        self.bot.typed()
    }

    fn introductions(&self) -> Option<watch::Receiver<u64>> {
        self.known.as_ref().map(KnownGuilds::rounds)
    }

    fn introduce(
        self: Arc<Self>,
        context: Context,
        guild: GuildId,
        before: Sequence,
    ) -> BoxFuture<'static, HandlerResult> {
        async move {
            let Some(known) = &self.known else { return Ok(()) };
            match known.missing(&context, guild, before, self.typed()).await {
                Some(guild) => self.bot.guild(context, guild).await,
                None => Ok(()),
            }
        }
        .boxed()
    }
}
