//! Compares the folding of guilds, which works on text, with the model, which works on `serde_json`'s values.

use proptest::{prelude::*, test_runner::RngSeed};
use serde_json::Value;

use super::model::{GUILDS, Model, dispatch};
use crate::guilds::change::{
    fold::{fold, show, trim},
    table::Change,
};

/// The bot's user in the model.
const OWN: Option<u64> = Some(30);

/// The value as JSON, with or without white space.
fn written(value: &Value, has_space: bool) -> String {
    if has_space { format!("{value:#}").replace("\": ", "\" :\t") } else { value.to_string() }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(128) })]

    #[test]
    fn a_folded_guild_is_what_serde_json_makes_of_the_same_events(
        (one, seed, has_space) in any::<(u8, u8, bool)>(),
        events in prop::collection::vec((4..20_u8, any::<(u8, u8, bool)>()), 0..30),
    ) {
        let mut model = Model::default();
        let (name, guild) = dispatch([0, 0, one, seed]);
        model.take(name, &guild);
        let mut changes = Vec::new();
        for (kind, (one, seed, has_space)) in events {
            let (name, data) = dispatch([kind, 0, one, seed]);
            model.take(name, &data);
            changes.push((Change::new(name).unwrap(), written(&data, has_space)));
        }

        let guild = trim(&written(&guild, has_space), OWN).into_owned();
        let at_once = fold(guild.clone(), &changes, OWN, |_| {});
        let one_by_one = changes.chunks(1).fold(guild, |guild, one| fold(guild, one, OWN, |_| {}));

        for folded in [at_once, one_by_one] {
            prop_assert_eq!(serde_json::from_str(&fold(folded, &[], OWN, show)).ok(), model.shown(GUILDS.start));
        }
    }
}

#[test]
fn a_guild_without_fields_is_shown_as_json_even_with_white_space_in_it() {
    let shown = fold("{ }".to_owned(), &[], OWN, show);

    assert_eq!(shown, r#"{"unavailable":false}"#);
}
