//! Drops or diverts packets between ports of this machine, with nftables.

use std::{
    io::{self, Write as _},
    process::{Command, Stdio},
};

/// The name of this process's nftables table.
fn table() -> String {
    format!("apolo_chaos_{}", std::process::id())
}

/// Its rules apply while it exists. A process can have one at a time.
#[derive(Debug)]
pub(super) struct Firewall;

impl Firewall {
    /// Drops UDP packets from the first port of each pair to the second.
    pub(super) fn drop_between(ports: &[(u16, u16)]) -> io::Result<Self> {
        let rules =
            ports.iter().map(|(from, to)| format!("udp sport {from} udp dport {to} drop\n"));
        Self::with_rules("", &rules.collect::<String>())
    }

    /// Drops all packets of the TCP connections that the processes of a Unix group have to a port.
    pub(super) fn drop_connections(group: u32, port: u16) -> io::Result<Self> {
        // The mark also covers the answers, and what the kernel sends after a socket was closed.
        let mark = format!("meta skgid {group} tcp dport {port} ct mark set 1");
        Self::with_rules(&mark, "ct mark 1 drop")
    }

    /// Diverts the UDP packets of each pair of ports to a relay's port. What the relay sends on seems to come from the
    /// first port.
    pub(super) fn divert(relays: &[((u16, u16), u16)]) -> io::Result<Self> {
        let rules = relays.iter().map(|((from, to), relay)| {
            format!(
                "udp sport {from} udp dport {to} udp dport set {relay} accept\n\
                 udp sport {relay} udp sport set {from} accept\n"
            )
        });
        Self::with_rules(&rules.collect::<String>(), "")
    }

    fn with_rules(output: &str, input: &str) -> io::Result<Self> {
        apply(&format!(
            "table inet {0} {{}}\ndelete table inet {0}\ntable inet {0} {{\n\
             chain output {{\ntype filter hook output priority 0; policy accept;\n{output}\n}}\n\
             chain input {{\ntype filter hook input priority 0; policy accept;\n{input}\n}}\n}}\n",
            table()
        ))?;
        Ok(Self)
    }
}

impl Drop for Firewall {
    fn drop(&mut self) {
        let _ = apply(&format!("delete table inet {}\n", table()));
    }
}

/// Checks whether packets can be dropped on this machine.
///
/// # Errors
///
/// What is missing, as a sentence.
pub fn can_partition() -> Result<(), String> {
    let tried = Firewall::drop_between(&[(1, 1)]);
    tried.map(drop).map_err(|error| format!("no partition can be made here: {error}"))
}

fn apply(rules: &str) -> io::Result<()> {
    let mut child = Command::new("nft")
        .args(["-f", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| io::Error::new(error.kind(), format!("nft (nftables): {error}")))?;
    child.stdin.take().map_or(Ok(()), |mut input| input.write_all(rules.as_bytes()))?;
    let output = child.wait_with_output()?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(format!("nft: {}", String::from_utf8_lossy(&output.stderr).trim())))
}
