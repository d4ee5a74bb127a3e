//! How a bot's process is told of its guilds, in the way that its library needs.

pub(super) mod channels;
pub(super) mod known;
pub(super) mod library;
pub(super) mod ready;
