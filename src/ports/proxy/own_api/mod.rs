//! apolo's own routes on the cluster's gateway, below `/apolo/v1`. All need the bot's token.
//!
//! ```text
//!  GET /apolo/v1/guilds… ──────────────▶ guilds ─▶ lookup
//!  /apolo/v1/socket ─▶ socket ─▶ frames ─┴─▶ messages ─▶ ipc ─▶ mailboxes, on any node ─▶ outbox ─▶ socket ─▶ handler
//! ```
//!
//! A process names the sessions of its gateway connections. It gets a bot shard's messages while one of these has the
//! claim, so messages follow a deploy without a step of their own.

mod frames;
mod guilds;
mod mailboxes;
mod messages;
mod outbox;
mod socket;

pub(super) use guilds::respond;
pub use messages::BotMessages;
pub(super) use socket::serve;

/// Where the client packages connect.
pub(super) const SOCKET_PATH: &str = "/apolo/v1/socket";

/// Reads any text as a frame, and as a path.
#[cfg(any(test, feature = "testing"))]
pub(super) fn fuzz(text: &str) {
    let _ = frames::ProcessFrame::read(text).map(frames::ProcessFrame::request);
    let _ = guilds::GuildRoute::read(text);
}
