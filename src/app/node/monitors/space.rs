//! Watches the free disk space, for `/ready` and the log.

use std::path::PathBuf;
use std::time::Duration;

use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;

use apolo_base::hooks::spawn_blocking;
use apolo_base::log::{debug, info, warn};
use apolo_base::model::DiskSpace;
use apolo_consensus::store;

/// How often to check.
const EVERY: Duration = Duration::from_secs(5);

/// Publishes the free space until `stop`.
pub(in crate::app::node) async fn watch(
    directory: PathBuf,
    seen: watch::Sender<Option<DiskSpace>>,
    stop: CancellationToken,
) {
    let looking = async {
        let mut told = false;
        loop {
            let at = directory.clone();
            match spawn_blocking(move || store::space(&at)).await {
                Ok(Ok(space)) => {
                    log_change(space, &mut told);
                    seen.send_replace(Some(space));
                }
                Ok(Err(error)) => debug!(%error, "the free space is not known"),
                Err(error) => debug!(%error, "the free space is not known"),
            }
            sleep(EVERY).await;
        }
    };
    stop.run_until_cancelled(looking).await;
}

/// Logs when the disk has become full, and when it no longer is.
fn log_change(space: DiskSpace, told: &mut bool) {
    let free_mib = space.free_bytes >> 20;
    if space.is_full() && !*told {
        let reserve_in_use = space.reserve_in_use;
        warn!(
            free_mib,
            reserve_in_use, "the disk is full: make room, or the node can store nothing more"
        );
    } else if *told && !space.is_full() {
        info!(free_mib, "the disk has room again");
    }
    *told = space.is_full();
}
