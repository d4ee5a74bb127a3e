//! Knows all guilds of the bot, on whichever node.
//!
//! The replicated guild counts have them, but `--new-sessions` clears the counts until each new shard has identified. So
//! the node keeps the former guilds meanwhile. They are in a file too, because that flag comes with a rolling restart.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    ptr,
    sync::{Arc, Mutex},
};

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use apolo_base::codec;
use apolo_base::data_dir::{FORMER_GUILDS, PRIVATE_MODE, on_own_thread, replace_file};
use apolo_base::log::warn;
use apolo_base::model::{GuildId, ShardShare, ShardTotal, Unpoisoned as _, shard_for_guild};
use apolo_consensus::state::State;

/// The version of the file, which has the guilds' ids.
const VERSION: u8 = 1;

/// Follows the guild counts, and keeps the file.
#[derive(Debug)]
pub struct GuildMemory {
    states: watch::Receiver<Arc<State>>,
    data_dir: PathBuf,
    last: Mutex<AllGuilds>,
    /// What the file had at the node's start.
    loaded: Arc<BTreeSet<GuildId>>,
}

/// The bot's guilds at one moment.
#[derive(Clone, Debug)]
pub(super) struct AllGuilds {
    state: Arc<State>,
    /// The guilds from before the counts were cleared. They stand in for shards without counts.
    former: Arc<BTreeSet<GuildId>>,
}

impl GuildMemory {
    /// `restored` is the state when the node's last process ended. This blocks.
    pub fn load(
        states: watch::Receiver<Arc<State>>,
        restored: Arc<State>,
        data_dir: &Path,
    ) -> Self {
        let loaded = Arc::new(read_file(data_dir));
        let last = Mutex::new(AllGuilds { state: restored, former: Arc::clone(&loaded) });
        Self { states, data_dir: data_dir.to_owned(), last, loaded }
    }

    pub(super) fn now(&self) -> AllGuilds {
        let mut last = self.last.lock().unpoisoned();
        let state = Arc::clone(&self.states.borrow());
        last.follow(&state);
        last.clone()
    }

    /// Keeps the file up to date until `stop`, and once more then.
    pub async fn keep_file(&self, stop: &CancellationToken) {
        let (mut states, mut saved) = (self.states.clone(), Arc::clone(&self.loaded));
        let mut is_running = true;
        loop {
            let former = self.now().former;
            if !Arc::ptr_eq(&former, &saved) {
                saved = Arc::clone(&former);
                let data_dir = self.data_dir.clone();
                if let Err(error) = on_own_thread(move || write_file(&data_dir, &former)).await {
                    warn!(%error, "could not note the bot's guilds in the data directory; restart this node only after all shards have identified");
                }
            }
            if !is_running {
                return;
            }
            is_running = matches!(stop.run_until_cancelled(states.changed()).await, Some(Ok(())));
        }
    }
}

impl AllGuilds {
    /// The guilds in this share of the shards.
    pub(super) fn in_share(&self, share: ShardShare) -> BTreeSet<GuildId> {
        let Some(total) = total(&self.state) else { return BTreeSet::new() };
        self.all().filter(|guild| share.has(shard_for_guild(*guild, total))).collect()
    }

    /// Whether the bot is known not to be in this guild.
    pub(super) fn lacks(&self, guild: GuildId) -> bool {
        match has_guild(&self.state, guild) {
            Some(has_guild) => !has_guild,
            None => !self.former.is_empty() && !self.former.contains(&guild),
        }
    }

    fn all(&self) -> impl Iterator<Item = GuildId> {
        let counts = self.state.guild_counts().iter().filter(|(shard, _)| !shard.is_side());
        let counted = counts.flat_map(|(_, counts)| counts.guilds()).map(|size| size.guild);
        let former = self.former.iter().copied();
        counted.chain(former.filter(|guild| has_guild(&self.state, *guild).is_none()))
    }

    /// Takes a later state.
    fn follow(&mut self, state: &State) {
        let (before, counts) = (self.state.guild_counts(), state.guild_counts());
        let has_new_total = total(&self.state) != total(state);
        // States share their counts until one changes, and most commits change none.
        if ptr::eq(before, counts) && !has_new_total {
            return;
        }
        let is_complete = total(state)
            .is_some_and(|total| total.shards().all(|shard| counts.contains_key(&shard)));
        let has_lost_counts =
            before.keys().any(|shard| !shard.is_side() && !counts.contains_key(shard));
        if is_complete {
            if !self.former.is_empty() {
                self.former = Arc::default();
            }
        } else if has_lost_counts || has_new_total && !before.is_empty() {
            self.former = Arc::new(self.all().collect());
        }
        self.state = Arc::new(state.without_user());
    }
}

/// Whether the bot is in this guild, by the committed counts. `None` if the guild's shard has none.
pub(super) fn has_guild(state: &State, guild: GuildId) -> Option<bool> {
    let guilds = state.guild_counts().get(&shard_for_guild(guild, total(state)?))?.guilds();
    Some(guilds.binary_search_by_key(&guild, |size| size.guild).is_ok())
}

fn total(state: &State) -> Option<ShardTotal> {
    state.cluster_config().map(|config| config.total)
}

/// A missing or damaged file has no guilds. A damaged one is removed, so that it causes only one warning.
fn read_file(data_dir: &Path) -> BTreeSet<GuildId> {
    let path = data_dir.join(FORMER_GUILDS);
    let read = match fs::read(&path) {
        Ok(bytes) => codec::decode(VERSION, &bytes).map_err(|error| {
            let _ = fs::remove_file(&path);
            error.to_string()
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
        Err(error) => Err(error.to_string()),
    };
    read.unwrap_or_else(|error| {
        warn!(%error, "can't read `{FORMER_GUILDS}` in the data directory; until all shards have identified, discord.js may report false leaves on the per-node port");
        BTreeSet::new()
    })
}

/// Without guilds, there is no file.
fn write_file(data_dir: &Path, guilds: &BTreeSet<GuildId>) -> io::Result<()> {
    if !guilds.is_empty() {
        return replace_file(
            &data_dir.join(FORMER_GUILDS),
            &codec::encode(VERSION, guilds),
            PRIVATE_MODE,
        );
    }
    match fs::remove_file(data_dir.join(FORMER_GUILDS)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_has_the_bytes_of_version_1_and_is_gone_without_guilds() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(FORMER_GUILDS);
        let guilds = BTreeSet::from([GuildId(5), GuildId(300)]);

        write_file(folder.path(), &guilds).unwrap();

        assert_eq!(codec::hex(&fs::read(&path).unwrap()), "010205ac02");
        assert_eq!(read_file(folder.path()), guilds);
        write_file(folder.path(), &BTreeSet::new()).unwrap();
        assert!(!path.exists());
    }

    #[test]
    fn a_damaged_file_has_no_guilds_and_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(FORMER_GUILDS);

        for bytes in [&[][..], &[1, 2, 5], &[2, 1, 5]] {
            fs::write(&path, bytes).unwrap();

            assert!(read_file(folder.path()).is_empty());
            assert!(!path.exists());
        }
    }
}
