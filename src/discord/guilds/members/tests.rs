//! Tests random events and requests against a simple model: JSON values in a map.

use std::{collections::BTreeMap, fs, mem, path::PathBuf, time::Duration};

use proptest::prelude::*;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::{LentLists, ListRequest, MemberList, MemberLists, MemberWork, path};
use crate::guilds::{change::table::effect, queue::GuildCopyWork};
use apolo_base::model::{GuildId, Sequence, SessionId, ShardId};

const SHARD: ShardId = ShardId(3);
const GUILDS: [u64; 2] = [5, 6];
const NEWEST: u64 = u64::MAX;

type Members = BTreeMap<u64, Value>;

/// What Discord has, and for which guilds the copy should know the members.
#[derive(Clone, Debug, Default)]
struct Model {
    members: BTreeMap<u64, Members>,
    known: BTreeMap<u64, bool>,
}

/// An event's sequence, name and payload, and the model before it.
type Sent = (u64, &'static str, String, Model);

struct Scene {
    folder: TempDir,
    lists: MemberLists,
    session: String,
    model: Model,
    sent: Vec<Sent>,
    sequence: u64,
    committed: u64,
}

#[derive(Clone, Debug)]
enum Step {
    Join(u8, u8),
    Leave(u8, u8),
    Update(u8, u8, u8),
    RoleDelete(u8, u8),
    /// The bot requests all members. Discord answers in chunks of this size, and these steps happen in between.
    Request(u8, u8, Vec<Self>),
    Create(u8),
    Commit(u8),
    Tidy,
    Rewrite,
    /// The process is killed, and Discord repeats the events above the checkpoint.
    Restart,
    /// The shard moves. Its lists arrive after this part of the replay, or else after all of it and these steps.
    Move(u8, Vec<Self>),
    Session,
}

fn step() -> impl Strategy<Value = Step> {
    let change = prop_oneof![
        4 => any::<(u8, u8)>().prop_map(|(guild, user)| Step::Join(guild, user)),
        3 => any::<(u8, u8)>().prop_map(|(guild, user)| Step::Leave(guild, user)),
        6 => any::<(u8, u8, u8)>().prop_map(|(guild, user, to)| Step::Update(guild, user, to)),
        1 => any::<(u8, u8)>().prop_map(|(guild, role)| Step::RoleDelete(guild, role)),
    ];
    let between = prop::collection::vec(change.clone(), 0..8);
    prop_oneof![
        20 => change,
        2 => any::<u8>().prop_map(|part| Step::Move(part, Vec::new())),
        2 => between.clone().prop_map(|between| Step::Move(u8::MAX, between)),
        4 => (any::<(u8, u8)>(), between).prop_map(|((a, b), between)| Step::Request(a, b, between)),
        1 => any::<u8>().prop_map(Step::Create),
        3 => any::<u8>().prop_map(Step::Commit),
        3 => Just(Step::Tidy),
        1 => Just(Step::Rewrite),
        2 => Just(Step::Restart),
        1 => Just(Step::Session),
    ]
}

fn member(user: u64, look: u8) -> Value {
    let roles = [look % 4, 4 + look % 3].map(|role| role.to_string());
    json!({ "user": { "id": user.to_string(), "new": look }, "roles": roles, "unheard_of": [look, 1.5] })
}

fn guild_of(guild: u8) -> u64 {
    GUILDS[usize::from(guild) % GUILDS.len()]
}

impl Scene {
    fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let lists = MemberLists::open(SHARD, path(folder.path(), SHARD), None, Sequence(0), false);
        let session = String::new();
        let model = Model::default();
        let sent = Vec::new();
        let mut scene = Self { folder, lists, session, model, sent, sequence: 0, committed: 0 };
        for guild in GUILDS {
            scene
                .model
                .members
                .insert(guild, (0..20).map(|user| (user, member(user, 0))).collect());
        }
        scene.step(&Step::Session);
        scene
    }

    fn path(&self) -> PathBuf {
        path(self.folder.path(), SHARD)
    }

    fn dispatch(&mut self, name: &'static str, data: &Value, change: impl FnOnce(&mut Model)) {
        self.sequence += 1;
        let payload = format!(r#"{{"t":"{name}","s":{},"op":0,"d":{data}}}"#, self.sequence);
        self.sent.push((self.sequence, name, payload.clone(), self.model.clone()));
        change(&mut self.model);
        self.take(self.sequence, name, payload);
    }

    fn take(&mut self, sequence: u64, name: &str, payload: String) {
        let effect = effect(name);
        let sequence = Sequence(sequence);
        self.lists.follow(&GuildCopyWork::Take { effect, sequence, payload: payload.into() });
    }

    fn ask(&mut self, guild: u64, before: u64, nonce: Option<&str>) -> Option<MemberList> {
        let (answer, mut answered) = oneshot::channel();
        let guild = GuildId(guild);
        let before = Sequence(before);
        let nonce = nonce.map(Into::into);
        self.lists.work(MemberWork::Ask { guild, before, nonce, answer }, true);
        answered.try_recv().unwrap()
    }

    fn request(&mut self, guild: u64, size: usize, between: &[Step]) {
        let nonce = format!("\"{}\"", self.sequence);
        if self.ask(guild, NEWEST, Some(&nonce)).is_some() {
            return;
        }
        self.step_all(&between[..between.len() / 3]);
        // Discord takes the members from one moment. More may happen while it sends them.
        let members: Vec<_> = self.model.members[&guild].values().cloned().collect();
        let chunks: Vec<_> = members.chunks(size).collect();
        let rest = &between[between.len() / 3..];
        for (index, members) in chunks.iter().enumerate() {
            let is_last = index + 1 == chunks.len();
            self.step_all(if is_last { rest } else { &rest[..rest.len().min(index)] });
            let data = json!({
                "guild_id": guild.to_string(), "members": members, "chunk_index": index,
                "chunk_count": chunks.len(), "nonce": serde_json::from_str::<Value>(&nonce).unwrap(),
            });
            self.dispatch("GUILD_MEMBERS_CHUNK", &data, |model| {
                model.known.insert(guild, is_last);
            });
        }
    }

    /// Starts the shard at its checkpoint on a node without lists. Returns the old node's folder.
    fn leave(&mut self) -> TempDir {
        self.lists.flush();
        let old = mem::replace(&mut self.folder, TempDir::new().unwrap());
        let session = SessionId(self.session.clone());
        let checkpoint = Sequence(self.committed);
        self.lists = MemberLists::open(SHARD, self.path(), Some(session), checkpoint, false);
        self.lists.follow(&GuildCopyWork::AwaitStandby { checkpoint, events_max: 1 });
        old
    }

    /// The lists that the node with this folder sends.
    fn lent(&mut self, old: &TempDir) -> Option<LentLists> {
        let (answer, mut wanted) = oneshot::channel();
        self.lists.work(MemberWork::Want(answer), true);
        let (answer, mut lent) = oneshot::channel();
        let request = ListRequest::Lists(wanted.try_recv().unwrap().unwrap(), answer);
        request.answer(&path(old.path(), SHARD), None);
        lent.try_recv().unwrap()
    }

    fn add(&mut self, up_to: Sequence, records: Vec<u8>) -> bool {
        let (answer, mut added) = oneshot::channel();
        self.lists.work(MemberWork::Add { up_to, records, answer }, true);
        added.try_recv().unwrap()
    }

    fn move_shard(&mut self, part: u8, between: &[Step]) {
        let old = self.leave();
        let mut early = self.sent.clone();
        early.retain(|(sequence, ..)| *sequence > self.committed);
        let late = early.split_off(early.len() * usize::from(part) / 255);
        early
            .into_iter()
            .for_each(|(sequence, name, payload, _)| self.take(sequence, name, payload));
        self.step_all(between);
        if let Some(mut lent) = self.lent(&old) {
            assert!(self.add(lent.up_to, lent.read()));
        }
        self.lists.work(MemberWork::EndArrival, true);
        late.into_iter()
            .for_each(|(sequence, name, payload, _)| self.take(sequence, name, payload));
    }

    fn step_all(&mut self, steps: &[Step]) {
        steps.iter().for_each(|step| self.step(step));
    }

    /// Changes the members of a guild.
    fn change(&mut self, step: &Step) {
        match step {
            Step::Join(guild, user) => {
                let guild = guild_of(*guild);
                let user = u64::from(user % 64);
                let mut data = member(user, 9);
                let joined = data.clone();
                data["guild_id"] = guild.to_string().into();
                self.dispatch("GUILD_MEMBER_ADD", &data, |model| {
                    model.members.get_mut(&guild).unwrap().insert(user, joined);
                });
            }
            Step::Leave(guild, user) => {
                let guild = guild_of(*guild);
                let user = u64::from(user % 64);
                let data =
                    json!({ "guild_id": guild.to_string(), "user": { "id": user.to_string() } });
                self.dispatch("GUILD_MEMBER_REMOVE", &data, |model| {
                    model.members.get_mut(&guild).unwrap().remove(&user);
                });
            }
            Step::Update(guild, user, look) => {
                let guild = guild_of(*guild);
                let user = u64::from(user % 64);
                if !self.model.members[&guild].contains_key(&user) {
                    return;
                }
                let mut data = member(user, *look);
                let changed = data.as_object_mut().unwrap();
                changed.remove("unheard_of");
                let changed = changed.clone();
                data["guild_id"] = guild.to_string().into();
                self.dispatch("GUILD_MEMBER_UPDATE", &data, |model| {
                    let members = model.members.get_mut(&guild).unwrap();
                    members.get_mut(&user).unwrap().as_object_mut().unwrap().extend(changed);
                });
            }
            Step::RoleDelete(guild, role) => {
                let guild = guild_of(*guild);
                let role = (role % 7).to_string();
                let data = json!({ "guild_id": guild.to_string(), "role_id": role });
                self.dispatch("GUILD_ROLE_DELETE", &data, |model| {
                    for member in model.members.get_mut(&guild).unwrap().values_mut() {
                        member["roles"].as_array_mut().unwrap().retain(|other| *other != *role);
                    }
                });
            }
            _ => {}
        }
    }

    fn step(&mut self, step: &Step) {
        match step {
            Step::Join(..) | Step::Leave(..) | Step::Update(..) | Step::RoleDelete(..) => {
                self.change(step);
            }
            Step::Request(guild, size, between) => {
                self.request(guild_of(*guild), 1 + usize::from(*size) % 40, between);
            }
            Step::Create(guild) => {
                let guild = guild_of(*guild);
                self.dispatch("GUILD_CREATE", &json!({ "id": guild.to_string() }), |model| {
                    model.known.remove(&guild);
                });
                // A dropped list can't be shown for earlier events either.
                self.step(&Step::Commit(u8::MAX));
            }
            Step::Commit(part) => {
                self.committed += (self.sequence - self.committed) * u64::from(*part) / 255;
                self.lists.follow(&GuildCopyWork::Commit(Sequence(self.committed)));
            }
            Step::Tidy => {
                self.lists.flush();
                while self.lists.tidy(&mut true) {}
            }
            Step::Rewrite => self.lists.rewrite(),
            Step::Restart => {
                self.lists.flush();
                let session = Some(SessionId(self.session.clone()));
                let committed = Sequence(self.committed);
                self.lists = MemberLists::open(SHARD, self.path(), session, committed, false);
                for (sequence, name, payload, _) in self.sent.clone() {
                    if sequence > self.committed {
                        self.take(sequence, name, payload);
                    }
                }
            }
            Step::Move(part, between) => self.move_shard(*part, between),
            Step::Session => {
                self.session.push('s');
                self.sequence = 0;
                self.committed = 0;
                self.sent.clear();
                self.model.known.clear();
                self.lists.follow(&GuildCopyWork::Begin(SessionId(self.session.clone())));
            }
        }
    }

    /// Checks that each list is shown correctly, as it was before each event that a bot may still get, and as it is
    /// now.
    fn check(&mut self) {
        let open = self.sent.iter().filter(|(sequence, ..)| *sequence > self.committed);
        let mut moments: Vec<_> =
            open.map(|(sequence, .., before)| (*sequence, before.clone())).collect();
        moments.push((NEWEST, self.model.clone()));
        for (before, model) in moments {
            for guild in GUILDS {
                let is_known = model.known.get(&guild) == Some(&true);
                let shown = self.ask(guild, before, None).map(|list| all(&list));
                let expected = is_known.then(|| model.members[&guild].clone());
                assert_eq!(shown, expected, "guild {guild} before {before}");
            }
        }
    }
}

fn all(list: &MemberList) -> Members {
    let blocks = (0..list.blocks()).map(|block| list.read(block).unwrap());
    let members = blocks.flatten();
    members.map(|(user, member)| (user, serde_json::from_str(&member).unwrap())).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn each_list_is_shown_as_it_was_before_each_open_dispatch(
        steps in prop::collection::vec(step(), 1..80)
    ) {
        let mut scene = Scene::new();
        for (nth, step) in steps.iter().enumerate() {
            scene.step(step);
            if nth % 8 == 0 || matches!(step, Step::Restart | Step::Rewrite | Step::Move(..)) {
                scene.check();
            }
        }
        scene.check();
    }
}

/// A guild with this many members, whose list is complete and committed.
fn large(members: u64) -> Scene {
    let mut scene = Scene::new();
    let list = (0..members).map(|user| (user, member(user, 0))).collect();
    scene.model.members.insert(5, list);
    scene.request(5, 1_000, &[]);
    scene.settle();
    scene
}

impl Scene {
    fn settle(&mut self) {
        self.sent.clear();
        self.step(&Step::Commit(u8::MAX));
        self.lists.flush();
        while self.lists.tidy(&mut false) {}
    }

    fn file_bytes(&self) -> u64 {
        fs::metadata(self.path()).map_or(0, |file| file.len())
    }
}

#[test]
fn a_change_in_a_large_guild_does_not_rewrite_it() {
    let mut scene = large(20_000);
    scene.lists.rewrite();
    let before = scene.file_bytes();

    scene.step(&Step::Update(0, 7, 1));
    scene.settle();

    assert!(scene.file_bytes() < before + 1_000, "{} bytes were {before}", scene.file_bytes());
    scene.check();
}

#[test]
fn the_file_stays_small_however_often_members_change() {
    let mut scene = large(50);

    for change in 0..20_000_u32 {
        scene.step(&Step::Update(0, change as u8, (change >> 8) as u8));
        if change % 64 == 0 {
            scene.settle();
        }
        assert!(scene.file_bytes() < 250_000);
    }

    scene.check();
}

#[test]
fn damage_anywhere_costs_lists_and_shows_no_wrong_one() {
    let mut scene = large(100);
    let whole = fs::read(scene.path()).unwrap();
    let session = Some(SessionId(scene.session.clone()));

    for at in 0..whole.len() {
        let mut damaged = whole.clone();
        damaged[at] ^= 0x55;
        fs::write(scene.path(), damaged).unwrap();
        let committed = Sequence(scene.committed);
        scene.lists = MemberLists::open(SHARD, scene.path(), session.clone(), committed, false);

        let list = scene.ask(5, NEWEST, None);

        assert!(list.is_none_or(|list| all(&list) == scene.model.members[&5]), "byte {at}");
    }
}

#[test]
fn a_check_finds_a_damaged_file_before_its_lists_are_needed() {
    let mut scene = large(100);
    let check = |scene: &mut Scene| {
        let mut unlimited = u64::MAX;
        scene.lists.begin_check();
        scene.lists.check(&mut unlimited);
        scene.ask(5, NEWEST, None).is_some()
    };
    assert!(check(&mut scene));

    let mut damaged = fs::read(scene.path()).unwrap();
    damaged[100] ^= 1;
    fs::write(scene.path(), damaged).unwrap();

    assert!(!check(&mut scene));
}

#[test]
fn the_members_come_into_their_guild_and_are_counted() {
    let mut scene = large(30);
    let own = r#"{"user":{"id":"1","renamed":true}}"#;
    let guild = format!(r#"{{"id":"5","members":[{own}],"member_count":7,"name":"a"}}"#);

    let whole = scene.ask(5, NEWEST, None).unwrap().put_into(&guild).unwrap();

    let whole: Value = serde_json::from_str(&whole).unwrap();
    assert_eq!((&whole["member_count"], &whole["name"]), (&json!(30), &json!("a")));
    let members = whole["members"].as_array().unwrap();
    assert_eq!((members.len(), &members[1]["user"]["renamed"]), (30, &json!(true)));
}

#[test]
fn a_guild_in_which_too_much_happens_before_discord_answers_is_requested_again() {
    let mut scene = Scene::new();
    scene.ask(5, NEWEST, Some("\"n\""));
    for change in 0..2_000_u32 {
        scene.step(&Step::Update(0, change as u8 % 20, 1));
    }
    let chunk = json!({
        "guild_id": "5", "members": [], "chunk_index": 0, "chunk_count": 1, "nonce": "n",
    });

    scene.dispatch("GUILD_MEMBERS_CHUNK", &chunk, |_| {});

    assert!(scene.ask(5, NEWEST, None).is_none());
}

/// A shard that has moved, and the lists that are on their way to it.
fn moved() -> (Scene, LentLists) {
    let mut scene = large(1_200);
    let old = scene.leave();
    let lent = scene.lent(&old).unwrap();
    (scene, lent)
}

impl Scene {
    fn request_of_bot(&mut self) -> oneshot::Receiver<Option<MemberList>> {
        self.request_before(NEWEST)
    }

    fn request_before(&mut self, before: u64) -> oneshot::Receiver<Option<MemberList>> {
        let (answer, answered) = oneshot::channel();
        let guild = GuildId(5);
        let before = Sequence(before);
        self.lists.work(MemberWork::Request { guild, before, nonce: None, answer }, true);
        answered
    }
}

#[test]
fn a_request_from_before_the_list_was_complete_gets_the_current_members() {
    let mut scene = large(1_200);

    let list = scene.request_before(1).try_recv().unwrap().unwrap();

    assert_eq!(all(&list).len(), 1_200);
}

#[test]
fn a_list_that_may_lack_an_event_is_refused() {
    let (mut scene, mut lent) = moved();

    scene.lists.follow(&GuildCopyWork::Omit(lent.up_to.next()));

    assert!(!scene.add(lent.up_to, lent.read()));
    assert!(scene.ask(5, NEWEST, None).is_none());
}

#[test]
fn a_list_that_ends_before_the_checkpoint_is_refused() {
    let (mut scene, mut lent) = moved();

    scene
        .lists
        .follow(&GuildCopyWork::AwaitStandby { checkpoint: lent.up_to.next(), events_max: 1 });

    assert!(!scene.add(lent.up_to, lent.read()));
}

#[test]
fn a_list_of_an_earlier_session_is_refused() {
    let (mut scene, mut lent) = moved();

    scene.step(&Step::Session);

    assert!(!scene.add(lent.up_to, lent.read()));
}

#[test]
fn a_list_whose_guild_had_an_outage_on_its_way_is_dropped() {
    let (mut scene, mut lent) = moved();

    scene.dispatch("GUILD_DELETE", &json!({ "id": "5", "unavailable": true }), |_| {});
    scene.add(lent.up_to, lent.read());

    assert!(scene.ask(5, NEWEST, None).is_none());
}

#[test]
fn a_list_that_lacks_a_block_is_refused() {
    let (mut scene, mut lent) = moved();
    let records = lent.read();
    let (.., blocks) = crate::guilds::lend::first_record(&records).unwrap();
    let (.., rest) = crate::guilds::lend::first_record(blocks).unwrap();

    assert!(!scene.add(lent.up_to, records[..records.len() - rest.len()].to_vec()));
    assert!(scene.add(lent.up_to, records));
}

#[test]
fn a_request_waits_for_its_list_and_for_the_end_of_the_replay() {
    let (mut scene, mut lent) = moved();
    let mut answer = scene.request_of_bot();

    scene.add(lent.up_to, lent.read());
    assert_eq!(answer.try_recv().unwrap_err(), TryRecvError::Empty);
    scene.lists.work(MemberWork::Replayed, true);

    assert_eq!(all(&answer.try_recv().unwrap().unwrap()), scene.model.members[&5]);
}

#[tokio::test(start_paused = true)]
async fn a_request_goes_to_discord_if_its_list_takes_long() {
    let (mut scene, _) = moved();
    let mut answer = scene.request_of_bot();
    assert_eq!(answer.try_recv().unwrap_err(), TryRecvError::Empty);

    tokio::time::advance(Duration::from_secs(5)).await;
    scene.lists.flush();

    assert!(answer.try_recv().unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn the_guilds_of_a_bot_that_starts_wait_for_the_lists_only_once() {
    let (mut scene, _) = moved();
    let mut waits = || {
        let (answer, mut answered) = oneshot::channel();
        scene.lists.work(MemberWork::AwaitArrival(answer), true);
        answered.try_recv() == Err(TryRecvError::Empty)
    };
    assert!(waits());

    tokio::time::advance(Duration::from_secs(3)).await;

    assert!(!waits());
}
