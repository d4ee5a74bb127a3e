//! Measures what lists of members add to the copies of a large bot's guilds, without a node.
//!
//! A shard's owner and its standby do the same work for an event, so a cluster needs twice these figures.

use std::{fs, path::Path, time::Instant};

use apolo::{
    guilds::Guilds,
    model::{Sequence, SessionId, ShardId},
    simulator::world::MembersQuery,
};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::{
    Failure,
    copy_writes::{Shard, new_copies, pass_events},
    cost::{GUILDS, INTENTS},
    report::Report,
    usage::{passed_to_kernel, processor_time},
};

const GUILD_MEMBERS: u64 = 1 << 1;

/// About five hours of a guild's events.
const EVENTS_PER_GUILD: u32 = 600;

pub(crate) fn measure(report: &mut Report, guilds: u32) -> Result<(), Failure> {
    let guilds = guilds.min(u32::try_from(GUILDS)?);
    let events = guilds * EVENTS_PER_GUILD;
    eprintln!("the members of {guilds} guilds, twice {events} events");
    Runtime::new()?.block_on(async {
        for (has_lists, name) in [(false, "without lists"), (true, "with lists")] {
            let (folder, copies, mut shards) = new_copies(guilds.into())?;
            if has_lists {
                request_all(report, &mut shards).await?;
                report.add("new lists", "MB", None, vec![megabytes_of_lists(folder.path())?]);
            }
            shards[0].copy.flush().await;
            let before = (passed_to_kernel()?, writer_seconds()?);
            pass_events(&mut shards, events, INTENTS | GUILD_MEMBERS).await;
            let each = |total: f64| vec![total / f64::from(events)];
            let written = passed_to_kernel()? - before.0;
            let seconds = writer_seconds()? - before.1;
            report.add(format!("written for an event, {name}"), "bytes", None, each(written));
            report.add(format!("processor for an event, {name}"), "µs", None, each(seconds * 1e6));
            if has_lists {
                report.add(
                    "lists afterwards",
                    "MB",
                    None,
                    vec![megabytes_of_lists(folder.path())?],
                );
                let seconds = move_lists(&copies, shards[0].sequence).await?;
                report.add("moving one shard's lists, without a network", "s", None, vec![seconds]);
            }
        }
        Ok(())
    })
}

async fn request_all(report: &mut Report, shards: &mut [Shard]) -> Result<(), Failure> {
    let mut members = 0;
    for shard in shards {
        for guild in shard.world.guild_ids().collect::<Vec<_>>() {
            shard.copy.reader().members_or_expect(guild, "\"n\"").await;
            let nonce = Some("n".to_owned());
            let query =
                MembersQuery { guild, prefix: String::new(), limit: 0, users: vec![], nonce };
            for index in 0.. {
                let Some(chunk) = shard.world.members_chunk(&query, index) else { break };
                members += chunk.data.matches(r#""joined_at""#).count();
                shard.take(&chunk);
                shard.copy.flush().await;
            }
            shard.copy.reader().members(guild, Sequence(u64::MAX)).await.ok_or("no list")?;
        }
    }
    report.add("members", "thousand", None, vec![members as f64 / 1e3]);
    Ok(())
}

/// The seconds for giving the first shard's lists to a standby.
async fn move_lists(owner: &Guilds, position: Sequence) -> Result<f64, Failure> {
    let folder = TempDir::new()?;
    fs::write(folder.path().join("identity"), "")?;
    let shard = ShardId(0);
    let session = SessionId("session".to_owned());
    let copy = Guilds::open(folder.path()).keep(shard, &session, position);
    let standby = copy.reader();
    let began = Instant::now();
    let wanted = standby.wanted_lists().await.ok_or("the disk is nearly full")?;
    let mut lent = owner.lend_lists(shard, wanted).await.ok_or("the owner has no lists")?;
    while let Some(records) = Some(lent.read()).filter(|records| !records.is_empty()) {
        standby.add_lists(lent.up_to, records).await.then_some(()).ok_or("they are refused")?;
    }
    Ok(began.elapsed().as_secs_f64())
}

fn megabytes_of_lists(folder: &Path) -> Result<f64, Failure> {
    let files = fs::read_dir(Guilds::folder_in(folder))?.flatten();
    let lists = files.filter(|file| file.file_name().to_string_lossy().ends_with("-members"));
    Ok(lists.flat_map(|file| file.metadata()).map(|metadata| metadata.len()).sum::<u64>() as f64
        / 1e6)
}

/// The processor time of the thread that writes the copies.
fn writer_seconds() -> Result<f64, Failure> {
    let is_writer = |thread: &fs::DirEntry| {
        fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name.trim() == "guilds")
    };
    let thread = fs::read_dir("/proc/self/task")?.flatten().find(is_writer).ok_or("no writer")?;
    Ok(processor_time(&format!("self/task/{}", thread.file_name().display()))?.as_secs_f64())
}
