//! Counts a shard's guilds and members from the events that mention them.

use std::collections::BTreeMap;

use serde::Deserialize;
use twilight_model::gateway::event::EventType;

use crate::bot::guild_of;
use apolo_base::model::{GuildId, Sequence, SessionNumber};
use apolo_consensus::state::{GuildCounts, GuildSize};
use apolo_discord::gateway::EventName;
use apolo_discord::guilds::RecentJoins;

/// A shard's guilds, and how many members each has.
///
/// READY and GUILD_CREATE fill it. A RESUME brings neither, so the shard's next owner starts from the counts that the
/// cluster has committed.
///
/// Discord only reports joining and leaving members with the intent `GUILD_MEMBERS`. Without it, a guild's count
/// remains the one of its GUILD_CREATE.
#[derive(Debug, Default)]
pub(crate) struct LiveGuildCounts {
    /// Members of each guild. `None` if the guild has been unavailable since it was first mentioned.
    guilds: BTreeMap<GuildId, Option<u32>>,
    members: u64,
    /// The last counted event, so that events that Discord repeats are not counted twice.
    counted: Sequence,
    joins: RecentJoins,
}

/// How many guilds a shard has, and how many members these have.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ShardGuildTotals {
    /// Number of guilds.
    pub guilds: u32,
    /// Members of all guilds together.
    pub members: u64,
}

/// How an event changed the counts.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum GuildCountChange {
    /// This is the complete list of guilds.
    All(Vec<GuildSize>),
    /// The bot is in this guild, which has this many members.
    Here(GuildSize),
    /// The bot has left this guild.
    Gone(GuildId),
}

impl LiveGuildCounts {
    /// Continues from the committed counts. If the session with the number `resumed` goes on, Discord may repeat events
    /// that are already counted, and these are skipped. Any other session sends all guilds again.
    pub(crate) fn inherit(
        committed_counts: Option<&GuildCounts>,
        resumed: Option<SessionNumber>,
    ) -> Self {
        let counted = committed_counts
            .map(GuildCounts::counted)
            .filter(|counts| Some(counts.session) == resumed);
        let counted = counted.unwrap_or_default().sequence;
        let sizes = committed_counts.map(GuildCounts::guilds).unwrap_or_default();
        let guilds: BTreeMap<_, _> = sizes.iter().map(|size| (size.guild, size.members)).collect();
        Self { members: sum(guilds.values()), guilds, counted, joins: RecentJoins::default() }
    }

    /// Starts a new session, whose sequences begin with 1. The known counts stay until READY and the GUILD_CREATEs
    /// replace them.
    pub(crate) fn begin_session(&mut self) {
        self.counted = Sequence::default();
    }

    /// The current totals. They may include events that have not been handled yet.
    pub(crate) fn totals(&self) -> ShardGuildTotals {
        let guilds = u32::try_from(self.guilds.len()).unwrap_or(u32::MAX);
        ShardGuildTotals { guilds, members: self.members }
    }

    /// Whether events with this name can change the counts. Others need not be parsed.
    pub(crate) const fn counts(name: &EventName) -> bool {
        matches!(
            name.kind(),
            Some(
                EventType::Ready
                    | EventType::GuildCreate
                    | EventType::GuildDelete
                    | EventType::MemberAdd
                    | EventType::MemberRemove
            )
        )
    }

    /// Counts an event for which [`LiveGuildCounts::counts`] is true. Returns what has changed.
    pub(crate) fn observe(
        &mut self,
        name: &str,
        json: &str,
        sequence: Sequence,
    ) -> Option<GuildCountChange> {
        if sequence <= self.counted {
            return None;
        }
        self.counted = sequence;
        match name {
            "READY" => self.ready(&parse::<ReadyPayload>(json)?),
            "GUILD_CREATE" => {
                let guild: GuildPayload = parse(json)?;
                if guild.unavailable.is_none() {
                    self.joins.bot_joined(json);
                }
                self.set(guild.id(), guild.member_count)
            }
            "GUILD_DELETE" => {
                let guild: GuildPayload = parse(json)?;
                // The guild is unavailable because of an outage. The bot has not left it.
                if guild.unavailable == Some(true) {
                    return None;
                }
                self.leave(guild.id())
            }
            "GUILD_MEMBER_ADD" if self.joins.is_repeated(json) => None,
            "GUILD_MEMBER_ADD" => self.member(guild_of(name, json)?, 1),
            "GUILD_MEMBER_REMOVE" => {
                self.joins.left(json);
                self.member(guild_of(name, json)?, -1)
            }
            _ => None,
        }
    }

    /// Replaces the list of guilds by that of a new session. READY does not say how many members they have, so the
    /// previous numbers are kept.
    fn ready(&mut self, ready: &ReadyPayload) -> Option<GuildCountChange> {
        let before = std::mem::take(&mut self.guilds);
        let known = |id| before.get(&id).copied().flatten();
        self.guilds = ready.guilds.iter().map(|guild| (guild.id(), known(guild.id()))).collect();
        self.members = sum(self.guilds.values());
        let all = self.guilds.iter().map(|(guild, members)| size(*guild, *members));
        Some(GuildCountChange::All(all.collect()))
    }

    /// Adds or updates a guild. An unavailable guild comes without a member count, so the previous one is kept.
    fn set(&mut self, guild: GuildId, members: Option<u32>) -> Option<GuildCountChange> {
        let before = self.guilds.get(&guild).copied();
        let members = members.or_else(|| before.flatten());
        if before == Some(members) {
            return None;
        }
        self.guilds.insert(guild, members);
        self.members += count(members);
        self.members -= count(before.flatten());
        Some(GuildCountChange::Here(size(guild, members)))
    }

    fn leave(&mut self, guild: GuildId) -> Option<GuildCountChange> {
        let members = self.guilds.remove(&guild)?;
        self.members -= count(members);
        Some(GuildCountChange::Gone(guild))
    }

    fn member(&mut self, guild: GuildId, change: i32) -> Option<GuildCountChange> {
        let members = (*self.guilds.get(&guild)?)?;
        self.set(guild, Some(members.saturating_add_signed(change)))
    }
}

const fn size(guild: GuildId, members: Option<u32>) -> GuildSize {
    GuildSize { guild, members }
}

fn count(members: Option<u32>) -> u64 {
    members.map_or(0, u64::from)
}

fn sum<'a>(members: impl Iterator<Item = &'a Option<u32>>) -> u64 {
    members.copied().map(count).sum()
}

fn parse<'a, T: Deserialize<'a>>(json: &'a str) -> Option<T> {
    serde_json::from_str::<CountedPayload<T>>(json).ok().map(|payload| payload.d)
}

#[derive(Deserialize)]
struct CountedPayload<T> {
    d: T,
}

#[derive(Deserialize)]
struct ReadyPayload {
    guilds: Vec<GuildPayload>,
}

#[derive(Deserialize)]
struct GuildPayload {
    id: Snowflake,
    unavailable: Option<bool>,
    member_count: Option<u32>,
}

impl GuildPayload {
    const fn id(&self) -> GuildId {
        GuildId(self.id.0)
    }
}

/// Discord sends snowflakes as strings.
#[derive(Clone, Copy)]
struct Snowflake(u64);

impl<'de> Deserialize<'de> for Snowflake {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = std::borrow::Cow::<'de, str>::deserialize(deserializer)?;
        text.parse().map(Self).map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use apolo_base::model::{
        ApplicationId, BootEpoch, Checkpoint, ClusterId, Epoch, LogIndex, NodeId, Session,
        SessionId, ShardId, ShardTotal,
    };
    use apolo_consensus::state::{
        ClusterConfig, Command, GuildCountReport, Outcome, ShardMove, State,
    };

    fn count_guild(
        live_counts: &mut LiveGuildCounts,
        name: &str,
        data: &Value,
    ) -> Option<GuildCountChange> {
        assert!(LiveGuildCounts::counts(&EventName::new(name)));
        let sequence = live_counts.counted.next();
        let json = json!({"op": 0, "s": sequence, "t": name, "d": data}).to_string();
        live_counts.observe(name, &json, sequence)
    }

    fn observe(live_counts: &mut LiveGuildCounts, name: &str, data: Value) -> (u32, u64) {
        count_guild(live_counts, name, &data);
        let ShardGuildTotals { guilds, members } = live_counts.totals();
        (guilds, members)
    }

    fn create(id: &str, members: u64) -> Value {
        json!({"id": id, "unavailable": false, "member_count": members, "channels": [{"id": "7"}]})
    }

    #[test]
    fn a_new_session_counts_its_guilds_as_they_come() {
        let mut live_counts = LiveGuildCounts::default();
        observe(&mut live_counts, "GUILD_CREATE", create("9", 900));
        live_counts.begin_session();
        let guilds = json!({"guilds": [
            {"id": "1", "unavailable": true}, {"id": "2", "unavailable": true}
        ]});

        assert_eq!(observe(&mut live_counts, "READY", guilds), (2, 0));
        assert_eq!(observe(&mut live_counts, "GUILD_CREATE", create("1", 50)), (2, 50));
        assert_eq!(observe(&mut live_counts, "GUILD_CREATE", create("2", 5)), (2, 55));
        assert_eq!(observe(&mut live_counts, "GUILD_CREATE", create("3", 1)), (3, 56));
    }

    #[test]
    fn a_guild_keeps_its_member_count_until_the_new_session_sends_the_guild() {
        let mut live_counts = LiveGuildCounts::default();
        observe(&mut live_counts, "GUILD_CREATE", create("1", 50));
        observe(&mut live_counts, "GUILD_CREATE", create("2", 5));
        live_counts.begin_session();

        let ready = json!({"guilds": [{"id": "1", "unavailable": true}]});
        let counted = count_guild(&mut live_counts, "READY", &ready);

        assert_eq!(counted, Some(GuildCountChange::All(vec![size(GuildId(1), Some(50))])));
        assert_eq!(observe(&mut live_counts, "GUILD_CREATE", create("1", 40)), (1, 40));
    }

    #[test]
    fn an_outage_is_no_leave() {
        let mut live_counts = LiveGuildCounts::default();
        observe(&mut live_counts, "GUILD_CREATE", create("1", 50));
        let outage = json!({"id": "1", "unavailable": true});

        assert_eq!(observe(&mut live_counts, "GUILD_DELETE", outage.clone()), (1, 50));
        assert_eq!(observe(&mut live_counts, "GUILD_CREATE", outage), (1, 50));
        assert_eq!(observe(&mut live_counts, "GUILD_CREATE", create("1", 52)), (1, 52));
        assert_eq!(observe(&mut live_counts, "GUILD_DELETE", json!({"id": "1"})), (0, 0));
    }

    #[test]
    fn members_come_and_go() {
        let mut live_counts = LiveGuildCounts::default();
        observe(&mut live_counts, "GUILD_CREATE", create("1", 50));

        assert_eq!(
            observe(&mut live_counts, "GUILD_MEMBER_ADD", json!({"guild_id": "1"})),
            (1, 51)
        );
        assert_eq!(
            observe(&mut live_counts, "GUILD_MEMBER_REMOVE", json!({"guild_id": "1"})),
            (1, 50)
        );
        assert_eq!(
            observe(&mut live_counts, "GUILD_MEMBER_ADD", json!({"guild_id": "2"})),
            (1, 50)
        );
    }

    #[test]
    fn a_join_that_is_reported_again_is_counted_once() {
        let mut live_counts = LiveGuildCounts::default();
        let joined = json!({"id": "1", "member_count": 50, "joined_at": "noon"});
        observe(&mut live_counts, "GUILD_CREATE", joined);
        let own = json!({"guild_id": "1", "user": {"id": "2", "bot": true}, "joined_at": "noon"});
        let other = json!({"guild_id": "1", "user": {"id": "3"}, "joined_at": "noon"});

        assert_eq!(observe(&mut live_counts, "GUILD_MEMBER_ADD", own), (1, 50));
        assert_eq!(observe(&mut live_counts, "GUILD_MEMBER_ADD", other.clone()), (1, 51));
        assert_eq!(observe(&mut live_counts, "GUILD_MEMBER_ADD", other.clone()), (1, 51));
        assert_eq!(observe(&mut live_counts, "GUILD_MEMBER_REMOVE", other.clone()), (1, 50));
        assert_eq!(observe(&mut live_counts, "GUILD_MEMBER_ADD", other), (1, 51));
    }

    #[test]
    fn only_changed_guild_counts_are_reported() {
        let mut live_counts = LiveGuildCounts::default();
        let told = count_guild(&mut live_counts, "GUILD_CREATE", &create("1", 50));

        assert_eq!(told, Some(GuildCountChange::Here(size(GuildId(1), Some(50)))));
        assert_eq!(count_guild(&mut live_counts, "GUILD_CREATE", &create("1", 50)), None);
        assert_eq!(count_guild(&mut live_counts, "GUILD_DELETE", &json!({"id": "2"})), None);
        let gone = count_guild(&mut live_counts, "GUILD_DELETE", &json!({"id": "1"}));
        assert_eq!(gone, Some(GuildCountChange::Gone(GuildId(1))));
    }

    /// A state in which guild 1 has 50 members, as of sequence 7 of session 2.
    fn counted() -> State {
        let shard = ShardId(0);
        let node = NodeId(1);
        let boot = BootEpoch(1);
        let cluster_config =
            ClusterConfig { application: ApplicationId(1), total: ShardTotal::ONE, intents: 0 };
        let epoch = Epoch { generation: 1, index: LogIndex(4) };
        let number = SessionNumber(2);
        let id = SessionId("s".into());
        let session = Session { number, id, resume_url: String::new() };
        let at = Checkpoint { session: number, sequence: Sequence(7) };
        let here = vec![size(GuildId(1), Some(50))];
        let report =
            GuildCountReport { shard, epoch, counted: at, whole: true, here, gone: Vec::new() };
        let mut state = State::default();
        let commands = [
            Command::Form { cluster: ClusterId(uuid::Uuid::from_u128(1)) },
            Command::StartNode { node, name: String::new(), boot },
            Command::FixClusterConfig(cluster_config),
            Command::Assign(vec![ShardMove { shard, from: None, to: node }]),
            Command::StartSession { shard, epoch, session },
            Command::CountGuilds(vec![report]),
        ];
        for (index, command) in (1..).zip(commands) {
            assert_eq!(state.apply(LogIndex(index), command), Outcome::Applied);
        }
        state
    }

    #[test]
    fn the_next_owner_does_not_count_replayed_events_again() {
        let state = counted();
        let committed_counts = state.guild_counts().get(&ShardId(0));
        let join = json!({"d": {"guild_id": "1"}}).to_string();

        let mut live_counts = LiveGuildCounts::inherit(committed_counts, Some(SessionNumber(2)));
        assert_eq!(live_counts.totals(), ShardGuildTotals { guilds: 1, members: 50 });
        assert_eq!(live_counts.observe("GUILD_MEMBER_ADD", &join, Sequence(7)), None);
        assert!(live_counts.observe("GUILD_MEMBER_ADD", &join, Sequence(8)).is_some());
        assert_eq!(live_counts.totals().members, 51);

        for another in [None, Some(SessionNumber(3))] {
            let mut live_counts = LiveGuildCounts::inherit(committed_counts, another);
            assert!(live_counts.observe("GUILD_MEMBER_ADD", &join, Sequence(1)).is_some());
        }
    }

    #[test]
    fn a_replayed_event_is_not_counted_twice() {
        let mut live_counts = LiveGuildCounts::default();
        observe(&mut live_counts, "GUILD_CREATE", create("1", 50));
        observe(&mut live_counts, "GUILD_MEMBER_ADD", json!({"guild_id": "1"}));

        let join = json!({"d": {"guild_id": "1"}}).to_string();
        assert_eq!(live_counts.observe("GUILD_MEMBER_ADD", &join, Sequence(2)), None);

        assert_eq!(live_counts.totals().members, 51);
    }
}
