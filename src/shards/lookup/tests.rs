//! Tests with one node, whose state, guild copy and Discord the test controls.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use futures_util::{FutureExt as _, future::join_all};
use serde_json::{Value, json};
use tempfile::TempDir;
use twilight_model::{gateway::Intents, guild::Permissions as P};

use super::*;
use apolo_base::model::{
    ApplicationId, BootEpoch, Checkpoint, ClusterId, Epoch, LogIndex, NodeId, Sequence, Session,
    SessionId, SessionNumber, ShardTotal, UnixMillis,
};
use apolo_consensus::state::{
    ClusterConfig, Command, GuildCountReport, GuildSize, Outcome, ShardMove,
};
use apolo_discord::guilds::{GuildCopy, Guilds};

const GUILD: GuildId = GuildId(5);

/// For a query that can't succeed.
const BRIEFLY: Duration = Duration::from_millis(100);

struct OneShard {
    epoch: Epoch,
    has_lease: AtomicBool,
    is_connected: AtomicBool,
    /// How often Discord was asked.
    requests: AtomicUsize,
}

impl Residents for OneShard {
    fn runs(&self, _: ShardId) -> Option<Epoch> {
        self.has_quorum().then_some(self.epoch)
    }

    fn has_quorum(&self) -> bool {
        self.has_lease.load(SeqCst)
    }
}

/// The bot is user 1. Its READY has named [`GUILD`], which has not arrived.
struct World {
    lookup: GuildLookup,
    copy: GuildCopy,
    node: Arc<OneShard>,
    _kept: (Arc<DiscordReader>, TempDir),
}

fn counted_state(node: NodeId, intents: Intents) -> (State, Epoch) {
    let mut state = State::default();
    let shard = ShardId(0);
    let number = SessionNumber(1);
    let apply = |state: &mut State, command| {
        assert_eq!(state.apply(LogIndex(state.applied().0 + 1), command), Outcome::Applied);
    };
    let config = ClusterConfig {
        application: ApplicationId(1),
        total: ShardTotal::ONE,
        intents: intents.bits(),
    };
    apply(&mut state, Command::Form { cluster: ClusterId(uuid::Uuid::from_u128(1)) });
    apply(&mut state, Command::StartNode { node, name: "a".to_owned(), boot: BootEpoch(1) });
    apply(&mut state, Command::FixClusterConfig(config));
    apply(&mut state, Command::Assign(vec![ShardMove { shard, from: None, to: node }]));
    assert_eq!((list::among(&state, &[GUILD]), list::page(&state, None, 1)), (None, None));
    let epoch = state.shards()[&shard].epoch().unwrap();
    let session = Session { number, id: SessionId("a".to_owned()), resume_url: "wss://a".into() };
    apply(&mut state, Command::StartSession { shard, epoch, session });
    let counted = Checkpoint { session: number, sequence: Sequence(1) };
    let here = vec![GuildSize { guild: GUILD, members: Some(3) }];
    let report = GuildCountReport { shard, epoch, counted, whole: true, here, gone: vec![] };
    apply(&mut state, Command::CountGuilds(vec![report]));
    (state, epoch)
}

impl World {
    /// Discord answers each request with this status and a member.
    fn new(intents: Intents, status: StatusCode) -> Self {
        let me = NodeId(1);
        let directory = TempDir::new().unwrap();
        let (state, epoch) = counted_state(me, intents);
        std::fs::create_dir(Guilds::folder_in(directory.path())).unwrap();
        let copy = Guilds::open(directory.path()).shard(ShardId(0), None, Sequence(0));
        let has_lease = true.into();
        let is_connected = true.into();
        let requests = AtomicUsize::new(0);
        let node = Arc::new(OneShard { epoch, has_lease, is_connected, requests });
        let asked = Arc::clone(&node);
        let shard = Arc::clone(&node);
        let reader = copy.reader();
        let discord: Arc<DiscordReader> = Arc::new(Box::new(move |_| {
            asked.requests.fetch_add(1, SeqCst);
            let member = Bytes::from(r#"{"nick":"discord","user":{"id":"9"},"roles":[]}"#);
            sleep(RETRY).map(move |()| Ok((status, member))).boxed()
        }));
        let options = ipc::Options {
            me,
            boot: BootEpoch(1),
            handlers: ipc::Handlers::default(),
            residents: node.clone(),
            states: watch::channel(Arc::new(state)).1,
            transport: None,
        };
        let copies = move |_| Some((reader.clone(), shard.is_connected.load(SeqCst)));
        let lookup =
            GuildLookup::new(options, copies, Arc::downgrade(&discord), DiscordClock::default());
        let mut world = Self { lookup, copy, node, _kept: (discord, directory) };
        world.copy.begin_session(&SessionId("a".to_owned()));
        world.take("READY", 1, &json!({ "user": { "id": "1" }, "guilds": [{ "id": "5" }] }));
        world
    }

    fn take(&mut self, name: &str, sequence: u64, data: &Value) {
        self.copy.take(name, Sequence(sequence), &Arc::new(json!({ "d": data }).to_string()));
    }
}

#[track_caller]
fn assert_unavailable<T: fmt::Debug>(answer: &Result<T, LookupError>) {
    assert!(matches!(answer, Err(LookupError::Unavailable(_))), "{answer:?}");
}

#[tokio::test]
async fn a_guild_that_has_not_arrived_is_waited_for_and_one_in_an_outage_is_unavailable() {
    let mut world = World::new(Intents::GUILDS, StatusCode::OK);
    let lookup = world.lookup.clone();
    assert_eq!(lookup.guild_json(GuildId(6)).await, Err(LookupError::UnknownGuild));
    assert_eq!(lookup.guild_json(GuildId(0)).await, Err(LookupError::UnknownGuild));

    let (waited, ()) = tokio::join!(lookup.guild_json(GUILD), async {
        assert_unavailable(&lookup.stored_guild(GUILD, BRIEFLY).await);
        world.take("GUILD_CREATE", 2, &json!({ "id": "5" }));
    });
    world.take("GUILD_DELETE", 3, &json!({ "id": "5", "unavailable": true }));

    assert!(waited.is_ok());
    assert_unavailable(&lookup.guild_json(GUILD).await);
    assert_unavailable(&lookup.member_json(GUILD, 1).await);
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_lease_does_not_say_that_the_bot_is_not_in_a_guild() {
    let world = World::new(Intents::GUILDS, StatusCode::OK);
    assert_eq!(world.lookup.guilds(None, 9).await.map(|page| page.total_members), Ok(3));

    world.node.has_lease.store(false, SeqCst);

    assert_unavailable(&world.lookup.guild_json(GuildId(6)).await);
    assert_unavailable(&world.lookup.guilds_among(&[GuildId(6)]).await);
}

#[tokio::test]
async fn a_guild_may_be_larger_than_a_message() {
    let mut world = World::new(Intents::GUILDS, StatusCode::OK);
    let guild = json!({ "id": "5", "name": "x".repeat(2 * ipc::DATA_MAX), "unavailable": false });

    world.take("GUILD_CREATE", 2, &guild);

    assert!(
        world.lookup.guild_json(GUILD).await.unwrap() == serde_json::to_string(&guild).unwrap()
    );
}

#[tokio::test]
async fn a_member_comes_from_the_copy_only_if_discord_reports_its_changes() {
    let members = ["1", "2"].map(|id| json!({ "user": { "id": id }, "nick": "copy" }));
    let guild = json!({ "id": "5", "members": members, "voice_states": [{ "user_id": "2" }] });
    for (intents, status, sources) in [
        (Intents::GUILDS, StatusCode::OK, ["copy", "discord", "discord"]),
        (Intents::GUILD_MEMBERS, StatusCode::OK, ["copy", "copy", "discord"]),
        (Intents::GUILD_MEMBERS, StatusCode::NOT_FOUND, ["copy", "copy", "Unavailable"]),
    ] {
        let mut world = World::new(intents, status);
        world.take("GUILD_CREATE", 2, &guild);

        for (user, source) in (1..).zip(sources) {
            let member = format!("{:?}", world.lookup.member_json(GUILD, user).await);
            assert!(member.contains(source), "{intents:?}, user {user}: {member}");
        }
    }
}

/// A guild of user 2, with the channels 10 to 59.
fn with_channels(intents: Intents) -> World {
    let mut world = World::new(intents, StatusCode::OK);
    let channels = Vec::from_iter((10..60).map(|id| json!({ "id": id.to_string() })));
    let roles = [json!({ "id": "5", "permissions": P::VIEW_CHANNEL })];
    let guild = json!({ "id": "5", "owner_id": "2", "roles": roles, "channels": channels });
    world.take("GUILD_CREATE", 2, &guild);
    world
}

#[tokio::test]
async fn permissions_in_50_channels_cost_one_request() {
    let world = with_channels(Intents::GUILDS);
    let World { lookup, node, .. } = &world;

    let all = join_all((10..60).map(|channel| lookup.permissions(GUILD, 9, Some(channel)))).await;

    assert_eq!(all, vec![Ok(P::VIEW_CHANNEL); 50]);
    assert_eq!(node.requests.load(SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn discords_answer_is_used_briefly_and_few_members_are_waited_for() {
    let world = with_channels(Intents::GUILDS);
    let ask = |user: usize| world.lookup.0.fetches.member(GUILD, user as u64);
    let requests = || world.node.requests.load(SeqCst);

    let flood = join_all((0..fetch::WAITING_MAX + 5).map(ask)).await;

    assert_eq!(flood.iter().filter(|result| result.is_err()).count(), 5);
    assert!(ask(0).await.is_ok() && requests() == fetch::WAITING_MAX);
    sleep(fetch::KEPT_FOR).await;
    assert!(ask(0).await.is_ok() && requests() == fetch::WAITING_MAX + 1);
}

#[tokio::test]
async fn discord_is_not_asked_about_the_owner_an_unknown_channel_or_a_complete_list() {
    let mut world = with_channels(Intents::GUILD_MEMBERS);
    let lookup = world.lookup.clone();
    assert!(lookup.permissions(GUILD, 2, Some(10)).await.unwrap().contains(P::ADMINISTRATOR));
    assert_eq!(lookup.permissions(GUILD, 9, Some(7)).await, Err(LookupError::UnknownChannel));

    assert!(world.copy.reader().members_or_expect(GUILD, r#""n""#).await.is_none());
    let members = [json!({ "user": { "id": "3" }, "roles": [] })];
    let chunk = json!({ "guild_id": "5", "nonce": "n", "chunk_index": 0, "chunk_count": 1, "members": members });
    world.take("GUILD_MEMBERS_CHUNK", 3, &chunk);

    assert_eq!(lookup.permissions(GUILD, 3, None).await, Ok(P::VIEW_CHANNEL));
    assert_eq!(lookup.member_json(GUILD, 9).await, Err(LookupError::UnknownMember));
    assert_eq!(world.node.requests.load(SeqCst), 0);
}

#[tokio::test]
async fn a_shard_without_a_connection_answers_only_the_operator() {
    let world = with_channels(Intents::GUILDS);
    let lookup = &world.lookup;

    world.node.is_connected.store(false, SeqCst);

    assert!(lookup.stored_guild(GUILD, ANSWER_WITHIN).await.is_ok());
    tokio::time::pause();
    assert_unavailable(&lookup.permissions(GUILD, 2, None).await);
    assert_unavailable(&lookup.member_json(GUILD, 9).await);
    assert_unavailable(&lookup.guild_json(GuildId(6)).await);
    tokio::time::resume();
    let (waited, ()) = tokio::join!(biased; lookup.guild_json(GUILD), async {
        world.node.is_connected.store(true, SeqCst);
    });
    assert!(waited.is_ok());
}

const fn bit(number: u32) -> P {
    P::from_bits_retain(1 << number)
}

/// The permissions of a member with the roles 6 and 7, in a guild of user 1 with this channel.
fn in_channel(user: &str, everyone: P, kind: u8, overwrites: &[(&str, u8, P, P)]) -> P {
    let overwrites = overwrites.iter().map(
        |(id, kind, allow, deny)| json!({ "id": id, "type": kind, "allow": allow, "deny": deny }),
    );
    let guild = json!({
        "id": "5", "owner_id": "1", "roles": [{ "id": "5", "permissions": everyone }],
        "channels": [{ "id": "10", "type": kind, "permission_overwrites": Vec::from_iter(overwrites) }],
    });
    let member = json!({ "user": { "id": user }, "roles": ["6", "7"] });
    let guild = typed(&guild.to_string()).unwrap();
    let member = typed(&member.to_string()).unwrap();
    permissions::of(&guild, &member, Some(10), UnixMillis(0)).unwrap()
}

#[test]
fn unknown_bits_pass_through_roles_and_overwrites_in_discords_order() {
    let everyone = P::VIEW_CHANNEL | bit(48) | bit(55) | bit(56);
    let none = P::empty();
    let overwrites = [
        ("2", 1, bit(63) | P::BAN_MEMBERS, bit(59)),
        ("6", 0, bit(56) | bit(58) | bit(59), none),
        ("7", 0, none, bit(57) | bit(58) | bit(63)),
        ("5", 0, bit(57), bit(55) | bit(56)),
        ("8", 0, bit(60), bit(48)),
    ];

    let [member, owner] = ["2", "1"].map(|user| in_channel(user, everyone, 0, &overwrites));

    assert_eq!(member, P::VIEW_CHANNEL | [48, 56, 58, 63].map(bit).into_iter().collect::<P>());
    assert_eq!(
        owner,
        P::all() | [48, 55, 56, 57, 58, 59, 60, 63].map(bit).into_iter().collect::<P>()
    );
}

#[test]
fn a_member_who_may_not_connect_can_neither_manage_nor_speak_in_a_voice_channel() {
    let chat = P::VIEW_CHANNEL | P::SEND_MESSAGES;
    let all = chat | P::CONNECT | P::MANAGE_CHANNELS | P::SPEAK | bit(48);
    let denied = [("6", 0, P::empty(), P::CONNECT)];

    assert_eq!(
        [2, 13, 0].map(|kind| in_channel("2", all, kind, &denied)),
        [chat, chat, all - P::CONNECT]
    );
    assert_eq!(in_channel("2", all, 2, &[]), all);
}

#[test]
fn hidden_channels_threads_and_timeouts_follow_discords_implicit_rules() {
    let writing = P::SEND_MESSAGES | P::ATTACH_FILES;
    let all = P::VIEW_CHANNEL | P::SEND_MESSAGES_IN_THREADS | P::BAN_MEMBERS | writing;
    let denies = |id: &str, role: &str, deny: P| json!({ "id": id, "permission_overwrites": [{ "id": role, "type": 0, "allow": "0", "deny": deny }] });
    let guild = json!({
        "id": "5", "owner_id": "1",
        "roles": [{ "id": "5", "permissions": all }, { "id": "6", "permissions": "0" }],
        "channels": [
            { "id": "10", "type": 2 },
            denies("11", "5", P::VIEW_CHANNEL),
            denies("12", "6", P::SEND_MESSAGES),
            denies("13", "5", P::SEND_MESSAGES_IN_THREADS),
        ],
        "threads": [{ "id": "22", "parent_id": "12" }, { "id": "23", "parent_id": "13" }],
    });
    let guild = typed(&guild.to_string()).unwrap();
    let of = |user: &str, channel, now| {
        let until = "1970-01-01T00:00:05.000000+00:00";
        let member = json!({ "user": { "id": user }, "roles": ["6"], "communication_disabled_until": until });
        permissions::of(&guild, &typed(&member.to_string()).unwrap(), channel, UnixMillis(now))
            .unwrap()
    };

    assert_eq!(
        [10, 11, 12, 22, 23].map(|channel| of("2", Some(channel), 5_000)),
        [all, P::empty(), all - writing, all, P::VIEW_CHANNEL | P::BAN_MEMBERS]
    );
    assert_eq!(
        [of("2", None, 4_999), of("1", Some(11), 4_999)],
        [P::VIEW_CHANNEL, P::all() | bit(48)]
    );
}
