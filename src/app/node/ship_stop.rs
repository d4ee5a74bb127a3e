//! Ends a stop of the bot that `apolo ship` has made, if the ship has ended without starting the bot again.
//!
//! Before its stop, the ship writes the stop's number into a file in the data directory, and locks that file. The kernel
//! releases the lock when the ship is killed or the machine reboots. The owner's own stops have other numbers.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
    time::Duration,
};

use tokio::time::sleep;

use super::CopyHost;
use apolo_base::data_dir::SHIP_STOP;
use apolo_base::hooks::spawn_blocking;
use apolo_base::log::warn;
use apolo_consensus::state::copies::{ControlCommand, CopyCommand};

/// How often the lock is tried. It must be free twice in a row, because a ship whose connection has broken comes back.
const LOOK_EVERY: Duration = Duration::from_secs(3);

/// A stop of the bot.
#[derive(Clone, Debug)]
pub(crate) struct ShipStop {
    /// The node's id. A new cluster in the same directory counts its switches anew.
    pub(crate) node: String,
    /// The number of the switch that stops the bot.
    pub(crate) switches: u32,
}

impl ShipStop {
    /// Notes that a ship makes this stop, which then lasts only until the file is closed. This blocks.
    #[cfg(feature = "cli")]
    pub(crate) fn lock(&self, data_dir: &Path) -> io::Result<File> {
        use io::Write as _;

        let mut file = File::create(data_dir.join(SHIP_STOP))?;
        file.lock()?;
        file.write_all(self.text().as_bytes())?;
        file.sync_all()?;
        File::open(data_dir)?.sync_all()?;
        Ok(file)
    }

    /// The ship's file, if a ship on this machine has made this stop. This blocks.
    pub(crate) fn find(&self, data_dir: &Path) -> io::Result<Option<File>> {
        let mut file = File::open(data_dir.join(SHIP_STOP))?;
        let mut text = String::new();
        file.read_to_string(&mut text)?;
        Ok((text == self.text()).then_some(file))
    }

    fn is_abandoned(&self, data_dir: &Path) -> bool {
        self.find(data_dir).ok().flatten().is_some_and(|file| file.try_lock_shared().is_ok())
    }

    async fn until_abandoned(&self, data_dir: &Path) {
        let mut was_abandoned = false;
        loop {
            let stop = self.clone();
            let data_dir = data_dir.to_owned();
            let look = spawn_blocking(move || stop.is_abandoned(&data_dir));
            let is_abandoned = look.await.unwrap_or(false);
            if is_abandoned && was_abandoned {
                return;
            }
            was_abandoned = is_abandoned;
            sleep(LOOK_EVERY).await;
        }
    }

    fn text(&self) -> String {
        format!("{} {}\n", self.node, self.switches)
    }
}

impl CopyHost {
    /// Starts the bot whenever a ship on this machine has left it stopped.
    pub(crate) async fn end_abandoned_stops(&self, data_dir: &Path) -> ! {
        loop {
            self.until(|state| state.bot_stop().is_stopped()).await;
            let switches = self.state().bot_stop().switches;
            let stop = ShipStop { node: self.id().to_string(), switches };
            let start = async {
                stop.until_abandoned(data_dir).await;
                warn!(
                    "`apolo ship` has stopped the bot and has ended halfway, so the bot starts with the code that it finds; run `apolo ship` again"
                );
                self.commit(CopyCommand::Control(ControlCommand::Switch(switches + 1))).await;
                std::future::pending::<!>().await
            };
            tokio::select! {
                () = self.until(|state| state.bot_stop().switches != switches) => {}
                never = start => never,
            }
        }
    }
}

#[cfg(all(test, feature = "cli"))]
mod tests {
    use super::*;

    #[test]
    fn only_the_stop_of_a_ship_that_has_ended_is_abandoned() {
        let folder = tempfile::tempdir().unwrap();
        let stop = |node: &str, switches| ShipStop { node: node.to_owned(), switches };
        assert!(!stop("a", 1).is_abandoned(folder.path()));

        let locked = stop("a", 1).lock(folder.path()).unwrap();
        assert!(!stop("a", 1).is_abandoned(folder.path()));
        locked.unlock().unwrap();

        let stops = [stop("a", 1), stop("a", 3), stop("b", 1)];
        assert_eq!(stops.map(|stop| stop.is_abandoned(folder.path())), [true, false, false]);
    }
}
