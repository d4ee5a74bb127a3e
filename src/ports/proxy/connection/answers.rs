//! Constant payloads, and the form of an event.

use std::time::Duration;

/// How long the answer to a heartbeat waits, about as long as Discord's takes. discord.py notes when it has sent a
/// heartbeat only afterwards. With an answer that comes sooner, it warns that it "can't keep up".
pub(in crate::ports::proxy) const HEARTBEAT_ACK_AFTER: Duration = Duration::from_millis(20);

/// For the cluster's gateway. With a short interval, libraries soon notice a node that has lost its power.
pub(in crate::ports::proxy) const GATEWAY_HELLO: &str =
    r#"{"t":null,"s":null,"op":10,"d":{"heartbeat_interval":10000,"_trace":["apolo"]}}"#;

/// For the per-node port. The interval is the same as Discord's. With a shorter one, libraries would close the connection while the answer to
/// a heartbeat waits behind their guilds.
pub(in crate::ports::proxy) const HELLO: &str =
    r#"{"t":null,"s":null,"op":10,"d":{"heartbeat_interval":41250,"_trace":["apolo"]}}"#;

pub(in crate::ports::proxy) const HEARTBEAT_ACK: &str = r#"{"t":null,"s":null,"op":11,"d":null}"#;

/// Ends the session, so that the bot identifies again.
pub(in crate::ports::proxy) const INVALID_SESSION: &str = r#"{"t":null,"s":null,"op":9,"d":false}"#;

pub(in crate::ports::proxy) fn dispatch(name: &str, sequence: u64, data: &str) -> String {
    // Event names have only letters and underscores, so they need no escapes.
    let mut number = itoa::Buffer::new();
    [r#"{"t":""#, name, r#"","s":"#, number.format(sequence), r#","op":0,"d":"#, data, "}"].concat()
}

pub(in crate::ports::proxy) fn resumed(sequence: u64) -> String {
    dispatch("RESUMED", sequence, r#"{"_trace":["apolo"]}"#)
}
