//! What the processes of one start of the bot use and have open. They are a session, with its descendants.

use std::{collections::BTreeSet, net::SocketAddr};

use crate::app::supervisor::ProcessUsage;
use apolo_base::system::processes::{self, ProcessEntry, SharedPages, family};

/// `None` if the system shows no such process.
pub(super) fn usage(session: u32) -> Option<ProcessUsage> {
    let family = family(session);
    let memory: Vec<_> = family
        .iter()
        .map(|process| processes::memory(process.id, shared_pages(process, &family)))
        .collect();
    let own_kib: u64 = memory.iter().map(|memory| memory.own_kib).sum();
    // The children of a sharding manager map the same files, so those count once.
    let mapped_kib = memory.iter().map(|memory| memory.mapped_kib).max()?;
    let processor_ms = family.iter().map(|process| process.processor_ms).sum();
    Some(ProcessUsage { memory_bytes: (own_kib + mapped_kib) << 10, processor_ms })
}

/// Dividing the pages is slow, and only forks and their parents share many.
fn shared_pages(process: &ProcessEntry, family: &[ProcessEntry]) -> SharedPages {
    let has_fork = family.iter().any(|child| child.is_fork && child.parent == process.id);
    if process.is_fork || has_fork { SharedPages::Divided } else { SharedPages::InFull }
}

/// The TCP ports on which a session's family listens, or else any process.
pub(super) fn listening_ports(session: Option<u32>) -> Vec<u16> {
    processes::listening_ports(session.map(sockets_of).as_ref())
}

/// The addresses to which a session's family has TCP connections.
pub(super) fn peers(session: u32) -> Vec<SocketAddr> {
    processes::peers(&sockets_of(session))
}

fn sockets_of(session: u32) -> BTreeSet<u64> {
    family(session).iter().flat_map(|process| processes::sockets(process.id)).collect()
}
