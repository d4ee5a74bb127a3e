//! Tests of the simulated guilds and events, as a client sees them.

mod chat;
mod client;
mod memory;
mod payloads;
mod story;

use serde::de::DeserializeSeed as _;
use serde_json::Value;
use twilight_model::gateway::event::{DispatchEvent, GatewayEvent, GatewayEventDeserializer};

use super::{ShardWorld, WorldEvent, WorldOptions};
use apolo_base::model::{ShardId, ShardTotal, UnixMillis};

const NOW: UnixMillis = UnixMillis(1_790_000_000_000);

fn world(seed: u64, guilds: u64) -> ShardWorld {
    let options = WorldOptions { seed, guilds, total: ShardTotal::new(2).unwrap() };
    ShardWorld::new(&options, ShardId(0))
}

fn decode(event: &WorldEvent) -> Result<DispatchEvent, String> {
    let text = format!(r#"{{"op":0,"s":1,"t":"{}","d":{}}}"#, event.name, event.data);
    let envelope = GatewayEventDeserializer::from_json(&text).expect("the envelope is whole");
    match envelope.deserialize(&mut serde_json::Deserializer::from_str(&text)) {
        Ok(GatewayEvent::Dispatch(_, dispatch)) => Ok(dispatch),
        other => Err(format!("{}: {other:?}\n{}", event.name, event.data)),
    }
}

fn json(event: &WorldEvent) -> Value {
    serde_json::from_str(&event.data).unwrap_or_else(|error| panic!("{error}: {}", event.data))
}

#[test]
fn guilds_of_real_sizes_have_a_long_tail_and_can_be_decoded() {
    let mut world = world(1, 2_000);
    world.use_real_sizes();

    let sizes = (0..world.guild_count()).map(|nth| world.guild_create(nth).data.len() / 1_000);
    let mut sizes_kb: Vec<_> = sizes.collect();
    sizes_kb.sort_unstable();

    let count = sizes_kb.len();
    let found =
        [sizes_kb.iter().sum::<usize>() / count, sizes_kb[count / 2], sizes_kb[count * 99 / 100]];
    assert!(matches!(found, [22..=27, 9..=12, 118..=138]), "mean, median and p99: {found:?}");
    for nth in 0..100 {
        decode(&world.guild_create(nth)).unwrap();
    }
}
