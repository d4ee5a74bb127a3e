//! Decides whether a copy works, from what its host reports. Pure.
//!
//! ```text
//!  a new process ──▶ Starting ──▶ Ready ◀──▶ Away
//!                       └──── past its deadline ──┴──▶ late ──▶ 15 minutes later: fails
//! ```
//!
//! A copy also fails after too many ends in a row. Its host counts these, and ends a process that hangs. The host
//! does not see the children of a sharding manager end, so their ends are counted here, by their sessions.

use std::time::Duration;

use apolo_base::model::{BootEpoch, NodeId};

/// After this many ends in a row, the cause may be the machine, such as a package that is missing there.
pub(super) const ENDS_MAX: u32 = 3;

/// The same on a second visit to the host where the bot last worked. With the pauses between restarts, that takes half a
/// minute, so a bot that is broken everywhere spends most of its time there.
const ENDS_AT_HOME_MAX: u32 = 8;

/// An event that crashes a sharding manager's child comes again twice, and would do so on any host. So that many more
/// children may end while events are repeated.
const ENDS_ON_REPEATS_MAX: u32 = 2;

/// The shortest deadline of a start.
const STARTS_WITHIN: Duration = Duration::from_secs(45);

/// A start may take this many times as long as the last one.
const SLOWER_MAX: u32 = 3;

/// How long a late copy may go on beside others. It is also the deadline where a miss would stop a copy whose usual
/// start is unknown.
const PATIENCE: Duration = Duration::from_mins(15);

/// No process starts faster. A node that catches up with the log sees such starts.
const START_MIN: Duration = Duration::from_millis(250);

/// A copy that has been ready for this long has worked on its host.
pub(super) const WORKED_AFTER: Duration = Duration::from_secs(60);

/// What is to be done with a copy, from the best case to the worst.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Verdict {
    #[default]
    Keep,
    /// Another host should try too.
    Late,
    /// It should make way for a copy on another host.
    Fails,
}

/// What the state says about a copy at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct CopySigns {
    pub(super) node: NodeId,
    /// Changes with each new process: its node's boot, the restarts, and the deploy that has come to the copy.
    pub(super) process: (Option<BootEpoch>, u32, Option<u32>),
    pub(super) is_ready: bool,
    pub(super) ends_in_a_row: u32,
    /// A digest of the sessions that have its claims.
    pub(super) sessions: u64,
    /// Its first bot shard that has a claim and is not ready, with a digest of that session.
    pub(super) unready: Option<(u32, u64)>,
    /// Whether it waits for the cluster or for Discord.
    pub(super) is_kept_waiting: bool,
    /// Whether it has lately got events that an earlier process has had.
    pub(super) has_repeats: bool,
    pub(super) has_deadline: bool,
    pub(super) stops_first: bool,
}

/// What the earlier copies of a bot shard have shown.
#[derive(Debug, Default)]
pub(super) struct StartHistory {
    pub(super) last_start: Option<Duration>,
    /// The deadlines that were missed since then.
    misses: u32,
    /// The host where it last worked.
    pub(super) home: Option<NodeId>,
}

/// How far a copy has come.
#[derive(Debug)]
pub(super) struct CopyProgress {
    process: (Option<BootEpoch>, u32, Option<u32>),
    phase: Phase,
    /// Whether the last start was known at the last look.
    knows_start: bool,
    /// How much of the time in this phase counts.
    spent: Duration,
    /// The sessions with which this process last got ready.
    sessions: Option<u64>,
    /// The last such bot shard since it was ready.
    unready: Option<(u32, u64)>,
    /// How often in a row it has lost its connection, and returned with another session.
    children_ended: u32,
    ends_max: u32,
    pub(super) verdict: Verdict,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Phase {
    Starting {
        deadline: Duration,
    },
    Ready,
    /// The process lives, but has lost its connection. It may be a sharding manager whose child has crashed.
    Away {
        deadline: Duration,
    },
}

impl StartHistory {
    fn deadline(&self, stops_first: bool) -> Duration {
        let unknown = if stops_first { PATIENCE } else { STARTS_WITHIN };
        let first = self
            .last_start
            .map_or(unknown, |last_start| STARTS_WITHIN.max(SLOWER_MAX * last_start));
        first.saturating_mul(2_u32.saturating_pow(self.misses))
    }
}

impl CopyProgress {
    /// `has_failed_here` says whether an earlier copy has failed on the same host.
    pub(super) fn new(signs: CopySigns, history: &StartHistory, has_failed_here: bool) -> Self {
        let is_home = has_failed_here && history.home.is_none_or(|home| home == signs.node);
        Self {
            process: signs.process,
            phase: Phase::Starting { deadline: history.deadline(signs.stops_first) },
            knows_start: history.last_start.is_some(),
            spent: Duration::ZERO,
            sessions: None,
            unready: None,
            children_ended: 0,
            ends_max: if is_home { ENDS_AT_HOME_MAX } else { ENDS_MAX },
            verdict: Verdict::Keep,
        }
    }

    /// Takes the next look, `passed` after the last one. A process without a connection may be blocked, so it has at
    /// least the `hang_timeout`.
    pub(super) fn observe(
        &mut self,
        signs: CopySigns,
        passed: Duration,
        hang_timeout: Option<Duration>,
        history: &mut StartHistory,
    ) {
        let deadline = history.deadline(signs.stops_first);
        if std::mem::replace(&mut self.process, signs.process) != signs.process {
            self.enter(Phase::Starting { deadline });
            self.forget_sessions();
        }
        // A node that has just started hears of the last start only after its first looks.
        let knew_start = std::mem::replace(&mut self.knows_start, history.last_start.is_some());
        if self.knows_start && !knew_start && matches!(self.phase, Phase::Starting { .. }) {
            self.phase = Phase::Starting { deadline };
        }
        // A child that crashes in its ready listener never gets ready.
        if signs.has_deadline
            && let Some((was, is)) = self.unready.zip(signs.unready)
            && was.0 == is.0
            && was != is
        {
            self.children_ended += 1;
        }
        self.unready = if signs.is_ready { None } else { signs.unready.or(self.unready) };
        match (self.phase, signs.is_ready) {
            (Phase::Ready, true) => {
                self.spent += passed;
                if self.spent >= WORKED_AFTER {
                    history.home = Some(signs.node);
                    self.ends_max = ENDS_MAX;
                    self.children_ended = 0;
                }
            }
            (Phase::Ready, false) => {
                self.enter(Phase::Away {
                    deadline: deadline.max(hang_timeout.unwrap_or(Duration::MAX)),
                });
            }
            (phase, true) => {
                if matches!(phase, Phase::Starting { .. }) && self.spent >= START_MIN {
                    history.last_start = Some(self.spent);
                }
                history.misses = 0;
                let before = self.sessions.replace(signs.sessions);
                self.children_ended +=
                    u32::from(before.is_some_and(|sessions| sessions != signs.sessions));
                self.enter(Phase::Ready);
            }
            (_, false) if signs.is_kept_waiting => {}
            (Phase::Starting { deadline } | Phase::Away { deadline }, false) => {
                let was_in_time = self.spent < deadline;
                self.spent += passed;
                history.misses +=
                    u32::from(signs.has_deadline && was_in_time && self.spent >= deadline);
            }
        }
        self.verdict = self.judge(signs);
    }

    /// Lets the next session follow no end, as when apolo has closed the connection.
    pub(super) const fn forget_sessions(&mut self) {
        self.sessions = None;
        self.unready = None;
        self.children_ended = 0;
    }

    const fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        self.spent = Duration::ZERO;
    }

    fn judge(&self, signs: CopySigns) -> Verdict {
        let (Phase::Starting { deadline } | Phase::Away { deadline }) = self.phase else {
            return Verdict::Keep;
        };
        let has_left = matches!(self.phase, Phase::Away { .. }) && !signs.is_kept_waiting;
        let children_max = self.ends_max + if signs.has_repeats { ENDS_ON_REPEATS_MAX } else { 0 };
        match self.spent.checked_sub(deadline) {
            _ if signs.ends_in_a_row >= self.ends_max => Verdict::Fails,
            _ if self.unready.is_some() && self.children_ended >= children_max => Verdict::Fails,
            _ if has_left && self.children_ended + 1 >= children_max => Verdict::Fails,
            _ if !signs.has_deadline || signs.is_kept_waiting => Verdict::Keep,
            Some(late) if late >= PATIENCE => Verdict::Fails,
            Some(_) => Verdict::Late,
            None => Verdict::Keep,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const STARTS: CopySigns = CopySigns {
        node: NodeId(1),
        process: (None, 0, None),
        is_ready: false,
        ends_in_a_row: 0,
        sessions: 0,
        unready: None,
        is_kept_waiting: false,
        has_repeats: false,
        has_deadline: true,
        stops_first: false,
    };
    const READY: CopySigns = CopySigns { is_ready: true, ..STARTS };

    /// A new copy shows each of these signs for so many seconds. Returns after how many more it is late.
    fn late_after(
        history: &mut StartHistory,
        before: &[(u32, CopySigns)],
        signs: CopySigns,
    ) -> Option<u32> {
        let mut copy = CopyProgress::new(signs, history, false);
        let mut look = |signs| {
            copy.observe(signs, SECOND, Some(100 * SECOND), history);
            copy.verdict
        };
        for &(seconds, signs) in before {
            (0..seconds).for_each(|_| _ = look(signs));
        }
        (1..3_600).find(|_| look(signs) == Verdict::Late)
    }

    #[test]
    fn the_deadline_is_three_times_the_last_start_and_doubles_with_each_miss() {
        for (last_start, expected) in [(2, [45, 90, 180]), (40, [120, 240, 480])] {
            let mut history = StartHistory::default();
            late_after(&mut history, &[(last_start, STARTS)], READY);

            let deadlines = [(); 3].map(|()| late_after(&mut history, &[], STARTS));

            assert_eq!(deadlines, expected.map(Some));
        }
    }

    #[test]
    fn waiting_for_the_cluster_does_not_count() {
        let waits = CopySigns { is_kept_waiting: true, ..STARTS };

        let late = late_after(&mut StartHistory::default(), &[(40, STARTS), (600, waits)], STARTS);

        assert_eq!(late, Some(5));
    }

    #[test]
    fn each_process_has_the_whole_deadline() {
        let next = CopySigns { process: (None, 1, None), ..STARTS };

        assert_eq!(late_after(&mut StartHistory::default(), &[(40, STARTS)], next), Some(45));
    }

    #[test]
    fn a_copy_is_not_stopped_early_while_its_usual_start_is_unknown() {
        let signs = CopySigns { stops_first: true, ..STARTS };

        assert_eq!(late_after(&mut StartHistory::default(), &[], signs), Some(900));
    }

    #[test]
    fn a_process_that_has_lost_its_connection_has_at_least_the_hang_timeout() {
        let before = [(1, READY), (1, STARTS)];

        assert_eq!(late_after(&mut StartHistory::default(), &before, STARTS), Some(100));
    }

    /// A process gets ready with each of these sessions, and loses its connection after so many seconds.
    fn verdicts_after(sessions: [u64; 4], seconds: u32) -> [Verdict; 4] {
        let mut history = StartHistory::default();
        let mut copy = CopyProgress::new(STARTS, &history, false);
        sessions.map(|sessions| {
            for _ in 0..seconds {
                copy.observe(CopySigns { sessions, ..READY }, SECOND, None, &mut history);
            }
            copy.observe(STARTS, SECOND, None, &mut history);
            copy.verdict
        })
    }

    #[test]
    fn a_manager_fails_when_its_child_ends_three_times_soon_after_it_got_ready() {
        use Verdict::{Fails, Keep};

        assert_eq!(verdicts_after([1, 2, 3, 4], 5), [Keep, Keep, Fails, Fails]);
        assert_eq!(verdicts_after([1, 2, 3, 4], 61), [Keep; 4], "each has proved itself");
        assert_eq!(verdicts_after([1; 4], 5), [Keep; 4], "it has only resumed");
    }

    #[test]
    fn a_bot_that_has_failed_everywhere_stays_longer_only_where_it_last_worked() {
        let mut history = StartHistory::default();
        late_after(&mut history, &[], READY);

        let verdicts = [1, 2].map(|node| {
            let signs = CopySigns { node: NodeId(node), ends_in_a_row: ENDS_MAX, ..STARTS };
            let mut copy = CopyProgress::new(signs, &history, true);
            copy.observe(signs, SECOND, None, &mut history);
            copy.verdict
        });

        assert_eq!(verdicts, [Verdict::Keep, Verdict::Fails]);
    }

    #[test]
    fn two_more_children_may_end_while_events_are_repeated() {
        let ends_until_it_fails = |has_repeats| {
            let mut history = StartHistory::default();
            let mut progress = CopyProgress::new(STARTS, &history, false);
            (1..10).find(|&sessions| {
                for signs in [READY, STARTS] {
                    let signs = CopySigns { sessions, has_repeats, ..signs };
                    progress.observe(signs, SECOND, None, &mut history);
                }
                progress.verdict == Verdict::Fails
            })
        };

        assert_eq!([false, true].map(ends_until_it_fails), [Some(3), Some(5)]);
    }
}
