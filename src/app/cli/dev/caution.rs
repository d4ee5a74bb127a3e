//! Warns that the bot will change its real data, and gives a new user the time to stop.

use std::{
    fs,
    io::{self, IsTerminal as _, Write as _},
    path::Path,
    time::Duration,
};

use tokio::time::sleep;

use crate::app::cli::{configure::warn_in_log, dev_runs::cache_file, launch::real_data};
use apolo_base::config::{Config, Environment};

/// Long enough to read three lines.
const WAIT: Duration = Duration::from_secs(8);

/// How many data files are named. Some bots have one for each user.
const FILES_SHOWN_MAX: usize = 5;

/// In a terminal, this waits at the first run in a folder, and when other databases are named. Call it before signals
/// are caught, so that Ctrl-C ends the process.
pub(super) async fn warn_of_real_data(config: &Config) {
    let [databases, mut files] =
        real_data(Path::new("."), config.data_dir.clone(), &Environment::of_process());
    if files.len() > FILES_SHOWN_MAX + 1 {
        let more = files.drain(FILES_SHOWN_MAX..).count();
        files.push(format!("and {more} more"));
    }
    let (databases, files) = (databases.join(", "), files.join(", "));
    warn_in_log(
        config,
        "give the bot test data: it will run its timers, and store invented guilds and users",
    );
    for (what, names) in [("databases", &databases), ("files", &files)] {
        if !names.is_empty() {
            warn_in_log(config, &format!("it may change these {what}: {names}"));
        }
    }
    let seen = cache_file("warned");
    if io::stderr().is_terminal() && !fs::read_to_string(&seen).is_ok_and(|it| it == databases) {
        let seconds = WAIT.as_secs();
        let _ = writeln!(
            io::stderr(),
            "Starting in {seconds} s. If the bot's data is real, press Ctrl-C now."
        );
        sleep(WAIT).await;
        // Without a cache, every run waits.
        let _ = seen.parent().map(fs::create_dir_all);
        let _ = fs::write(seen, databases);
    }
}
