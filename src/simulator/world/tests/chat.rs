//! Tests what changes for an author's own bot.

use super::{NOW, ShardWorld, decode, world};
use crate::world::HOME;

#[test]
fn a_bot_without_commands_gets_interactions_only_while_they_are_invented() {
    let mut world = world(1, 10);
    let has_any = |world: &mut ShardWorld| {
        (0..50).any(|_| world.next_event_for(0, NOW).name == "INTERACTION_CREATE")
    };
    assert!(has_any(&mut world));

    world.stop_inventing();

    assert!(!has_any(&mut world));
}

#[test]
fn nothing_happens_by_itself_in_the_chats_guild() {
    for guilds in [0, 4] {
        let mut world = world(1, guilds);

        decode(&world.join_home(NOW).unwrap()).unwrap();

        assert!((0..500).all(|_| !world.next_event(NOW).data.contains(&HOME.to_string())));
    }
}
