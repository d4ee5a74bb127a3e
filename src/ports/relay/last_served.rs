//! Under `--repeats off`, saves until when the bot has got events, so that a power loss leaves few of them in doubt.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use tokio::time::sleep_until;

use super::Relay;
use apolo_base::codec;
use apolo_base::data_dir::{LAST_SERVED, on_own_thread};
use apolo_base::log::warn;
use apolo_base::model::UnixMillis;
use apolo_shards::backlog::{SERVED_SAVED_EVERY, is_served};

const VERSION: u8 = 1;

impl Relay {
    /// Saves the time for as long as any process of the bot gets events. Runs until the relay is stopped.
    pub async fn save_served_times(self, data_dir: PathBuf) {
        let mut states = self.state_changes();
        let mut has_warned = false;
        let saving = async {
            while states.wait_for(|state| is_served(state)).await.is_ok() {
                let path = data_dir.join(LAST_SERVED);
                let now = self.backlogs().discords_time();
                let due = self.beat().next(SERVED_SAVED_EVERY);
                let saved = on_own_thread(move || save(&path, now)).await;
                if let Err(error) = &saved
                    && !has_warned
                {
                    warn!(%error, "can't write `{LAST_SERVED}` in the data directory; a crash of this node may cost the bot all events until its next start");
                }
                has_warned = saved.is_err();
                sleep_until(due).await;
            }
        };
        self.0.stop.run_until_cancelled(saving).await;
    }
}

/// The last time that an earlier process of this node has saved.
pub(super) fn load(data_dir: &Path) -> Option<UnixMillis> {
    codec::decode(VERSION, &fs::read(data_dir.join(LAST_SERVED)).ok()?).ok()
}

/// Overwrites the few bytes in place, which costs one block. An outdated time would cause repeats, so a failure removes it.
fn save(path: &Path, time: UnixMillis) -> io::Result<()> {
    let opened = File::options().write(true).create(true).truncate(false).mode(0o600).open(path);
    let saved = opened.and_then(|mut file| {
        file.write_all(&codec::encode(VERSION, &time))?;
        file.sync_data()
    });
    saved.inspect_err(|_| _ = fs::remove_file(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_saved_time_is_loaded_and_an_empty_file_has_none() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(LAST_SERVED);
        let now = UnixMillis::now();
        fs::write(&path, "").unwrap();
        assert_eq!(load(folder.path()), None);

        for time in [now, now.plus(SERVED_SAVED_EVERY)] {
            save(&path, time).unwrap();

            assert_eq!(load(folder.path()), Some(time));
        }
    }
}
