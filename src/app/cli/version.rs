//! `apolo version`.

use std::env::consts::{ARCH, OS};

use serde::Serialize;

use super::{
    CommandFailure,
    output::{say, say_json},
};
use crate::app::commit::own_commit;

#[derive(clap::Args, Debug)]
pub(super) struct Arguments {
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Version {
    version: &'static str,
    commit: Option<String>,
    platform: String,
    debug: bool,
}

pub(super) fn run(arguments: &Arguments) -> Result<(), CommandFailure> {
    let version = Version {
        version: env!("CARGO_PKG_VERSION"),
        commit: own_commit(),
        platform: format!("{ARCH}-{OS}"),
        debug: cfg!(debug_assertions),
    };
    if arguments.json {
        return say_json(&version);
    }
    let profile = if version.debug { ", not optimised" } else { "" };
    let commit = version.commit.map(|commit| format!(", commit {commit}")).unwrap_or_default();
    say(format_args!("apolo {} ({}{profile}{commit})", version.version, version.platform))
}
