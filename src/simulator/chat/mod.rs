//! The chat, in which an author talks to the bot as the owner of one guild and of the application.
//!
//! ```text
//! page, scripts ─▶ say ─▶ command, component ─▶ room ─▶ an event for the bot
//!       ▲                                                        │
//!       └──────── transcript ◀── the REST API ◀── the bot's answer
//!                     ▲
//!                   link ── `apolo dev`: its processes, and the buttons that kill them
//! ```
//!
//! `routes` serves the page, and keeps other sites out. There are no accounts, and no permission is checked.

mod command;
mod component;
mod link;
mod room;
mod routes;
mod say;
mod transcript;

pub use link::ChatLink;
pub(super) use routes::router;
pub(super) use transcript::{Chat, EntryKind};
