//! Tests that events have lasting effects.

use std::collections::BTreeSet;

use super::{
    super::{EventKind, HappenError, ShardWorld},
    NOW,
    client::{Client, sorted},
    json, world,
};
use apolo_base::model::{GuildId, UnixMillis};

/// The kinds of events that change a guild.
fn changing() -> Vec<EventKind> {
    let passing = ["MESSAGE_", "TYPING_", "PRESENCE_", "INTERACTION_", "AUTO_", "INVITE_"];
    let changes = |kind: &EventKind| {
        kind.weight() > 0
            && !kind.is_direct()
            && !passing.iter().any(|prefix| kind.name().starts_with(prefix))
    };
    EventKind::ALL.iter().copied().filter(changes).collect()
}

fn assert_same(world: &ShardWorld, client: &Client) {
    let ids: Vec<String> = world.guild_ids().map(|id| id.to_string()).collect();
    assert_eq!(client.guilds.keys().cloned().collect::<BTreeSet<_>>(), ids.into_iter().collect());
    for guild in world.guilds().filter(|guild| !guild.unavailable) {
        let now = sorted(json(&world.guild_create_of(&guild)));
        let copy = sorted(client.guilds[&guild.id.to_string()].clone());
        for (key, value) in now.as_object().unwrap() {
            assert_eq!(copy[key], *value, "{key} of guild {}", guild.id);
        }
        assert_eq!(copy, now);
    }
}

#[test]
fn a_copy_kept_from_events_equals_the_guild() {
    let kinds = changing();
    for seed in 0..8 {
        let mut world = world(seed, 24);
        let mut client = Client::default();
        (0..world.guild_count()).for_each(|nth| client.take(&world.guild_create(nth)));

        for turn in 0..6_000_u64 {
            // The stride is not a divisor of the number of kinds, so every kind follows every other one.
            let kind = kinds[(turn * 31 + turn / 97) as usize % kinds.len()];
            client.take(&world.event_of(kind, UnixMillis(NOW.0 + turn)));
        }

        assert_same(&world, &client);
        assert_eq!((client.joins, client.leaves), (world.joins(), world.leaves()));
    }
}

#[test]
fn a_copy_stays_right_through_the_usual_mix() {
    let mut world = world(4, 300);
    let mut client = Client::default();
    (0..world.guild_count()).for_each(|nth| client.take(&world.guild_create(nth)));

    for turn in 0..60_000 {
        client.take(&world.next_event(UnixMillis(NOW.0 + turn)));
    }

    assert_same(&world, &client);
}

#[test]
fn a_guild_is_sent_as_it_was_when_the_session_began() {
    let mut world = world(6, 6);
    let before: Vec<_> = world.guilds().collect();
    let texts: Vec<_> = before.iter().map(|guild| world.guild_create_of(guild)).collect();

    for kind in changing() {
        if !matches!(kind, EventKind::GuildCreate | EventKind::GuildDelete) {
            (0..50).for_each(|_| drop(world.event_of(kind, NOW)));
        }
    }

    let later: Vec<_> = before.iter().map(|guild| world.guild_create_of(guild)).collect();
    let now: Vec<_> = (0..before.len()).map(|nth| world.guild_create(nth)).collect();
    assert_eq!(later, texts);
    assert!(now.iter().zip(&texts).all(|(now, before)| now != before));
}

#[test]
fn only_a_join_leaves_unavailable_out_and_only_an_outage_names_it() {
    let mut world = world(2, 20);
    let guild = world.guild_ids().next().unwrap();
    let unavailable = |event| json(&event).get("unavailable").and_then(|value| value.as_bool());

    assert_eq!(unavailable(world.guild_create(0)), Some(false));
    assert_eq!(unavailable(world.begin_outage_of(guild).unwrap()), Some(true));
    assert_eq!(unavailable(world.happen(guild, EventKind::GuildCreate, NOW).unwrap()), Some(false));
    assert_eq!((world.joins(), world.leaves()), (0, 0));
    assert_eq!(unavailable(world.happen(guild, EventKind::GuildDelete, NOW).unwrap()), None);
    let joined = world.happen(guild, EventKind::GuildCreate, NOW).unwrap();
    assert!(json(&joined)["joined_at"].as_str().unwrap().starts_with("2026-09-21"));
    assert_eq!(unavailable(joined), None);
    assert_eq!((world.joins(), world.leaves()), (1, 1));
}

#[test]
fn an_impossible_guild_event_is_refused_and_changes_nothing() {
    let mut world = world(2, 20);
    let guild = world.guild_ids().next().unwrap();
    let before = world.guild_create(0);

    let mut refused = |id, kind| world.happen(id, kind, NOW).unwrap_err();

    assert_eq!(refused(guild, EventKind::GuildCreate), HappenError::Joined);
    assert_eq!(refused(GuildId(1 << 22), EventKind::GuildCreate), HappenError::OtherShard);
    assert_eq!(refused(GuildId(1), EventKind::RoleCreate), HappenError::NotJoined);
    let deleted = EventKind::StageInstanceDelete.name();
    assert_eq!(
        refused(guild, EventKind::StageInstanceDelete),
        HappenError::Impossible(deleted, "STAGE_INSTANCE_CREATE")
    );
    assert_eq!(refused(guild, EventKind::Ready), HappenError::NotInGuilds("READY"));
    assert_eq!(world.guild_create(0), before);
}

#[test]
fn a_busy_guild_stays_within_its_bounds() {
    let mut world = world(3, 2);
    let guild = world.guild_ids().next().unwrap();
    let creating = changing().into_iter().filter(|kind| {
        kind.name().ends_with("_CREATE") && *kind != EventKind::GuildCreate
            || [EventKind::VoiceStateUpdate, EventKind::MemberUpdate].contains(kind)
            || kind.name().ends_with("S_UPDATE")
    });

    for kind in creating {
        (0..5_000).for_each(|_| drop(world.happen(guild, kind, NOW)));
    }

    let size = world.guild_create(0).data.len();
    assert!(size < 300_000, "{size}");
}

#[test]
fn guilds_channels_and_roles_have_fields_that_no_documentation_names() {
    let mut world = world(3, 20);

    let guild = json(&world.guild_create(0));
    let role = json(&world.event_of(EventKind::RoleUpdate, NOW));
    let channel = json(&world.event_of(EventKind::ChannelUpdate, NOW));

    for object in [&guild, &guild["channels"][0], &guild["roles"][0], &role["role"], &channel] {
        assert_eq!(object["undocumented"]["list"][2], "\"é\\");
    }
}
