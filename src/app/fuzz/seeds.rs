//! Valid inputs for the fuzzer to start from: the bytes in `tests/data`, the simulator's events, and examples.

use std::{fs, path::Path};

use apolo_base::config::SETTINGS;
use apolo_base::model::{ShardId, ShardTotal, UnixMillis, fuzz::joined};
use apolo_simulator::world::{EventKind, ShardWorld, WorldEvent, WorldOptions};

/// A small guild with an element in each list. The bot is user 7.
const GUILD: &str = r#"{"id":"1","owner_id":"9","large":false,"member_count":2,"roles":[{"id":"1","permissions":"1024"},{"id":"2","permissions":"0"}],"channels":[{"id":"3","type":15,"permission_overwrites":[{"id":"2","allow":"0","deny":"0"}]}],"threads":[{"id":"4","parent_id":"3","type":12,"member":{}}],"members":[{"user":{"id":"7","username":"a"},"roles":["2"]},{"user":{"id":"8"},"roles":[]}],"voice_states":[{"user_id":"8","channel_id":"3"}],"presences":[{"user":{"id":"7"}}]}"#;

/// Events that change [`GUILD`].
const CHANGES: &str = r#"VOICE_STATE_UPDATE {"user_id":"6","channel_id":"3","member":{"user":{"id":"6"}}}
VOICE_STATE_UPDATE {"user_id":"8","channel_id":null}
GUILD_MEMBER_ADD {"guild_id":"1","user":{"id":"5"},"roles":["2"]}
GUILD_MEMBER_UPDATE {"guild_id":"1","user":{"id":"7"},"roles":[]}
GUILD_MEMBER_REMOVE {"user":{"id":"8"}}
CHANNEL_CREATE {"guild_id":"1","id":"5"}
CHANNEL_UPDATE {"id":"3","permission_overwrites":[{"id":"7","allow":"0","deny":"1024"}]}
CHANNEL_PINS_UPDATE {"channel_id":"3","last_pin_timestamp":"t"}
VOICE_CHANNEL_STATUS_UPDATE {"id":"3","status":"s"}
THREAD_CREATE {"id":"5","parent_id":"3","newly_created":true}
THREAD_UPDATE {"id":"4","thread_metadata":{"archived":true}}
THREAD_MEMBERS_UPDATE {"id":"4","member_count":1,"removed_member_ids":["7"],"added_members":[{"user_id":"7"}]}
THREAD_MEMBER_UPDATE {"id":"4","user_id":"7","flags":1}
THREAD_LIST_SYNC {"channel_ids":["3"],"threads":[{"id":"6","parent_id":"3"}],"members":[{"id":"6"}]}
THREAD_DELETE {"id":"4"}
CHANNEL_DELETE {"id":"3"}
GUILD_ROLE_UPDATE {"role":{"id":"1","permissions":"0"}}
GUILD_ROLE_DELETE {"role_id":"2"}
GUILD_UPDATE {"id":"1","owner_id":"7"}
GUILD_EMOJIS_UPDATE {"guild_id":"1","emojis":[]}
GUILD_SOUNDBOARD_SOUNDS_UPDATE {"soundboard_sounds":[{"sound_id":"5"}]}
GUILD_SOUNDBOARD_SOUND_DELETE {"sound_id":"5"}
GUILD_SCHEDULED_EVENT_UPDATE {"id":"5","status":2}
STAGE_INSTANCE_CREATE {"id":"5"}
USER_UPDATE {"id":"7","username":"b"}
GUILD_DELETE {}"#;

const REQUESTS: &str = r#"{"type":"subscribe","id":1,"group":"bot","events":["READY"],"window":8,"notices":true,"guilds":true}
{"type":"ack","delivery":1,"deliveries":[2],"error":{"why":"é"}}
{"type":"register","events":["a"],"idempotent":true}
{"type":"request","event":"a","sender":0,"receiver":{"guild":"1"},"data":[1],"timeout":5}
{"type":"broadcast","event":"a","sender":{"shard":0},"receiver":"nodes"}
{"type":"response","id":"00000000-0000-0000-0000-000000000007","receiver":{"node":"a"},"data":1}
{"type":"command","shard":0,"command":{"op":3,"d":null}}
{"type":"kv","namespace":"n","ask":{"put":{"key":"a","value":{"hex":"00ff"},"ttlMs":5,"expected":{"value":{"text":"b"}}}}}
{"type":"kv","namespace":"n","ask":{"score":{"key":"a","member":"m","change":{"add":-1}}}}
{"type":"kv","namespace":"n","ask":{"increment":{"key":"a","by":1,"ttlMs":5}}}
{"type":"kv","namespace":"n","ask":{"acquire":{"key":"a","holder":"h","ttlMs":5}}}
{"type":"jobs","ask":{"add":{"jobs":[{"queue":"q","name":"n","data":{},"delayMs":5,"attempts":2,"once":"o"}]}}}
{"type":"jobs","ask":{"schedule":{"queue":"q","name":"n","pattern":"* * * * *"}}}
{"type":"work","queue":"q","slots":2,"withinMs":5,"runs":[{"job":1,"run":2}]}
{"type":"done","job":1,"run":2,"jobs":[{"queue":"q","name":"n","at":1790000000000}],"writes":[{"namespace":"n","ask":{"delete":{"key":"a"}}}]}
{"type":"failed","job":1,"run":2,"error":"e","afterMs":5,"final":false}
{"op":2,"d":{"token":"t","shard":[0,1],"intents":1,"presence":{},"properties":{"browser":"b"}}}
{"op":3,"d":{"status":"idle"}}
{"op":6,"d":{"token":"t","session_id":"s","seq":1}}
{"op":8,"d":{"guild_id":["1"],"query":"a","limit":1,"nonce":"n"}}
{"op":8,"d":{"guild_id":1,"user_ids":[7,"8"],"presences":false}}
{"op":31,"d":{"guild_ids":["4194304",1]}}"#;

/// Longer seeds would slow the fuzzer down.
const SEED_BYTES_MAX: usize = 8 * 1024;

/// An event of each kind, in Discord's layout.
pub(super) fn payloads() -> Vec<Vec<u8>> {
    let total = ShardTotal::new(1).expect("a valid total");
    let mut world = ShardWorld::new(&WorldOptions { seed: 1, guilds: 50, total }, ShardId(0));
    let guilds = (0..world.guild_count()).map(|nth| world.guild_create(nth));
    let smallest = guilds.min_by_key(|guild| guild.data.len());
    let kinds = EventKind::ALL.iter().filter_map(|kind| EventKind::in_guilds(kind.name()));
    let events = kinds.map(|kind| world.event_of(kind, UnixMillis(1_790_000_000_000)));
    let events = events.filter(|event| event.data.len() <= SEED_BYTES_MAX).chain(smallest);
    let payload = |WorldEvent { name, data, .. }| {
        format!(r#"{{"t":"{name}","s":7,"op":0,"d":{data}}}"#).into_bytes()
    };
    let other = r#"{ "op": 0, "d": {"a": ["\"\\", -1.5e3], "guild_id": "1"}, "s": 7, "t": "X" }"#;
    events.map(payload).chain([other.into()]).collect()
}

pub(super) fn guilds() -> Vec<Vec<u8>> {
    let large = GUILD.replace(r#""large":false"#, r#""large":true"#);
    let changes: Vec<_> = CHANGES.lines().collect();
    let seed = |guild: &str, some: &[&str]| format!("7\n{guild}\n{}", some.join("\n")).into_bytes();
    let small = changes.windows(3).map(|some| seed(GUILD, some));
    small.chain([seed(&large, &changes)]).collect()
}

pub(super) fn stored() -> Vec<Vec<u8>> {
    let mut seeds = recorded(&["state", "store"]);
    seeds.retain(|seed| seed.len() <= SEED_BYTES_MAX);
    // The first two lines of the store's file are the chunks of one record.
    seeds.push(joined(&recorded(&["store"]).into_iter().take(2).collect::<Vec<_>>()));
    seeds
}

pub(super) fn backups() -> Vec<Vec<u8>> {
    files("backup")
}

pub(super) fn messages() -> Vec<Vec<u8>> {
    let folders = [
        "cluster", "guilds", "identify", "invite", "ipc", "lease", "node", "raft", "relay", "rest",
    ];
    let mut seeds = recorded(&folders);
    let framed = |seed: &Vec<u8>| [&(seed.len() as u32).to_be_bytes()[..], seed].concat();
    seeds.push(recorded(&["relay"]).iter().flat_map(framed).collect());
    seeds
}

pub(super) fn requests() -> Vec<Vec<u8>> {
    REQUESTS.lines().map(Into::into).collect()
}

pub(super) fn schedules() -> Vec<Vec<u8>> {
    let patterns =
        ["*/10 2 * * MON-FRI", "0 30 2 L * ?", "0 0 15W 1,JUL *", "0 9 * * 5#2", "@daily"];
    // Around changes of the clocks.
    let places = ["Europe/Berlin\n1792891800500", "America/Santiago\n1788667200000"];
    let seeds =
        patterns.iter().flat_map(|pattern| places.map(|place| format!("{pattern}\n{place}")));
    seeds.map(Into::into).collect()
}

pub(super) fn settings() -> Vec<Vec<u8>> {
    let defaults = SETTINGS.iter().filter_map(|setting| Some((setting.key, setting.default?)));
    let lines = defaults.flat_map(|(key, value)| [format!("{key} = {value:?}\n"), value.into()]);
    let others = [
        "peers = [\"a:1\", \"[::1]\"]\nexpect = 0x3",
        "export DISCORD_TOKEN='a.b.c' # bot",
        "dns:apolo.example:7400",
        "idle, watching the stars",
        "guilds,guild_members",
        "apolo=debug,[span{a=1}]=info",
    ];
    let token = format!("apolo1.0000beef.{0}.{0}", "A".repeat(43));
    lines.chain(others.map(Into::into)).chain([token]).map(String::into_bytes).collect()
}

/// The lines in some folders of `tests/data`. Most of them end with bytes in hexadecimal.
fn recorded(folders: &[&str]) -> Vec<Vec<u8>> {
    let text = folders.iter().flat_map(|folder| files(folder)).collect::<Vec<_>>().join(&b'\n');
    let bytes = |line: &str| {
        let hex = line.rsplit(' ').next().unwrap_or_default();
        let byte = |at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
        (0..hex.len())
            .step_by(2)
            .map(byte)
            .collect::<Option<Vec<_>>>()
            .unwrap_or_else(|| line.into())
    };
    String::from_utf8_lossy(&text).lines().filter(|line| !line.is_empty()).map(bytes).collect()
}

/// The files in a folder of `tests/data`, in the order of their names.
fn files(folder: &str) -> Vec<Vec<u8>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(folder);
    // A program that was copied to another machine has its corpus, and needs no seeds.
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut paths: Vec<_> = entries.map(|entry| entry.path()).collect();
    paths.sort();
    paths.into_iter().filter_map(|path| fs::read(path).ok()).collect()
}
