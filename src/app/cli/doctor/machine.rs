//! Checks of the machine: the disk, the UDP buffers and the file descriptors.

use std::{
    io::{self, Write as _},
    path::Path,
    time::Duration,
};

use rustix::fs::statvfs;
use rustix::process::{Resource, getrlimit};
use tokio::{task::spawn_blocking, time::Instant};

use super::Finding;
use crate::app::node::quarantines;
use apolo_base::config::Config;
use apolo_consensus::transport::UdpBuffers;

/// How many writes are timed.
const WRITES: usize = 30;

/// A commit syncs the log, and then the identity file.
const SYNCS_PER_COMMIT: u32 = 2;

/// From here on, a commit takes so long that users of a bot notice each of its writes.
const SYNC_SLOW: Duration = Duration::from_millis(50);

/// The longest sync that the default time-outs allow for.
const SYNC_MAX: Duration = Duration::from_millis(500);

/// Enough for a day's log and its snapshots.
const FREE_BYTES_MIN: u64 = 1 << 30;

/// A node needs three for each shard, and one for each peer and for each of up to 2,048 HTTP connections.
const DESCRIPTORS_MIN: u64 = 4_096;

/// Checks whether the data directory can be written, how long a synced write takes, and how much space is free.
pub(super) async fn disk(config: &Config) -> Vec<Finding> {
    let directory = config.data_dir.clone();
    let looked = spawn_blocking(move || {
        // If the directory does not exist yet, the node will create it, so the parent is checked.
        let at = directory.ancestors().find(|path| path.is_dir()).unwrap_or_else(|| Path::new("."));
        (measure(at), free(at), at.to_owned())
    });
    let Ok((barrier, free, at)) = looked.await else {
        return vec![Finding::skipped("disk", "could not be checked")];
    };
    let at = at.display();
    let barrier = match barrier {
        Err(error) => Finding::failure(
            "disk",
            format!("can't write in {at}: {error}"),
            "let the node's user write there, or choose another --data-dir",
        ),
        Ok((middle, worst)) => judge_syncs(&at.to_string(), middle, worst),
    };
    let free = match free {
        Ok(bytes) if bytes < FREE_BYTES_MIN => Finding::warning(
            "free space",
            format!("{} MiB", bytes >> 20),
            "free at least 1 GiB: with a full disk, the node stores nothing",
        ),
        Ok(bytes) => Finding::ok("free space", format!("{} GiB", bytes >> 30)),
        Err(error) => Finding::skipped("free space", error.to_string()),
    };
    let mut findings = vec![barrier, free];
    findings.extend(quarantined(&config.data_dir));
    findings
}

/// Says what syncs with this median and this maximum cost.
fn judge_syncs(at: &str, middle: Duration, worst: Duration) -> Finding {
    let commit = middle * SYNCS_PER_COMMIT;
    let detail =
        format!("{at}: a synced write takes {middle:.1?}, at most {worst:.1?} in {WRITES} tries");
    let cost = if worst > SYNC_MAX {
        format!("with syncs above {SYNC_MAX:?}, elections, identifies and writes can time out")
    } else if middle >= SYNC_SLOW {
        format!(
            "events do not wait for this disk, but each write of a key or job takes {commit:.0?} or more, and a failover or a start of the bot needs several such writes"
        )
    } else {
        return Finding::ok("disk", detail);
    };
    Finding::warning("disk", detail, format!("use a local SSD: {cost}"))
}

/// Data that earlier starts have quarantined.
fn quarantined(directory: &Path) -> Option<Finding> {
    let found = quarantines(directory).unwrap_or_default();
    let newest = found.last()?.path.display();
    let mib = found.iter().map(|quarantine| quarantine.bytes).sum::<u64>() >> 20;
    Some(Finding::warning(
        "quarantine",
        format!("damaged data was quarantined {} times, {mib} MiB in total", found.len()),
        format!("delete the older directories, and {newest} once all nodes are healthy"),
    ))
}

/// The median and the maximum time of a synced write.
fn measure(directory: &Path) -> io::Result<(Duration, Duration)> {
    // The file has no name, so nothing is left behind.
    let mut file = tempfile::tempfile_in(directory)?;
    let timed = (0..WRITES).map(|_| {
        let began = Instant::now();
        file.write_all(&[0; 4_096])?;
        file.sync_data()?;
        Ok(began.elapsed())
    });
    let timed: io::Result<Vec<_>> = timed.collect();
    let mut timed = timed?;
    timed.sort_unstable();
    Ok((timed[WRITES / 2], timed[WRITES - 1]))
}

fn free(directory: &Path) -> io::Result<u64> {
    let stat = statvfs(directory)?;
    Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
}

pub(super) fn udp_buffers() -> Finding {
    match UdpBuffers::of_this_machine() {
        Err(error) => Finding::skipped("udp buffers", error.to_string()),
        Ok(buffers) if buffers.suffice() => {
            Finding::ok("udp buffers", format!("{} KiB", buffers.smaller() >> 10))
        }
        Ok(buffers) => Finding::warning(
            "udp buffers",
            format!(
                "{} KiB: too small, so packets between nodes can be lost",
                buffers.smaller() >> 10
            ),
            format!(
                "on the host: sysctl -w net.core.rmem_max={0} net.core.wmem_max={0}",
                UdpBuffers::ASKED
            ),
        ),
    }
}

pub(super) fn descriptors() -> Finding {
    match getrlimit(Resource::Nofile).current {
        Some(limit) if limit < DESCRIPTORS_MIN => Finding::warning(
            "descriptors",
            format!("{limit} open files"),
            format!("raise the limit to {DESCRIPTORS_MIN} (LimitNOFILE=, ulimit -n)"),
        ),
        Some(limit) => Finding::ok("descriptors", format!("{limit} open files")),
        None => Finding::ok("descriptors", "no limit"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::app::cli::doctor::CheckVerdict;
    use apolo_base::config::{Sources, load};

    fn config(directory: &Path) -> Config {
        let mut config = load(&Sources::default()).unwrap().config;
        config.data_dir = directory.to_owned();
        config
    }

    #[tokio::test]
    async fn a_directory_that_is_not_there_yet_is_judged_by_its_parent_and_left_alone() {
        let parent = tempfile::tempdir().unwrap();

        let found = disk(&config(&parent.path().join("a/b"))).await;

        assert_ne!(found[0].verdict, CheckVerdict::Failure, "{found:?}");
        assert!(found[0].detail.contains("a synced write takes"), "{found:?}");
        assert_eq!(std::fs::read_dir(parent.path()).unwrap().count(), 0);
    }

    #[test]
    fn quarantined_data_is_named_with_its_size() {
        let directory = tempfile::tempdir().unwrap();
        assert!(quarantined(directory.path()).is_none());
        for name in ["quarantine-99", "quarantine-100"] {
            std::fs::create_dir(directory.path().join(name)).unwrap();
            std::fs::write(directory.path().join(name).join("db"), vec![1; 3 << 20]).unwrap();
        }

        let found = quarantined(directory.path()).unwrap();

        assert!(found.detail.contains("2 times") && found.detail.contains("6 MiB"), "{found:?}");
        assert!(found.fix.unwrap().contains("quarantine-100"));
    }

    #[test]
    fn slow_syncs_are_told_with_their_cost() {
        let ms = Duration::from_millis;
        let fix = |middle, worst| judge_syncs("data", ms(middle), ms(worst)).fix;

        assert_eq!(fix(2, 150), None);
        assert!(fix(100, 101).unwrap().contains("takes 200ms or more"));
        assert!(fix(2, 600).unwrap().contains("can time out"));
    }
}
