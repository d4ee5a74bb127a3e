//! Whether two sessions have got equal events. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use tokio::time::Instant;

use super::{Finding, session::NotedEvent};
use apolo_base::model::GuildId;

/// Looks for each event of the `shared` guilds that a session got while it was `watched`, among all events of the other.
pub(super) fn compare(
    [first, second]: [&[NotedEvent]; 2],
    shared: &BTreeSet<GuildId>,
    watched: &Range<Instant>,
) -> Finding {
    // Each session gets its guilds after its own READY.
    let counts = |event: &&NotedEvent| {
        let is_shared = event.guild.is_some_and(|guild| shared.contains(&guild));
        is_shared && watched.contains(&event.at) && event.name != "GUILD_CREATE"
    };
    let mut compared = 0;
    let mut unpaired = BTreeMap::<&str, u32>::new();
    for (own, other) in [(first, second), (second, first)] {
        let mut partners = BTreeMap::<u64, u32>::new();
        for event in other {
            *partners.entry(event.fingerprint).or_default() += 1;
        }
        for event in own.iter().filter(counts) {
            match partners.get_mut(&event.fingerprint) {
                Some(left) if *left > 0 => *left -= 1,
                _ => *unpaired.entry(&event.name).or_default() += 1,
            }
        }
        compared = own.iter().filter(counts).count().max(compared);
    }
    if compared == 0 {
        return Finding::skipped("events", "none came; write in the guild while the trial runs");
    }
    if unpaired.is_empty() {
        return Finding::ok("events", format!("two sessions got the same {compared} events"));
    }
    let types: Vec<_> = unpaired.iter().map(|(name, count)| format!("{count} {name}")).collect();
    Finding::warning(
        "events",
        format!(
            "two sessions got up to {compared} events each, but only one got {}",
            types.join(", ")
        ),
        "if this repeats, report it to apolo's maintainers: a resharding may not finish",
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::app::cli::doctor::CheckVerdict;

    /// An event is its guild, its fingerprint and its second. Guild 1 is shared, and seconds 2 to 7 are watched.
    fn compared(first: &[[u64; 3]], second: &[[u64; 3]]) -> Finding {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let event = |&[guild, fingerprint, second]: &[u64; 3]| {
            let name = "TYPING_START".to_owned();
            let guild = Some(GuildId(guild));
            NotedEvent { name, guild, fingerprint, at: at(second) }
        };
        let [first, second] =
            [first, second].map(|events| Vec::from_iter(events.iter().map(event)));
        compare([&first, &second], &[GuildId(1)].into(), &(at(2)..at(8)))
    }

    #[test]
    fn lag_and_the_guilds_of_only_one_session_make_no_difference() {
        let first = [[1, 9, 0], [1, 10, 1], [2, 11, 4], [1, 12, 7], [1, 13, 9]];

        assert_eq!(compared(&first, &[[1, 10, 2], [1, 12, 9]]).verdict, CheckVerdict::Ok);
    }

    #[test]
    fn a_missing_or_doubled_event_is_named_by_its_type() {
        for second in [&[][..], &[[1, 10, 3], [1, 10, 4]]] {
            let found = compared(&[[1, 10, 3]], second);

            assert_eq!(found.verdict, CheckVerdict::Warning);
            assert!(found.detail.ends_with("only one got 1 TYPING_START"), "{found:?}");
        }
    }

    #[test]
    fn silence_proves_nothing() {
        assert_eq!(compared(&[], &[]).verdict, CheckVerdict::Skipped);
    }
}
