//! Backups, and restores of the bot's key-value data. Jobs are restored through the job queue.

use std::{io, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use tokio::{
    sync::{Semaphore, mpsc},
    task::spawn_blocking,
    time::{Instant, sleep},
};

use super::kv::unread;
use apolo_base::model::UnixMillis;
use apolo_consensus::raft::{ProposeError, RaftHandle};
use apolo_consensus::state::{
    Command, Outcome,
    kv::{Restore, RestoreStep, Restored},
};
use apolo_ports::api::{BackupStream, RequestError};
use apolo_services::backup::frames;
use apolo_services::kv::{Consistency, Kv};

/// How many backups can be made at the same time. Each uses a thread, and keeps its state in memory until it is read.
const BACKUPS_MAX: usize = 2;

static BACKUPS: Semaphore = Semaphore::const_new(BACKUPS_MAX);

/// How many chunks may wait for the reader. Each has less than 100 KiB.
const AHEAD: usize = 4;

/// How long a reader may take for a chunk. After that, the backup is aborted to make room for others. `apolo backup`
/// reads as fast as it can.
const READ_WITHIN: Duration = Duration::from_secs(10);

/// How long a step may be retried. It is less than the HTTP client waits.
const WITHIN: Duration = Duration::from_secs(8);

/// The wait between two attempts.
const RETRY: Duration = Duration::from_millis(20);

/// Makes a backup of all key-value data and jobs at one moment, with every change that was acknowledged before.
///
/// The backup is encoded on a thread of its own, as fast as it is read. Writes continue in the meantime, because the
/// state is an immutable snapshot.
pub(in crate::app::node) async fn backup(kv: &Kv) -> Result<BackupStream, RequestError> {
    let place = BACKUPS.try_acquire().map_err(|_| {
        let why = format!("{BACKUPS_MAX} backups are being made already; try again soon");
        RequestError::Unavailable(why)
    })?;
    let state = kv.within(WITHIN).read(Consistency::Linearizable).await.map_err(unread)?;
    let Some(cluster) = state.cluster() else {
        return Err(RequestError::Unavailable("the cluster has not been formed yet".to_owned()));
    };
    let made_at = UnixMillis::now();
    let (pieces, reading) = mpsc::channel::<io::Result<Bytes>>(AHEAD);
    let runtime = tokio::runtime::Handle::current();
    // The thread ends when the backup is complete or its reader is gone.
    drop(spawn_blocking(move || {
        let _place = place;
        for piece in frames(state.kv(), state.jobs(), cluster, made_at) {
            // The file then lacks its last frame, which shows that it is incomplete.
            if runtime.block_on(pieces.send_timeout(Ok(piece), READ_WITHIN)).is_err() {
                return;
            }
        }
    }));
    Ok(stream::unfold(reading, |mut reading| async {
        reading.recv().await.map(|piece| (piece, reading))
    })
    .boxed())
}

/// Commits a step of a restore. A step takes effect only once, so it can be proposed until its result is known.
pub(super) async fn restore(
    raft: &RaftHandle,
    step: RestoreStep,
) -> Result<Option<Restored>, RequestError> {
    let until = Instant::now() + WITHIN;
    let command = Command::Restore(Restore { now_ms: 0, step });
    loop {
        let error = match raft.propose(command.clone()).await {
            Ok(Outcome::Applied) => return Ok(None),
            Ok(Outcome::Restored(done)) => return Ok(Some(done)),
            Ok(Outcome::Refused(refusal)) => {
                return Err(RequestError::Conflict(refusal.to_string()));
            }
            Ok(outcome) => unreachable!("{outcome:?} is no answer to it"),
            Err(error @ ProposeError::TooLong { .. }) => {
                return Err(RequestError::Malformed(error.to_string()));
            }
            Err(error) => error,
        };
        if !error.is_retryable() || Instant::now() >= until {
            return Err(RequestError::Unavailable(error.to_string()));
        }
        sleep(RETRY).await;
    }
}
