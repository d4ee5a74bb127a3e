//! Measures what the copies of a large bot's guilds write in the long run.
//!
//! A node folds a guild and rewrites a file only every few hours, which a measurement of minutes misses. So this passes
//! the events of many hours to the copies, without a node.

use std::{fs, sync::Arc, time::Instant};

use apolo::{
    UnixMillis,
    guilds::{GuildCopy, Guilds},
    model::{Sequence, SessionId, ShardId, ShardTotal},
    simulator::world::{ShardWorld, WorldEvent, WorldOptions},
};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::{
    Failure,
    cluster::AGING_EVENTS,
    cost::{GUILDS, INTENTS, SHARDS},
    report::{Goal, Report},
    usage::passed_to_kernel,
};

/// After this many events, the files have been rewritten once. As many are measured.
const EVENTS: u32 = 6_000_000;

/// How many events a shard gets between two commits.
const BATCH: u32 = 500;

pub(crate) struct Shard {
    pub(crate) world: ShardWorld,
    pub(crate) copy: GuildCopy,
    pub(crate) sequence: Sequence,
}

pub(crate) fn measure(report: &mut Report) -> Result<(), Failure> {
    eprintln!("the copies of {GUILDS} guilds, twice {EVENTS} events");
    let (folder, _, mut shards) = new_copies(GUILDS)?;
    Runtime::new()?.block_on(async {
        pass_events(&mut shards, EVENTS, INTENTS).await;
        let before = passed_to_kernel()?;
        pass_events(&mut shards, EVENTS, INTENTS).await;
        let per_event = (passed_to_kernel()? - before) / f64::from(EVENTS);
        report.add("written for an event", "bytes", None, vec![per_event]);
        let files = fs::read_dir(folder.path().join("guilds"))?;
        let bytes: u64 =
            files.flatten().flat_map(|file| file.metadata()).map(|metadata| metadata.len()).sum();
        report.add("size of the files", "MB", None, vec![bytes as f64 / 1e6]);
        report.add("reading all guilds, afterwards", "s", None, vec![read(&shards).await?]);
        Ok(())
    })
}

/// Reads new and aged copies in turns.
pub(crate) fn read_aged(report: &mut Report, rounds: u32) -> Result<(), Failure> {
    eprintln!("reading {GUILDS} guilds after {AGING_EVENTS} events each, {rounds} rounds");
    let (_new_folder, _, new) = new_copies(GUILDS)?;
    let (_aged_folder, _, mut aged) = new_copies(GUILDS)?;
    Runtime::new()?.block_on(async {
        pass_events(&mut aged, AGING_EVENTS * u32::try_from(GUILDS)?, INTENTS).await;
        let mut pairs = Vec::new();
        for _ in 0..rounds {
            pairs.push((read(&new).await?, read(&aged).await?));
        }
        add_aged(report, "reading all guilds", 4.0, &pairs);
        Ok(())
    })
}

/// Reports each round's seconds with new and with aged guilds, and their ratio.
pub(crate) fn add_aged(report: &mut Report, name: &str, ratio_max: f64, pairs: &[(f64, f64)]) {
    let (new, aged) = pairs.iter().copied().unzip();
    report.add(format!("{name}, new"), "s", None, new);
    report.add(format!("{name}, aged"), "s", None, aged);
    let ratios = pairs.iter().map(|(new, aged)| aged / new).collect();
    report.add(format!("{name}, aged to new"), "ratio", Some(Goal::AtMost(ratio_max)), ratios);
}

pub(crate) fn new_copies(count: u64) -> Result<(TempDir, Guilds, Vec<Shard>), Failure> {
    let folder = TempDir::new()?;
    fs::write(folder.path().join("identity"), "")?;
    let guilds = Guilds::open(folder.path());
    let options = WorldOptions { seed: 1, guilds: count, total: ShardTotal::new(SHARDS)? };
    let shards = options.total.shards().map(|id| Shard::new(&guilds, &options, id)).collect();
    Ok((folder, guilds, shards))
}

pub(crate) async fn pass_events(shards: &mut [Shard], events: u32, intents: u64) {
    for _ in 0..events / BATCH / SHARDS {
        for shard in &mut *shards {
            let now = UnixMillis::now();
            for _ in 0..BATCH {
                let event = shard.world.next_event_for(intents, now);
                shard.take(&event);
            }
            shard.copy.committed(shard.sequence);
        }
        shards[0].copy.flush().await;
    }
}

/// The seconds for reading every guild, as a bot's start does.
async fn read(shards: &[Shard]) -> Result<f64, Failure> {
    shards[0].copy.flush().await;
    let began = Instant::now();
    for shard in shards {
        let reader = shard.copy.reader();
        for guild in shard.world.guild_ids() {
            reader.guild(guild, shard.sequence.next()).await.ok_or("a guild is missing")?;
        }
    }
    Ok(began.elapsed().as_secs_f64())
}

impl Shard {
    fn new(guilds: &Guilds, options: &WorldOptions, id: ShardId) -> Self {
        let mut world = ShardWorld::new(options, id);
        let sequence = Sequence(0);
        world.use_real_sizes();
        let mut shard = Self { world, copy: guilds.shard(id, None, sequence), sequence };
        shard.copy.begin_session(&SessionId("session".to_owned()));
        shard.take(&shard.world.ready("session", ""));
        for nth in 0..shard.world.guild_count() {
            shard.take(&shard.world.guild_create(nth));
        }
        shard
    }

    pub(crate) fn take(&mut self, event: &WorldEvent) {
        self.sequence = self.sequence.next();
        self.copy.take(event.name, self.sequence, &Arc::new(format!(r#"{{"d":{}}}"#, event.data)));
    }
}
