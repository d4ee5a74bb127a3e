//! The process that is killed: a bot on apolo's library that records every event it has handled.

use std::{
    fs::{File, OpenOptions},
    io::{self, Write as _},
    path::PathBuf,
    sync::Once,
};

use apolo::{
    Apolo, Bot, Context, Event, HandlerResult, NodeError, Notice,
    config::{Config, ConfigErrors, Environment, Sources, load},
    ipc::Call,
    node::shutdown_requested,
    telemetry,
    twilight_model::gateway::event::DispatchEvent,
};
use thiserror::Error;
use tokio_util::sync::CancellationToken;

use super::{Record, storm};
use crate::jobs::Load;

/// Where the victim writes.
#[derive(Clone, Debug, clap::Args)]
pub struct VictimOptions {
    /// The file of this life's records.
    #[arg(long)]
    records: PathBuf,
    /// While this file is there, a shard asks all others as fast as it can.
    #[arg(long)]
    storm: Option<PathBuf>,
    /// Run jobs, and add some while this file is there.
    #[arg(long)]
    jobs: Option<PathBuf>,
}

/// Why the bot did not run.
#[derive(Debug, Error)]
pub enum VictimError {
    /// An error in the environment variables.
    #[error(transparent)]
    Config(#[from] ConfigErrors),
    /// An error of the node.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// An error when writing the records.
    #[error("write records: {0}")]
    Records(#[from] io::Error),
}

/// Runs until it is killed or told to stop. All other settings come from the environment, as for any bot.
///
/// # Errors
///
/// [`VictimError`].
pub async fn victim(options: &VictimOptions) -> Result<(), VictimError> {
    let config = configuration()?;
    // This can't fail, because the process has not started a log before.
    let _ = telemetry::start_logs(&config, io::stderr);
    let file = OpenOptions::new().create(true).append(true).open(&options.records)?;
    let witness = Witness { file, storm: options.storm.clone(), storms: Once::new() };
    let apolo = Apolo::new(config)
        .register_handler(storm::EVENT, |_: Call, data: String| async move { Ok(data.len()) });
    let Some(adds) = &options.jobs else { return Ok(apolo.run_bot(witness).await?) };
    let load = Load::new(adds, &options.records.with_extension("jobs"))?;
    let stop = CancellationToken::new();
    let signals = tokio::spawn(shutdown_requested(stop.clone()));
    let node = load.work(apolo).start_bot(witness).await?;
    load.add(node.jobs());
    let ran = node.run(stop).await;
    signals.abort();
    Ok(ran?)
}

fn configuration() -> Result<Config, ConfigErrors> {
    let sources = Sources { environment: Environment::of_process(), ..Sources::default() };
    Ok(load(&sources)?.config)
}

/// Records the events that it has handled.
#[derive(Debug)]
struct Witness {
    file: File,
    storm: Option<PathBuf>,
    /// The first event shows which shard is on this node, and can send the requests.
    storms: Once,
}

impl Witness {
    fn write(&self, record: &Record) -> io::Result<()> {
        (&self.file).write_all(record.line().as_bytes())
    }
}

impl Bot for Witness {
    async fn event(&self, context: Context, event: Event) -> HandlerResult {
        if let Some(file) = &self.storm {
            self.storms.call_once(|| {
                let ipc = context.ipc().clone();
                let shards = context.total().get();
                tokio::spawn(storm::watch(ipc, shards, file.clone()));
            });
        }
        let shard = context.shard().0;
        let session = context.session().0;
        if let Some(DispatchEvent::Ready(ready)) = event.typed() {
            self.write(&Record::Session { shard, session, id: ready.session_id.clone() })?;
        }
        let sequence = context.sequence().0;
        let redelivered = context.redelivered();
        self.write(&Record::Event { shard, session, sequence, redelivered })?;
        Ok(())
    }

    async fn notice(&self, context: Context, notice: Notice) {
        if let Notice::SessionLost(range) = notice {
            let shard = context.shard().0;
            let session = range.session.0;
            let after = range.after.0;
            let _ = self.write(&Record::Lost { shard, session, after });
        }
    }
}
