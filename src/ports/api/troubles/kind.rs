//! The kinds of troubles, and the rules of each: what follows from it, and what to do next.

use std::fmt;

use serde::{
    Deserialize, Serialize,
    de::{IntoDeserializer as _, value},
};

/// The step of `BotCrashes` if the bot's command was not found.
pub(super) const STEP_WITHOUT_COMMAND: &str = "Its command is not found. After an upgrade, as with nvm, the node still has its old PATH, and needs a restart.";

/// The kind of a trouble. In camel case, it is the name in JSON, in the log and in a metric's label.
///
/// The most urgent kinds come first, and each stands before the kinds that follow from it.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(missing_docs, reason = "the sentences of `Diagnosis` say what each kind means")]
pub enum TroubleKind {
    ClockRefused,
    Member,
    NoQuorum,
    Halt,
    BotCrashes,
    NoGateway,
    DiskFull,
    DiskStalled,
    GuildsSuspended,
    NoCommits,
    NoLeader,
    Lease,
    BotStopped,
    ReadyWithheld,
    NoBot,
    CopyEnded,
    BotSilent,
    Lost,
    Silent,
    ShardsFail,
    Shards,
    Consumers,
    // Nothing follows from the other kinds, so their order does not matter.
    Behind,
    BotAwaited,
    BotDisplaced,
    BotShardEnded,
    Bypassed,
    ClientSlow,
    Commands,
    CommandsWithheld,
    CopiedData,
    CopyFailed,
    DeployFailed,
    Disk,
    DiskSlow,
    Draining,
    EventsOmitted,
    SmallBuffer,
    FewNodes,
    FewVoters,
    Flapping,
    Format,
    HistoryUnsaved,
    Leader,
    LinkDown,
    LinkSlow,
    Loading,
    Log,
    NewRelease,
    NewSessions,
    NoApi,
    Note,
    Paused,
    PayloadSkipped,
    RestAlone,
    RestBanned,
    RestBypassed,
    RestInvalid,
    ResumeRefused,
    SameName,
    ShardsDown,
    ShardsUnstarted,
    Starved,
    StaysWithData,
    Store,
    Unconnected,
    WebhookFails,
    /// A kind of a later version. Its trouble is shown, and explains no other.
    #[serde(other)]
    Unknown,
}

/// What a kind of trouble means for the status.
#[derive(Clone, Copy, Debug)]
pub(in crate::api) struct KindRules {
    /// Groups of kinds that follow from it, and are not shown beside it.
    effects: &'static [&'static [TroubleKind]],
    /// What to do, unless the sentence says so. `NODE` stands for the trouble's node.
    pub(super) step: Option<&'static str>,
    /// Whether the bot's last error belongs to it.
    pub(crate) shows_error: bool,
    pub(crate) topic: TopicRule,
}

/// Which troubles share one message to the owner. A note causes none in any case.
#[derive(Clone, Copy, Debug)]
pub(in crate::api) enum TopicRule {
    /// Those of this kind and node.
    Own,
    /// All for which a node is away.
    Absence,
    /// All for which the bot does not run.
    Bot,
    /// All for which shards are not connected.
    Shards,
    /// The owner has caused it, and gets no message.
    Never,
}

impl TroubleKind {
    /// The kinds that follow whenever the bot gets no events.
    const UNSERVED: &[Self] = &[
        Self::BotAwaited,
        Self::ShardsUnstarted,
        Self::Unconnected,
        Self::Behind,
        Self::Loading,
        Self::Commands,
    ];

    /// The kinds that follow whenever shards can't connect.
    const NO_SHARDS: &[Self] =
        &[Self::Shards, Self::ShardsDown, Self::ShardsUnstarted, Self::Flapping];

    pub(in crate::api) const fn rules(self) -> KindRules {
        use TroubleKind::*;
        let plain =
            KindRules { effects: &[], step: None, shows_error: false, topic: TopicRule::Own };
        let of_absence = plain.topic(TopicRule::Absence);
        let of_bot = plain.topic(TopicRule::Bot);
        let of_shards = plain.topic(TopicRule::Shards).step("See `apolo shards`.");
        match self {
            ClockRefused => of_absence.explains(&[&[Member, NoQuorum, Lost, Silent, LinkDown]]),
            Member => plain.explains(&[&[Lease, Leader, ShardsFail, Consumers], Self::NO_SHARDS]),
            NoQuorum => plain
                .explains(&[
                    &[Lease, Leader, Lost, Silent, LinkDown, RestAlone, Format, NoBot, ShardsFail],
                    Self::NO_SHARDS,
                    Self::UNSERVED,
                ])
                .step("If they are gone for good, see `apolo recover --help`."),
            Halt => plain.explains(&[&[ShardsFail], Self::NO_SHARDS, Self::UNSERVED]),
            BotCrashes => of_bot
                .explains(&[&[NoBot, CopyEnded, CopyFailed, DeployFailed], Self::UNSERVED])
                .step("Fix the code, and run `apolo deploy`.")
                .with_error(),
            NoGateway => plain.explains(&[&[NoApi, ShardsFail], Self::NO_SHARDS, Self::UNSERVED]),
            DiskFull => {
                plain.explains(&[&[Disk, Store, DiskStalled, GuildsSuspended, HistoryUnsaved]])
            }
            DiskStalled => {
                plain.explains(&[&[Store]]).step("Check that disk, and what else writes to it.")
            }
            GuildsSuspended => plain.explains(&[&[Loading]]),
            NoCommits => plain.explains(&[&[Leader, RestAlone]]),
            NoLeader => {
                plain.explains(&[&[Lease, Leader, RestAlone]]).step("Look for a slow disk or link.")
            }
            Lease => plain.explains(&[&[Leader, ShardsDown]]),
            BotStopped => plain.explains(&[Self::UNSERVED]).topic(TopicRule::Never),
            ReadyWithheld => of_bot.explains(&[&[NoBot, CopyEnded], Self::UNSERVED]),
            NoBot => of_bot.explains(&[&[CopyEnded], Self::UNSERVED]).with_error(),
            CopyEnded => of_bot.explains(&[Self::UNSERVED]).with_error(),
            BotSilent => plain
                .explains(&[&[Behind, Commands]])
                .step("See `apolo logs`. To replace the process now, run `apolo deploy`."),
            Lost => of_absence.explains(&[&[LinkDown]]).step(
                "Start it, or repair its network. If it is gone for good, run `apolo remove NODE`.",
            ),
            Silent => of_absence.explains(&[&[LinkDown]]).step("Start it, or repair its network."),
            ShardsFail => of_shards
                .explains(&[Self::NO_SHARDS, Self::UNSERVED])
                .step("See discordstatus.com, and `apolo shards`."),
            Shards => of_shards.explains(&[&[ShardsDown]]),
            Consumers => plain.explains(&[&[ShardsUnstarted]]),
            ShardsDown | ShardsUnstarted => of_shards,
            CommandsWithheld => plain.step("Catch its answers' errors, and run `apolo deploy`."),
            RestBypassed => plain.step("Remove its REST proxy, or `--hold-commands`."),
            BotShardEnded => of_bot.with_error(),
            BotAwaited | CopyFailed | Loading | Unconnected => of_bot,
            Behind | BotDisplaced | Bypassed | ClientSlow | Commands | CopiedData
            | DeployFailed | Disk | DiskSlow | Draining | EventsOmitted | FewNodes | FewVoters
            | Flapping | Format | HistoryUnsaved | Leader | LinkDown | LinkSlow | Log
            | NewRelease | NewSessions | NoApi | Note | Paused | PayloadSkipped | RestAlone
            | RestBanned | RestInvalid | ResumeRefused | SameName | SmallBuffer | Starved
            | StaysWithData | Store | WebhookFails | Unknown => plain,
        }
    }

    /// The kind with this name, or `Unknown`.
    #[must_use]
    pub fn named(name: &str) -> Self {
        let parsed: Result<_, value::Error> = Self::deserialize(name.into_deserializer());
        parsed.unwrap_or(Self::Unknown)
    }

    /// Whether a trouble of the other kind follows from one of this kind.
    pub(super) fn explains(self, other: Self) -> bool {
        self.rules().effects.iter().any(|group| group.contains(&other))
    }

    /// Sorts the most urgent kind first. Kinds that explain nothing come last, in no order.
    pub(in crate::api) const fn urgency(self) -> Self {
        if self.rules().effects.is_empty() { Self::Unknown } else { self }
    }
}

impl fmt::Display for TroubleKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl KindRules {
    const fn explains(self, effects: &'static [&'static [TroubleKind]]) -> Self {
        Self { effects, ..self }
    }

    const fn step(self, step: &'static str) -> Self {
        Self { step: Some(step), ..self }
    }

    const fn topic(self, topic: TopicRule) -> Self {
        Self { topic, ..self }
    }

    const fn with_error(self) -> Self {
        Self { shows_error: true, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all() -> impl Iterator<Item = TroubleKind> {
        (0..TroubleKind::Unknown as u32).map(|nth| {
            TroubleKind::deserialize(value::U32Deserializer::<value::Error>::new(nth)).unwrap()
        })
    }

    #[test]
    fn no_kinds_hide_each_other() {
        for cause in all() {
            assert!(all().all(|effect| !cause.explains(effect) || cause < effect), "{cause}");
        }
    }

    #[test]
    fn the_released_names_stay_and_a_later_one_is_unknown() {
        let released = "noQuorum noLeader noCommits noBot commands lost silent diskFull diskStalled diskSlow \
             paused starved botCrashes botSilent botDisplaced clientSlow botStopped copyFailed newRelease copiedData \
             fewNodes fewVoters resumeRefused eventsOmitted payloadSkipped newSessions log noGateway noApi linkDown \
             linkSlow note flapping guildsSuspended format unconnected bypassed behind loading botShardEnded \
             copyEnded deployFailed restBanned restInvalid restAlone member lease leader store draining halt shards \
             disk consumers botAwaited shardsDown shardsUnstarted";

        for name in released.split(' ') {
            assert_eq!(TroubleKind::named(name).to_string(), name);
        }
        assert_eq!(TroubleKind::named("meteor"), TroubleKind::Unknown);
    }
}
