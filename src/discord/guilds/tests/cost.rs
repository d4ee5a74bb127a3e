//! Measures what the copies cost. `cargo test --release --lib -- --ignored --nocapture guilds::tests::cost`

#![expect(clippy::print_stdout, reason = "it prints what it measures")]

use std::{fs, sync::Arc};

use serde_json::json;
use tempfile::TempDir;
use tokio::time::Instant;

use super::{super::*, payload};
use crate::model::GuildId;

const SHARDS: u32 = 16;

/// The most guilds that a shard can have.
const GUILDS: u64 = 2_500;

fn resident_bytes() -> u64 {
    let pages = fs::read_to_string("/proc/self/statm").unwrap();
    pages.split(' ').nth(1).unwrap().parse::<u64>().unwrap() * 4096
}

/// GUILD_CREATEs of 14 KB, which is assumed to be about Discord's average.
fn guilds() -> Vec<Arc<String>> {
    let channel = |nth: u64| {
        let overwrite =
            json!({"id": (nth * 77).to_string(), "type": 0, "allow": "1024", "deny": "0"});
        json!({
            "id": (nth * 977).to_string(), "type": 0, "name": format!("channel-{nth}"), "topic": null,
            "position": nth, "flags": 0, "nsfw": false, "permission_overwrites": [overwrite],
        })
    };
    let guild = |id: u64| {
        let channels: Vec<_> = (0..65).map(|nth| channel(nth + id * 100)).collect();
        json!({"id": id.to_string(), "name": "a", "member_count": 9, "channels": channels})
    };
    (1..=GUILDS).map(|id| Arc::new(payload("GUILD_CREATE", id, &guild(id)))).collect()
}

#[tokio::test]
#[ignore = "measures; it checks nothing"]
async fn costs() {
    let data_dir = TempDir::new().unwrap();
    fs::write(data_dir.path().join(IDENTITY), "").unwrap();
    let (copies, creates) = (Guilds::open(data_dir.path()), guilds());
    let bytes = creates.iter().map(|create| create.len()).sum::<usize>() / creates.len();

    let (before, began) = (resident_bytes(), Instant::now());
    let mut shards = Vec::new();
    for shard in 0..SHARDS {
        let mut copy = copies.shard(ShardId(shard), None, Sequence(0));
        copy.begin_session(&SessionId("a".to_owned()));
        for (create, sequence) in creates.iter().zip(1..) {
            copy.take("GUILD_CREATE", Sequence(sequence), create);
        }
        copy.flush().await;
        shards.push(copy);
    }
    println!(
        "{:?} to write {GUILDS} guilds of {bytes} bytes, n = {SHARDS}",
        began.elapsed() / SHARDS
    );
    let memory = (resident_bytes() - before) / u64::from(SHARDS) / 1000;
    println!("{memory} kB of memory for a shard of {GUILDS} guilds, n = {SHARDS}");

    let (copy, mut sequence) = (&mut shards[0], Sequence(GUILDS));
    let data = json!({"guild_id": "5", "user": {"id": "9"}, "roles": [], "nick": "n".repeat(300)});
    for (name, count) in [("MESSAGE_CREATE", 1_000_000), ("GUILD_MEMBER_UPDATE", 100_000)] {
        let payload = Arc::new(payload(name, 0, &data));
        let began = Instant::now();
        for _ in 0..count {
            sequence = sequence.next();
            copy.take(name, sequence, &payload);
        }
        println!("{:?} to take a {name}, n = {count}", began.elapsed() / count as u32);
        copy.flush().await;
        println!("{:?} until it is written too", began.elapsed() / count as u32);
    }

    let (reader, began) = (copy.reader(), Instant::now());
    for guild in 1..=GUILDS {
        reader.guild(GuildId(guild), Sequence(u64::MAX)).await.unwrap();
    }
    println!("{:?} to show a guild, n = {GUILDS}", began.elapsed() / GUILDS as u32);

    drop((shards, copies));
    let began = Instant::now();
    let copy = Guilds::open(data_dir.path()).shard(ShardId(1), None, Sequence(0));
    assert_eq!(copy.reader().ids().await.len() as u64, GUILDS);
    println!("{:?} to open a file of {GUILDS} guilds", began.elapsed());
}
