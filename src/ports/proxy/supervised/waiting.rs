//! Keeps commands that have waited for a process from crashing one process after the other.
//!
//! A process may answer an old command too late, and Discord's error ends a bot that does not catch it. More commands
//! wait during the restart, so the next process would crash too. After one such crash, processes get only held commands.
//! After a second crash in a row, they get no waiting command at all. `WaitingCrashes` decides, and is pure.
//!
//! Under `--repeats on`, a fatal event crashes two more processes, which get waiting commands too. These crashes do not count.
//!
//! Each bot shard has its own count, so that its crashes take nothing from the others. But a start of the whole bot may
//! have all bot shards in one process, so these share a count. The **scope** of a count is its bot shard, or `None`.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{BotStart, Counted, LiveCount, SupervisedConnections};
use apolo_base::model::{BotShard, Unpoisoned as _};
use apolo_consensus::state::claims::BotProcess;

/// A crash this soon after a waiting command may come from it. Libraries repeat a failed request for some seconds.
const CRASHES_WITHIN: Duration = Duration::from_secs(10);

/// How long all waiting commands are withheld after a second crash. Each new attempt may cost two crashes, so this is
/// long.
const ALL_WITHHELD_FOR: Duration = Duration::from_hours(1);

/// How many crashes in a row repeated events can explain. A fatal event is skipped after its second repeat. A busy bot has
/// repeated events after every crash, so without this bound, commands could crash it again and again.
const EXCUSED_CRASHES_MAX: u32 = 2;

/// The connections of a process that crashes break within this time.
const BREAK_WITHIN: Duration = Duration::from_secs(1);

/// Which waiting commands a process does not get.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum WithheldCommands {
    /// After one crash. Held commands still come, because one fatal command must not cost the others their answers.
    Unheld,
    /// After the second crash in a row.
    All,
}

/// What a node knows about the harm that waiting commands could do to its processes.
#[derive(Debug, Default)]
pub(super) struct WaitingRisks {
    /// By scope. Only one that has had a process here has an entry.
    crashes: Mutex<BTreeMap<Option<BotShard>, WaitingCrashes>>,
    /// When a library has last asked the gateway's port for Discord's API.
    api_used_at: Mutex<Option<Instant>>,
    /// The sessions whose process bypasses that API.
    bypassing: LiveCount,
}

/// A connection that has got a waiting command.
#[derive(Clone, Copy, Debug)]
pub(in crate::proxy) struct Exposure {
    pub(crate) connected_at: Instant,
    /// When the connection got its last waiting command.
    pub(crate) at: Instant,
}

/// The processes in a row that have crashed after a waiting command.
#[derive(Debug, Default)]
struct WaitingCrashes {
    withheld: Option<WithheldCommands>,
    /// When the last crash was counted or excused. The end of an older connection does not count again: that connection
    /// belongs to the same process, or got its commands before the rule applied.
    counted_at: Option<Instant>,
    /// When a process was last ended on purpose. No command before that has caused a crash.
    ended_at: Option<Instant>,
    /// When a connection last broke with repeated events that were not handled.
    broke_on_repeats_at: Option<Instant>,
    /// How many crashes such events have explained since one was counted, or a process has worked.
    excused: u32,
}

impl WaitingCrashes {
    fn withheld(&self, now: Instant) -> Option<WithheldCommands> {
        let is_over = self.counted_at.is_some_and(|at| now >= at + ALL_WITHHELD_FOR);
        self.withheld.filter(|withheld| *withheld == WithheldCommands::Unheld || !is_over)
    }

    /// Whether a command that a process got `at` that time may have caused its end.
    fn explains(&self, at: Instant, end: Instant) -> bool {
        end <= at + CRASHES_WITHIN && self.ended_at.is_none_or(|ended| ended < at)
    }

    /// Takes the crash of a process whose connection has broken at `end`. Returns the new rule, if the crash counts.
    fn count(&mut self, got: Exposure, end: Instant, now: Instant) -> Option<WithheldCommands> {
        if !self.explains(got.at, end) || !self.is_later(got.connected_at) {
            return None;
        }
        self.withheld = self.withheld(now);
        self.counted_at = Some(now);
        let had_repeats =
            self.broke_on_repeats_at.is_some_and(|at| at.max(end) - at.min(end) <= BREAK_WITHIN);
        if had_repeats && self.excused < EXCUSED_CRASHES_MAX {
            self.excused += 1;
            return None;
        }
        self.excused = 0;
        self.withheld =
            Some(self.withheld.map_or(WithheldCommands::Unheld, |_| WithheldCommands::All));
        self.withheld
    }

    fn note_work(&mut self, connected_at: Instant) {
        if self.is_later(connected_at) {
            self.excused = 0;
            self.withheld.take_if(|withheld| *withheld == WithheldCommands::Unheld);
        }
    }

    fn note_deploy(&mut self, now: Instant) {
        self.ended_at = Some(now);
        self.withheld.take_if(|withheld| *withheld == WithheldCommands::All);
    }

    fn is_later(&self, connected_at: Instant) -> bool {
        self.counted_at.is_none_or(|counted| counted <= connected_at)
    }
}

/// For the supervisor and the status.
impl SupervisedConnections {
    /// The strictest rule for the processes here. `None` if nothing is withheld from one that is connected.
    pub fn withheld_commands(&self, now: Instant) -> Option<WithheldCommands> {
        let crashes = self.waiting.crashes.lock().unpoisoned();
        let rules =
            crashes.iter().filter_map(|(scope, crashes)| Some((*scope, crashes.withheld(now)?)));
        rules.filter(|(scope, _)| self.has_process_of(*scope)).map(|(_, rule)| rule).max()
    }

    /// Whether a waiting command may be the cause if this start ends now.
    pub fn has_waiting_command(&self, start: &BotStart, now: Instant) -> bool {
        let Some(got_at) = *start.waiting_command_at.lock().unpoisoned() else { return false };
        self.waiting
            .crashes
            .lock()
            .unpoisoned()
            .entry(start.shard)
            .or_default()
            .explains(got_at, now)
    }

    /// A process of this scope gets a signal, so its end is no crash.
    pub fn note_signal(&self, scope: Option<BotShard>, now: Instant) {
        self.waiting.crashes.lock().unpoisoned().entry(scope).or_default().ended_at = Some(now);
    }

    /// New code may have fixed the crash, so a deploy ends `WithheldCommands::All`. `Unheld` stays until `note_work`.
    pub fn note_deploy(&self, scope: Option<BotShard>, now: Instant) {
        self.waiting.crashes.lock().unpoisoned().entry(scope).or_default().note_deploy(now);
    }

    /// Whether a process gets no held commands, because its REST requests do not come here.
    pub fn has_api_bypass(&self) -> bool {
        self.waiting.bypassing.has_any()
    }

    /// Whether a process is connected, and a library has asked this node for Discord's API.
    pub fn has_api_user(&self) -> bool {
        let is_used = self.waiting.api_used_at.lock().unpoisoned().is_some();
        is_used && self.has_process()
    }
}

/// For the sessions and the REST port.
impl SupervisedConnections {
    /// The scope for which a crash of this process counts.
    pub(in crate::proxy) fn crash_scope(&self, process: &BotProcess) -> Option<BotShard> {
        let own = self.starts().into_iter().rfind(|start| start.has(process));
        own.map_or(Some(process.bot_shard), |start| start.shard)
    }

    pub(in crate::proxy) fn withheld_from(
        &self,
        scope: Option<BotShard>,
        now: Instant,
    ) -> Option<WithheldCommands> {
        self.waiting.crashes.lock().unpoisoned().get(&scope)?.withheld(now)
    }

    pub(in crate::proxy) fn note_waiting_command(&self, process: &BotProcess, now: Instant) {
        for start in self.starts().iter().filter(|start| start.has(process)) {
            *start.waiting_command_at.lock().unpoisoned() = Some(now);
        }
    }

    /// A connection has broken with repeated events that were not handled. Another connection of its process may have
    /// had the waiting commands.
    pub(in crate::proxy) fn note_break_on_repeats(&self, scope: Option<BotShard>, now: Instant) {
        let mut crashes = self.waiting.crashes.lock().unpoisoned();
        crashes.entry(scope).or_default().broke_on_repeats_at = Some(now);
    }

    /// Takes a connection that has broken at `end`, and was not resumed. Returns the new rule, if that counts.
    pub(in crate::proxy) fn count_crash(
        &self,
        scope: Option<BotShard>,
        got: Exposure,
        end: Instant,
    ) -> Option<WithheldCommands> {
        self.waiting.crashes.lock().unpoisoned().entry(scope).or_default().count(
            got,
            end,
            Instant::now(),
        )
    }

    /// The process of this connection has worked for long enough to end `WithheldCommands::Unheld`. `All` ends only with
    /// time, or with a deploy.
    pub(in crate::proxy) fn note_work(&self, scope: Option<BotShard>, connected_at: Instant) {
        if let Some(crashes) = self.waiting.crashes.lock().unpoisoned().get_mut(&scope) {
            crashes.note_work(connected_at);
        }
    }

    pub(in crate::proxy) fn note_api_request(&self, now: Instant) {
        *self.waiting.api_used_at.lock().unpoisoned() = Some(now);
    }

    /// Whether a request for Discord's API has come since this process was started. Libraries send one when they log in.
    pub(in crate::proxy) fn uses_api(&self, process: &BotProcess) -> bool {
        let Some(at) = *self.waiting.api_used_at.lock().unpoisoned() else { return false };
        self.starts().iter().filter(|start| start.has(process)).all(|start| start.began <= at)
    }

    /// Counts a process that bypasses the API, until the result is dropped.
    pub(in crate::proxy) fn bypassing(&self) -> Counted {
        self.waiting.bypassing.add()
    }
}

#[cfg(test)]
mod tests {
    use super::{
        WithheldCommands::{All, Unheld},
        *,
    };
    use crate::proxy::supervised::PingAnswers;
    use apolo_base::model::SessionId;

    const SECOND: Duration = Duration::from_secs(1);

    struct Rig {
        crashes: WaitingCrashes,
        now: Instant,
    }

    impl Rig {
        fn after_crashes(count: usize) -> Self {
            let mut rig = Self { crashes: WaitingCrashes::default(), now: Instant::now() };
            for _ in 0..count {
                let process = rig.connect();
                rig.crash(process, SECOND);
            }
            rig
        }

        /// A connection that gets a waiting command at once.
        fn connect(&mut self) -> Exposure {
            self.now += SECOND;
            Exposure { connected_at: self.now, at: self.now }
        }

        fn crash(&mut self, process: Exposure, after: Duration) -> Option<WithheldCommands> {
            self.now += after;
            self.crashes.count(process, self.now, self.now)
        }

        /// The same as `crash` for a new process that has repeated events.
        fn crash_on_repeats(&mut self) -> Option<WithheldCommands> {
            let process = self.connect();
            self.crashes.broke_on_repeats_at = Some(self.now + SECOND);
            self.crash(process, SECOND)
        }

        fn withheld_after(&self, time: Duration) -> Option<WithheldCommands> {
            self.crashes.withheld(self.now + time)
        }
    }

    #[test]
    fn only_the_second_crash_in_a_row_stops_held_commands() {
        let withheld = [0, 1, 2].map(|count| Rig::after_crashes(count).withheld_after(SECOND));

        assert_eq!(withheld, [None, Some(Unheld), Some(All)]);
    }

    #[test]
    fn a_crash_counts_only_within_ten_seconds_of_the_command() {
        let counted = [10, 11].map(|seconds| {
            let mut rig = Rig::after_crashes(0);
            let process = rig.connect();
            rig.crash(process, seconds * SECOND)
        });

        assert_eq!(counted, [Some(Unheld), None]);
    }

    #[test]
    fn the_repeats_of_a_fatal_event_do_not_count_against_commands() {
        for (earlier, withheld) in [(0, None), (1, Some(Unheld))] {
            let mut rig = Rig::after_crashes(earlier);

            let counted = [rig.crash_on_repeats(), rig.crash_on_repeats()];

            assert_eq!((counted, rig.withheld_after(SECOND)), ([None; 2], withheld));
        }
    }

    #[test]
    fn commands_that_crash_a_bot_with_repeated_events_are_withheld_in_the_end() {
        let mut rig = Rig::after_crashes(0);

        let counted = [(); 6].map(|()| rig.crash_on_repeats());

        assert_eq!(counted, [None, None, Some(Unheld), None, None, Some(All)]);
    }

    #[test]
    fn repeated_events_excuse_all_connections_of_their_process_and_no_later_one() {
        let mut rig = Rig::after_crashes(0);
        let sibling = rig.connect();
        rig.crash_on_repeats();
        assert_eq!((rig.crash(sibling, Duration::ZERO), rig.crashes.excused), (None, 1));

        let later = rig.connect();

        assert_eq!(rig.crash(later, SECOND), Some(Unheld));
    }

    #[test]
    fn an_excused_crash_does_not_renew_a_rule_that_is_over() {
        let mut rig = Rig::after_crashes(2);
        rig.now += ALL_WITHHELD_FOR;

        rig.crash_on_repeats();

        assert_eq!(rig.withheld_after(SECOND), None);
    }

    #[test]
    fn a_process_with_several_connections_counts_once() {
        let mut rig = Rig::after_crashes(0);
        let connections = [rig.connect(), rig.connect()];

        let counted = connections.map(|process| rig.crash(process, SECOND));

        assert_eq!(counted, [Some(Unheld), None]);
    }

    #[test]
    fn a_signal_excuses_only_the_process_that_had_its_command_before() {
        let mut rig = Rig::after_crashes(0);
        let signalled = rig.connect();
        rig.crashes.ended_at = Some(rig.now);
        let next = rig.connect();

        assert_eq!(
            [signalled, next].map(|process| rig.crash(process, SECOND)),
            [None, Some(Unheld)]
        );
    }

    #[test]
    fn the_work_of_a_later_process_ends_the_first_rule_but_not_the_second() {
        let mut rig = Rig::after_crashes(0);
        let [sibling, crashing] = [rig.connect(), rig.connect()];
        rig.crash(crashing, SECOND);
        rig.crashes.note_work(sibling.connected_at);
        assert_eq!(rig.withheld_after(2 * ALL_WITHHELD_FOR), Some(Unheld));

        let withheld = [rig, Rig::after_crashes(2)].map(|mut rig| {
            let later = rig.connect();
            rig.crashes.note_work(later.connected_at);
            rig.withheld_after(SECOND)
        });

        assert_eq!(withheld, [None, Some(All)]);
    }

    #[test]
    fn a_deploy_ends_the_second_rule_but_not_the_first() {
        let withheld = [1, 2].map(|count| {
            let mut rig = Rig::after_crashes(count);
            rig.crashes.note_deploy(rig.now);
            rig.withheld_after(SECOND)
        });

        assert_eq!(withheld, [Some(Unheld), None]);
    }

    #[test]
    fn the_crash_of_the_old_code_does_not_count_after_a_deploy() {
        let mut rig = Rig::after_crashes(1);
        let old = rig.connect();

        rig.crashes.note_deploy(rig.now + SECOND);

        assert_eq!(rig.crash(old, 2 * SECOND), None);
    }

    #[test]
    fn after_an_hour_the_count_begins_anew() {
        let mut rig = Rig::after_crashes(2);
        assert_eq!(rig.withheld_after(ALL_WITHHELD_FOR / 2), Some(All));

        rig.now += ALL_WITHHELD_FOR;

        assert_eq!(rig.withheld_after(Duration::ZERO), None);
        let process = rig.connect();
        assert_eq!(rig.crash(process, SECOND), Some(Unheld));
    }

    /// A process of one of two bot shards connects. Returns its scope.
    fn connect(all: &SupervisedConnections, index: u64) -> Option<BotShard> {
        let process = BotProcess {
            bot_shard: BotShard::new(index, 2).unwrap(),
            session: SessionId(index.to_string()),
            address: String::new(),
            library: String::new(),
            intents: 0,
            presence: None,
        };
        all.begin(&process, None, &PingAnswers::default());
        all.crash_scope(&process)
    }

    fn crash(all: &SupervisedConnections, scope: Option<BotShard>) -> Option<WithheldCommands> {
        let now = Instant::now();
        all.count_crash(scope, Exposure { connected_at: now, at: now }, now)
    }

    #[tokio::test(start_paused = true)]
    async fn the_crashes_of_one_bot_shard_take_nothing_from_another() {
        let all = SupervisedConnections::default();
        let scopes = [0, 1].map(|index| connect(&all, index));

        crash(&all, scopes[0]);
        crash(&all, scopes[0]);

        assert_eq!(scopes.map(|scope| all.withheld_from(scope, Instant::now())), [Some(All), None]);
        assert_eq!(all.withheld_commands(Instant::now()), Some(All));
    }

    #[tokio::test(start_paused = true)]
    async fn neither_the_work_nor_the_end_of_another_bot_shard_excuses_a_crash() {
        let all = SupervisedConnections::default();
        let [crashing, other] = [0, 1].map(|index| connect(&all, index));
        crash(&all, crashing);

        all.note_work(other, Instant::now());
        all.note_signal(other, Instant::now());
        all.note_deploy(other, Instant::now());

        assert_eq!(crash(&all, crashing), Some(All));
    }

    #[tokio::test(start_paused = true)]
    async fn the_bot_shards_of_one_start_share_their_count() {
        let all = SupervisedConnections::default();
        let start = BotStart::new(None);
        all.add_start(&start, &Default::default());

        assert_eq!([0, 1].map(|index| connect(&all, index)), [None, None]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_request_of_an_earlier_start_does_not_show_that_a_process_uses_the_api() {
        let all = SupervisedConnections::default();
        let (address, library, intents, presence) = Default::default();
        let bot_shard = BotShard::ONLY;
        let session = SessionId(String::new());
        let process = BotProcess { bot_shard, session, address, library, intents, presence };
        all.note_api_request(Instant::now());
        tokio::time::advance(SECOND).await;
        let start = BotStart::new(None);
        all.add_start(&start, &Default::default());
        assert!(!all.uses_api(&process));

        all.note_api_request(Instant::now());

        assert!(all.uses_api(&process));
    }
}
