//! Runs the targets without a fuzzer: on their seeds, and on random JSON.

use proptest::{prelude::*, test_runner::RngSeed};

use super::*;

#[test]
fn every_target_takes_its_seeds_whole_and_cut_short() {
    let targets = [JSON, GUILDS, GUILD_FILES, STORE, BACKUP, PEERS, REQUESTS, CRON, SETTINGS];
    for target in targets {
        let seeds = (target.seeds)();

        assert!(!seeds.is_empty());
        for seed in seeds {
            (target.run)(&seed);
            (target.run)(&seed[..seed.len() / 2]);
        }
    }
}

/// JSON with white space wherever it may be, and with strings that look like JSON.
fn json() -> impl Strategy<Value = String> {
    let scalars = [
        "null",
        "true",
        "0",
        "-1.5E+3",
        r#""""#,
        r#""41771983423143937""#,
        r#""\\""#,
        r#""\\\"}]""#,
        r#""{[,""#,
        r#""\"guild_id\":\"2\"""#,
        r#""é\u00e9\ud83d\ude00\/""#,
    ];
    let scalar = prop::sample::select(scalars.to_vec()).prop_map(str::to_owned);
    scalar.prop_recursive(5, 40, 5, |inner| {
        let list = prop::collection::vec((space(), inner.clone(), space()), 0..5).prop_map(|all| {
            let all: Vec<_> = all.into_iter().map(|parts| <[_; 3]>::from(parts).concat()).collect();
            format!("[{}]", all.join(","))
        });
        prop_oneof![list, object(inner)]
    })
}

fn object(values: impl Strategy<Value = String>) -> impl Strategy<Value = String> {
    let names = vec!["d", "id", "guild_id", "guild_ids", "op", "s", "t", "name", r#"\"d"#, ""];
    let field = (any::<u8>(), space(), values);
    let fields = prop::collection::btree_map(prop::sample::select(names), field, 0..5);
    fields.prop_map(|fields| {
        let mut fields: Vec<_> = fields.into_iter().collect();
        fields.sort_by_key(|(_, (place, ..))| *place);
        let written =
            |(name, (_, space, value))| format!(r#"{space}"{name}"{space}:{space}{value}{space}"#);
        format!("{{{}}}", fields.into_iter().map(written).collect::<Vec<_>>().join(","))
    })
}

fn space() -> impl Strategy<Value = String> {
    prop::sample::select(vec!["", "", " ", "\r\n\t"]).prop_map(str::to_owned)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(256) })]

    #[test]
    fn the_scanners_find_what_serde_json_finds(data in object(json()), other in json()) {
        for name in ["GUILD_UPDATE", "TYPING_START"] {
            for payload in [
                format!(r#"{{"t":"{name}","s":7,"op":0,"d":{data}}}"#),
                format!(r#"{{"t":"{name}","s":7,"op":0,"other":{other},"d":{data}}}"#),
                format!(r#" {{ "t" : "{name}", "d" : {data} , "other" : {other} }} "#),
            ] {
                prop_assert!(apolo_base::model::fuzz::reference(&payload).is_some());
                (JSON.run)(payload.as_bytes());
            }
        }
    }
}
