//! Constant payloads, and the form of an event.

/// The interval is the same as Discord's. With a shorter one, libraries would close the connection while the answer to
/// a heartbeat waits behind their guilds.
pub(in crate::proxy) const HELLO: &str =
    r#"{"t":null,"s":null,"op":10,"d":{"heartbeat_interval":41250,"_trace":["apolo"]}}"#;

pub(in crate::proxy) const HEARTBEAT_ACK: &str = r#"{"t":null,"s":null,"op":11,"d":null}"#;

/// Ends the session, so that the bot identifies again.
pub(in crate::proxy) const INVALID_SESSION: &str = r#"{"t":null,"s":null,"op":9,"d":false}"#;

pub(in crate::proxy) fn dispatch(name: &str, sequence: u64, data: &str) -> String {
    // Event names have only letters and underscores, so they need no escapes.
    format!(r#"{{"t":"{name}","s":{sequence},"op":0,"d":{data}}}"#)
}
