//! The fuzz targets. They exist only in tests and under `cargo fuzz`; `tests/fuzz` has a program for each.
//!
//! A target gives any bytes to some related parsers, and panics if one of them does, or breaks a rule that the target
//! knows. Parsers are private to their folders, so each folder has a module or function `fuzz` that calls them. Where a
//! checksum would refuse nearly all inputs, the target repairs it.

mod seeds;
#[cfg(test)]
mod tests;

use std::{env, fs, path::PathBuf};

use crate::app::node;
use apolo_base::config;
use apolo_consensus::cluster::{Discover, PeerAddress, PeerAnswer, PeerQuestion};
use apolo_consensus::transport::{CertificateIdentity, JoinToken};
use apolo_consensus::{invite, lease, raft, state, store, transport};
use apolo_discord::{gateway, guilds};
use apolo_ports::{consumer, paths, proxy, relay, rest_limit};
use apolo_services::{backup, ipc, jobs};
use apolo_shards::{bot, control, held, identify, reshard, standby};

/// Some related parsers, and valid inputs for them.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Gives an input to the parsers.
    pub run: fn(&[u8]),
    seeds: fn() -> Vec<Vec<u8>>,
}

impl Target {
    /// Writes the seeds into the corpus, which is the first folder among the program's arguments.
    pub fn write_seeds(self) {
        let mut paths = env::args_os().skip(1).map(PathBuf::from);
        let Some(corpus) = paths.find(|path| path.is_dir()) else { return };
        for (nth, seed) in (self.seeds)().into_iter().enumerate() {
            fs::write(corpus.join(format!("seed-{nth}")), seed).expect("the corpus is writable");
        }
    }
}

/// The scanners of Discord's payloads, compared with `serde_json`.
pub const JSON: Target = Target {
    run: |bytes| as_text(bytes, &[gateway::fuzz::payload, bot::fuzz::payload, guilds::fuzz::json]),
    seeds: seeds::payloads,
};

/// The folding of events into a guild.
pub const GUILDS: Target =
    Target { run: |bytes| as_text(bytes, &[guilds::fuzz::events]), seeds: seeds::guilds };

/// The files of guilds and of members.
pub const GUILD_FILES: Target =
    Target { run: guilds::fuzz::files, seeds: guilds::fuzz::file_seeds };

/// The store's frames and files, and the states and commands in them.
pub const STORE: Target = Target {
    run: |bytes| {
        store::fuzz::stored(bytes);
        state::fuzz::stored(bytes);
    },
    seeds: seeds::stored,
};

/// Backup files.
pub const BACKUP: Target = Target { run: backup::fuzz::file, seeds: seeds::backups };

/// The frames between nodes, and all messages in them.
pub const PEERS: Target = Target {
    run: |bytes| {
        let _ = (PeerQuestion::decode(bytes), PeerAnswer::decode(bytes));
        transport::fuzz::received(bytes);
        standby::fuzz(bytes);
        control::fuzz(bytes);
        identify::fuzz(bytes);
        invite::fuzz(bytes);
        ipc::fuzz(bytes);
        lease::fuzz(bytes);
        apolo_shards::lookup::fuzz(bytes);
        apolo_consensus::promises::fuzz(bytes);
        node::fuzz(bytes);
        paths::fuzz(bytes);
        proxy::fuzz_detour(bytes);
        raft::fuzz(bytes);
        relay::fuzz(bytes);
        reshard::fuzz(bytes);
        rest_limit::fuzz(bytes);
    },
    seeds: seeds::messages,
};

/// What bots send to the WebSocket API and to the gateway, and their answers to held commands.
pub const REQUESTS: Target = Target {
    run: |bytes| as_text(bytes, &[consumer::fuzz, proxy::fuzz::payload, held::fuzz::text]),
    seeds: seeds::requests,
};

/// Cron patterns, with their zones and times.
pub const CRON: Target =
    Target { run: |bytes| as_text(bytes, &[jobs::fuzz]), seeds: seeds::schedules };

/// Settings, secrets, addresses of peers, and join tokens.
pub const SETTINGS: Target = Target {
    run: |bytes| {
        config::fuzz::settings(bytes);
        as_text(bytes, &[names]);
    },
    seeds: seeds::settings,
};

fn as_text(bytes: &[u8], parsers: &[fn(&str)]) {
    if let Ok(text) = str::from_utf8(bytes) {
        parsers.iter().for_each(|parse| parse(text));
    }
}

fn names(text: &str) {
    let _ = (text.parse::<PeerAddress>(), text.parse::<Discover>());
    let _ = text.parse::<CertificateIdentity>();
    if let Ok(token) = text.parse::<JoinToken>().map(|token| token.expose()) {
        assert_eq!(token.parse::<JoinToken>().map(|again| again.expose()), Ok(token));
    }
}
