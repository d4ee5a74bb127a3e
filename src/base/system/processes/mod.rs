//! Reads from Linux's `/proc` which processes run, what they use, and what they have open. Other systems show none.
//!
//! A process can end at any moment, and then shows nothing. So no function here fails. All of them block.
//!
//! The parsers are those of `procfs-core`, which builds on every system and needs no further system calls.

mod descriptors;
mod memory;
mod tcp;

pub use descriptors::sockets;
pub use memory::{MemoryUse, SharedPages, memory};
pub use tcp::{listening_ports, peers};

use std::{
    fs,
    path::{Path, PathBuf},
};

use procfs_core::{
    FromRead as _,
    process::{Stat, StatFlags},
};
use rustix::process::{Pid, Signal, kill_process};

/// Linux shows times in these ticks on all common architectures.
const TICK_MS: u64 = 10;

/// A process, as it was when it was read.
#[derive(Debug)]
pub struct ProcessEntry {
    pub id: i32,
    pub parent: i32,
    pub group: u32,
    session: u32,
    /// Tells the process from a later one with the same id.
    started: u64,
    is_zombie: bool,
    /// Whether it has started no program of its own, and so may share its memory with its parent.
    pub is_fork: bool,
    /// Its processor time, with that of its ended children.
    pub processor_ms: u64,
}

impl ProcessEntry {
    fn read(id: i32) -> Option<Self> {
        let stat = Stat::from_file(path_of(id, "stat")).ok()?;
        let ticks = stat.utime + stat.stime + u64::try_from(stat.cutime + stat.cstime).unwrap_or(0);
        Some(Self {
            id,
            parent: stat.ppid,
            group: stat.pgrp.try_into().ok()?,
            session: stat.session.try_into().ok()?,
            started: stat.starttime,
            is_zombie: stat.state == 'Z',
            is_fork: stat.flags & StatFlags::PF_FORKNOEXEC.bits() != 0,
            processor_ms: ticks * TICK_MS,
        })
    }

    pub const fn is_same(&self, other: &Self) -> bool {
        self.id == other.id && self.started == other.started
    }

    /// Whether it has not ended since it was read.
    pub fn runs(&self) -> bool {
        Self::read(self.id).is_some_and(|now| now.is_same(self) && !now.is_zombie)
    }

    /// Sends a signal, unless another process has the id by now.
    pub fn signal(&self, signal: Signal) {
        if Self::read(self.id).is_some_and(|now| now.is_same(self))
            && let Some(pid) = Pid::from_raw(self.id)
        {
            let _ = kill_process(pid, signal);
        }
    }
}

/// The processes of a session, and their descendants. An orphan stays in its session, so this reads all processes.
pub fn family(session: u32) -> Vec<ProcessEntry> {
    let all = numbers_in("/proc").filter_map(ProcessEntry::read);
    let (members, mut others): (Vec<_>, Vec<_>) =
        all.partition(|process| process.session == session);
    with_descendants(members, |parent| {
        others.extract_if(.., |process| process.parent == parent.id).collect()
    })
}

/// The descendants of this process, without those that run the same program. This reads no other process, so it may be
/// called often. It finds none unless Linux [shows children](shows_children).
pub fn own_descendants() -> Vec<i32> {
    let own = std::process::id().cast_signed();
    let own_program = program(own);
    let mut found = with_descendants(vec![own], |parent| children(*parent));
    found.retain(|id| program(*id) != own_program);
    found
}

/// Whether Linux was built with lists of each thread's children.
pub fn shows_children() -> bool {
    Path::new("/proc/thread-self/children").exists()
}

/// The path of the program that a process runs.
pub fn program(id: i32) -> Option<PathBuf> {
    fs::read_link(path_of(id, "exe")).ok()
}

/// A path that starts the program of this process, even if its file was deleted.
pub fn own_program_link() -> PathBuf {
    path_of(std::process::id().cast_signed(), "exe")
}

/// The words of a process's command, each followed by a zero byte.
pub fn command_line(id: i32) -> Option<String> {
    text_of(id, "cmdline")
}

/// The variables with which a process has started, each followed by a zero byte.
pub fn environment(id: i32) -> Option<String> {
    text_of(id, "environ")
}

fn with_descendants<T>(mut unvisited: Vec<T>, mut children_of: impl FnMut(&T) -> Vec<T>) -> Vec<T> {
    let mut found = Vec::new();
    while let Some(parent) = unvisited.pop() {
        unvisited.extend(children_of(&parent));
        found.push(parent);
    }
    found
}

fn children(id: i32) -> Vec<i32> {
    let mut children = Vec::new();
    for thread in numbers_in(path_of(id, "task")) {
        let list = text_of(id, &format!("task/{thread}/children")).unwrap_or_default();
        children.extend(list.split_whitespace().filter_map(|child| child.parse::<i32>().ok()));
    }
    children
}

/// The processes or threads that a folder lists.
fn numbers_in<P: AsRef<Path>>(folder: P) -> impl Iterator<Item = i32> + use<P> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// A process's name is cut after 15 bytes, even within a character, so the text need not be UTF-8.
fn text_of(id: i32, file: &str) -> Option<String> {
    let bytes = fs::read(path_of(id, file)).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

fn path_of(id: i32, file: &str) -> PathBuf {
    format!("/proc/{id}/{file}").into()
}

#[cfg(all(test, target_os = "linux"))]
mod tests;
