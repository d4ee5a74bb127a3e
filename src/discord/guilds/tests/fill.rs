//! Guilds that come from another session of the shard, or from another node.

use serde_json::{Value, json};
use tempfile::TempDir;

use super::payload;
use crate::guilds::{change::table::effect, queue::Fill, shard::ShardCopy};
use apolo_base::model::{GuildId, Sequence, SessionId, ShardId};

const NEWEST: Sequence = Sequence(u64::MAX);

struct Scene {
    folder: TempDir,
    copy: ShardCopy,
}

impl Scene {
    /// A shard that continues after event 10, without a file.
    fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let mut copy = ShardCopy::open(&folder.path().join("0"), ShardId(0)).unwrap();
        copy.begin(Some(&SessionId("a".to_owned())), Sequence(10)).unwrap();
        Self { folder, copy }
    }

    fn take(&mut self, name: &str, sequence: u64, data: &Value) {
        let payload = payload(name, sequence, data);
        self.copy.take(effect(name), Sequence(sequence), &payload).unwrap();
    }

    /// Passes the READY of another session.
    fn begin(&mut self, guilds: &[&str]) {
        let guilds: Vec<_> = guilds.iter().map(|id| json!({"id": id})).collect();
        let ready = json!({"user": {"id": "1"}, "session_id": "other", "guilds": guilds});
        self.copy.fill(Fill::Ready(payload("READY", 1, &ready))).unwrap();
    }

    fn guild(&mut self, data: &Value) {
        self.copy.fill(Fill::Guild(payload("GUILD_CREATE", 2, data))).unwrap();
    }

    fn reopen(&mut self) {
        self.copy.flush().unwrap();
        self.copy = ShardCopy::open(&self.folder.path().join("0"), ShardId(0)).unwrap();
    }

    fn fits(&self, checkpoint: u64) -> bool {
        self.copy.fits(Some(&SessionId("a".to_owned())), Sequence(checkpoint))
    }

    fn shown(&mut self, guild: u64) -> Option<Value> {
        let guild = self.copy.guild(GuildId(guild), NEWEST).unwrap()?;
        Some(serde_json::from_str(&guild).unwrap())
    }
}

#[test]
fn surveyed_guilds_go_below_the_changes_that_came_meanwhile() {
    let mut scene = Scene::new();
    let channel = |id: &str| json!({"id": id, "guild_id": "5", "name": id});
    scene.take("CHANNEL_CREATE", 11, &channel("50"));
    scene.take("GUILD_MEMBER_ADD", 12, &json!({"guild_id": "5", "user": {"id": "9"}}));
    scene.take("GUILD_DELETE", 13, &json!({"id": "6"}));
    scene.take("GUILD_CREATE", 14, &json!({"id": "7", "name": "joined"}));
    assert_eq!(scene.copy.ids(Sequence(u64::MAX)), [GuildId(7)], "changes alone make no guild");

    scene.begin(&["5", "6"]);
    scene.guild(&json!({"id": "6", "name": "left"}));
    scene.take("CHANNEL_CREATE", 15, &channel("51"));
    scene.guild(&json!({"id": "5", "member_count": 9, "channels": [{"id": "50", "name": "50"}]}));
    scene.take("GUILD_MEMBER_ADD", 16, &json!({"guild_id": "5", "user": {"id": "8"}}));
    assert!(scene.copy.finish().unwrap());

    for _ in 0..2 {
        assert!(scene.fits(16) && !scene.copy.is_lacking());
        assert_eq!(scene.copy.ids(Sequence(u64::MAX)), [GuildId(5), GuildId(7)]);
        let channels = json!([{"id": "50", "name": "50"}, {"id": "51", "name": "51"}]);
        let guild =
            json!({"id": "5", "member_count": 10, "channels": channels, "unavailable": false});
        assert_eq!(scene.shown(5), Some(guild));
        let ready = json!({"user": {"id": "1"}, "session_id": "a", "guilds": []});
        assert_eq!(scene.shown(0), Some(ready));
        scene.reopen();
    }
}

#[test]
fn guilds_that_the_bot_has_left_since_the_old_copy_are_gone() {
    let mut scene = Scene::new();
    scene.take("GUILD_CREATE", 11, &json!({"id": "5", "name": "left"}));
    scene.take("GUILD_CREATE", 12, &json!({"id": "6", "name": "old"}));
    scene.copy.begin(Some(&SessionId("a".to_owned())), Sequence(20)).unwrap();
    assert_eq!(
        scene.copy.ids(Sequence(u64::MAX)),
        [GuildId(5), GuildId(6)],
        "old guilds are shown meanwhile"
    );

    scene.begin(&["6"]);
    scene.guild(&json!({"id": "6", "name": "new"}));
    assert!(scene.copy.finish().unwrap());

    assert_eq!(scene.copy.ids(Sequence(u64::MAX)), [GuildId(6)]);
    assert_eq!(scene.shown(6).unwrap()["name"], "new");
}

#[test]
fn a_copy_does_not_count_as_whole_before_all_guilds_have_come() {
    let mut scene = Scene::new();
    scene.begin(&["5", "6"]);
    scene.guild(&json!({"id": "5"}));
    scene.take("GUILD_CREATE", 11, &json!({"id": "7"}));

    scene.reopen();

    assert!(!scene.fits(10), "the process was killed during the survey");
}

#[test]
fn a_new_session_of_the_shard_ends_the_filling() {
    let mut scene = Scene::new();
    scene.begin(&["5"]);

    scene.copy.begin(Some(&SessionId("b".to_owned())), Sequence(0)).unwrap();
    scene.guild(&json!({"id": "5"}));

    assert!(!scene.copy.finish().unwrap());
    assert_eq!(scene.copy.ids(Sequence(u64::MAX)), []);
}

#[test]
fn another_nodes_copy_shows_each_guild_as_it_was_before_each_open_dispatch() {
    let joined = |user: u64| json!({"guild_id": "5", "user": {"id": user.to_string()}});
    let mut old = Scene::new();
    old.copy.begin(Some(&SessionId("a".to_owned())), Sequence(0)).unwrap();
    old.take("READY", 1, &json!({"user": {"id": "1"}, "guilds": [{"id": "5"}, {"id": "6"}]}));
    old.take("GUILD_CREATE", 2, &json!({"id": "5", "member_count": 0}));
    old.take("GUILD_CREATE", 3, &json!({"id": "6"}));
    for user in 4..=13 {
        old.take("GUILD_MEMBER_ADD", user, &joined(user));
    }
    old.copy.commit(Sequence(10));

    let mut new = Scene::new();
    new.take("GUILD_MEMBER_ADD", 11, &joined(11));
    let snapshot = old.copy.snapshot(None).unwrap();
    assert_eq!(snapshot.reach.position, Sequence(13));
    let own = snapshot.own;
    let position = snapshot.reach.position;
    new.copy.fill(Fill::Copy { own, position, guilds: snapshot.guilds }).unwrap();
    for guild in snapshot.changed {
        let records = old.copy.records(guild).unwrap().unwrap();
        new.copy.fill(Fill::Records(guild, records)).unwrap();
        new.take("GUILD_MEMBER_ADD", 12, &joined(12));
    }
    new.take("GUILD_MEMBER_ADD", 13, &joined(13));
    new.take("GUILD_MEMBER_ADD", 14, &joined(14));
    assert!(new.copy.finish().unwrap());

    for _ in 0..2 {
        for before in 11..=15 {
            let guild = new.copy.guild(GuildId(5), Sequence(before)).unwrap().unwrap();
            let guild: Value = serde_json::from_str(&guild).unwrap();
            assert_eq!(guild["member_count"], before - 4, "before {before}");
        }
        assert_eq!(new.copy.ids(Sequence(u64::MAX)), [GuildId(5), GuildId(6)]);
        assert!(new.fits(14));
        new.reopen();
    }
}

#[test]
fn a_copy_that_ends_before_the_checkpoint_or_is_damaged_is_not_used() {
    let mut old = Scene::new();
    old.copy.begin(Some(&SessionId("a".to_owned())), Sequence(0)).unwrap();
    old.take("READY", 1, &json!({"user": {"id": "1"}, "guilds": []}));
    old.take("GUILD_CREATE", 2, &json!({"id": "5"}));
    let mut records = old.copy.records(GuildId(5)).unwrap().unwrap();
    let copy = |position| Fill::Copy { own: None, position, guilds: vec![GuildId(5)] };

    let mut new = Scene::new();
    new.copy.fill(copy(Sequence(9))).unwrap();
    new.copy.fill(Fill::Records(GuildId(5), records.clone())).unwrap();
    assert!(!new.copy.finish().unwrap(), "dispatch 10 is missing");

    records.bytes.pop();
    new.copy.fill(copy(Sequence(10))).unwrap();
    new.copy.fill(Fill::Records(GuildId(5), records)).unwrap();
    assert!(!new.copy.finish().unwrap(), "a record is cut off");
}

#[test]
fn a_guild_of_which_it_is_not_known_when_it_changed_is_sent_again() {
    let mut copy = Scene::new();
    copy.copy.begin(Some(&SessionId("a".to_owned())), Sequence(0)).unwrap();
    copy.take("READY", 1, &json!({"user": {"id": "1"}, "guilds": []}));
    copy.take("GUILD_CREATE", 2, &json!({"id": "5"}));
    copy.take("GUILD_CREATE", 3, &json!({"id": "6"}));
    copy.copy.commit(Sequence(3));
    let reach = copy.copy.reach().unwrap();
    assert_eq!(copy.copy.snapshot(Some(&reach)).unwrap().changed, []);

    // Another node only sends what has changed since.
    copy.copy.begin(Some(&SessionId("a".to_owned())), Sequence(9)).unwrap();
    let guilds = vec![GuildId(5), GuildId(6)];
    copy.copy.fill(Fill::Copy { own: None, position: Sequence(9), guilds }).unwrap();
    assert!(copy.copy.finish().unwrap());

    let changed = copy.copy.snapshot(Some(&reach)).unwrap().changed;
    assert_eq!(changed, [GuildId(5), GuildId(6), GuildId(0)]);
}

#[test]
fn a_former_owner_that_keeps_a_copy_knows_when_guilds_changed_behind_the_checkpoint() {
    let joined = |user: u64| json!({"guild_id": "5", "user": {"id": user.to_string()}});
    let owner = |last| {
        let mut owner = Scene::new();
        owner.copy.begin(Some(&SessionId("a".to_owned())), Sequence(0)).unwrap();
        owner.take("READY", 1, &json!({"user": {"id": "1"}, "guilds": [{"id": "5"}]}));
        owner.take("GUILD_CREATE", 2, &json!({"id": "5", "member_count": 2}));
        for user in 3..=last {
            owner.take("GUILD_MEMBER_ADD", user, &joined(user));
        }
        owner.copy.commit(Sequence(10));
        owner
    };
    let mut new = owner(40);
    let mut former = owner(40);

    let snapshot = new.copy.snapshot(former.copy.reach().as_ref()).unwrap();
    let own = snapshot.own;
    let position = snapshot.reach.position;
    former.copy.begin(Some(&SessionId("a".to_owned())), position).unwrap();
    former.copy.await_commit();
    former.copy.fill(Fill::Copy { own, position, guilds: snapshot.guilds }).unwrap();
    for guild in snapshot.changed {
        let records = new.copy.records(guild).unwrap().unwrap();
        former.copy.fill(Fill::Records(guild, records)).unwrap();
    }
    assert!(former.copy.finish().unwrap());
    while former.copy.fold_some().unwrap() {}

    for before in 11..=41 {
        let guild = former.copy.guild(GuildId(5), Sequence(before)).unwrap().unwrap();
        let guild: Value = serde_json::from_str(&guild).unwrap();
        assert_eq!(guild["member_count"], before - 1, "before {before}");
    }
}
