//! Decides whether a process of the bot works, and what its end means. Pure.
//!
//! ```text
//!  Unproved ── a minute with its guilds, reading ──▶ Proved
//!      └──────── answers nothing for the timeout ───────┴──▶ Hung
//! ```
//!
//! Only time in which the node runs and has its lease counts. The ends go to the leader, which alone can move a copy
//! (`placement/copies/progress.rs`).

use std::time::Duration;

use tokio::time::Instant;

use apolo_base::config::{Config, SettingKey};

/// How often to look at a process.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(500);

/// The most time that counts between two looks. In a longer gap, the node was frozen.
const GAP_MAX: Duration = Duration::from_secs(1);

/// How long a process must work to prove itself.
const PROVED_AFTER: Duration = Duration::from_secs(60);

/// How long a deploy's new process may be silent by default.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a process may lack a connection if repeated events have crashed it. They may have used up the restarts that its
/// own manager allows.
const RETURNS_WITHIN: Duration = Duration::from_secs(30);

/// How much longer a process may be without any connection if other nodes can try meanwhile. They may all fail.
const OTHERS_TRY_FOR: Duration = Duration::from_secs(60);

/// The first and the longest pause before a restart. It doubles with each end in a row.
const RESTART_AFTER: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(30));

/// How many ends in a row waiting commands can explain. After that, the node withholds them all.
const ENDS_ON_WAITING_MAX: u32 = 2;

/// How many ends in a row repeated events can explain. After that, the node skips them. Further ends count, because after a
/// failover even new events are marked as repeated until the next heartbeat.
const ENDS_ON_REPEATS_MAX: u32 = 2;

/// When a process counts as hung, and what follows.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct HangRule {
    timeout: Option<Duration>,
    only_warns: bool,
}

/// What the node sees of a process at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProcessObservation {
    pub(super) has_lease: bool,
    /// Whether it has all its guilds. A bot on the WebSocket API needs none.
    pub(super) has_guilds: bool,
    /// Whether it has identified, and the cluster lets it wait.
    pub(super) is_kept_waiting: bool,
    /// When the oldest ping was sent after which it has sent nothing.
    pub(super) unanswered_since: Option<Instant>,
    /// Whether it neither has nor awaits one of its bot shards.
    pub(super) lacks_connection: bool,
    /// Whether that is so for all of them.
    pub(super) lacks_all_connections: bool,
    /// Whether no other node could take over from it.
    pub(super) is_alone: bool,
    pub(super) has_crashed_on_repeats: bool,
    /// Whether it has just got an event that an earlier process has had.
    pub(super) has_repeated_event: bool,
    /// Whether it has just got a command that had waited for it.
    pub(super) has_waiting_command: bool,
}

/// How far a process has come.
#[derive(Debug)]
pub(super) struct ProcessLife {
    pub(super) rule: HangRule,
    phase: Phase,
    looked_at: Instant,
    /// The unanswered ping, and how much of the time since then counts.
    silence: Option<(Instant, Duration)>,
    /// When it last had all its connections.
    connected_at: Option<Instant>,
    /// Whether an end at this moment would probably be apolo's doing.
    is_excused: bool,
    /// Whether a waiting command could be the cause. Another node would give it such commands again.
    has_waiting_command: bool,
    /// Whether a repeated event could be the cause. It would crash the bot on any node.
    has_repeated_event: bool,
    pub(super) has_logged_in: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Phase {
    Unproved {
        worked: Duration,
    },
    Proved,
    /// The process has to be ended.
    Hung {
        was_proved: bool,
    },
}

/// The ends of a copy's processes since one has proved itself.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EndsInARow {
    all: u32,
    /// Those that apolo has not caused.
    pub(super) own: u32,
    /// Those that waiting commands explain.
    on_waiting: u32,
    /// Those that repeated events explain.
    on_repeats: u32,
}

impl HangRule {
    /// A kill loses what the bot has not saved, and a debugger's breakpoint looks like a hang. So the default only warns,
    /// unless the bot keeps nothing on its machine.
    pub(super) fn of(config: &Config) -> Self {
        let only_warns = !config.bot_moves && !config.is_set(SettingKey::HangTimeout);
        Self { timeout: config.hang_timeout, only_warns }
    }

    /// The rule for a new process, while the old one can still take over again.
    pub(super) fn on_trial(config: &Config) -> Self {
        let is_set = config.is_set(SettingKey::HangTimeout);
        let timeout = if is_set { config.hang_timeout } else { Some(TRIAL_TIMEOUT) };
        Self { timeout, only_warns: false }
    }

    pub(super) const fn timeout(self) -> Option<Duration> {
        self.timeout
    }

    /// The rule for a process that owes no answer, if its lack of a connection counts as silence.
    fn while_away(self, observation: ProcessObservation) -> Option<Self> {
        if !observation.lacks_connection || observation.unanswered_since.is_some() {
            None
        } else if observation.has_crashed_on_repeats {
            Some(Self { timeout: Some(RETURNS_WITHIN), only_warns: false })
        } else if observation.is_alone {
            Some(self)
        } else {
            let timeout = self.timeout.map(|timeout| timeout.saturating_add(OTHERS_TRY_FOR));
            observation.lacks_all_connections.then_some(Self { timeout, ..self })
        }
    }
}

impl ProcessLife {
    pub(super) const fn new(rule: HangRule, now: Instant) -> Self {
        let phase = Phase::Unproved { worked: Duration::ZERO };
        Self {
            rule,
            phase,
            looked_at: now,
            silence: None,
            connected_at: None,
            is_excused: false,
            has_waiting_command: false,
            has_repeated_event: false,
            has_logged_in: false,
        }
    }

    /// Takes the next look. Returns the timeout if the process's silence has just reached it.
    pub(super) fn observe(
        &mut self,
        observation: ProcessObservation,
        now: Instant,
    ) -> Option<Duration> {
        let gap = now - std::mem::replace(&mut self.looked_at, now);
        let counted = if observation.has_lease { gap.min(GAP_MAX) } else { Duration::ZERO };
        self.is_excused = !observation.has_lease || observation.is_kept_waiting;
        self.has_waiting_command = observation.has_waiting_command;
        self.has_repeated_event = observation.has_repeated_event;

        self.note_connection(observation, now);
        let away_rule = self.rule.while_away(observation);
        let since = observation.unanswered_since.or_else(|| away_rule.and(self.connected_at));
        let rule = away_rule.unwrap_or(self.rule);

        let before = self.silence.filter(|(ping, _)| Some(*ping) == since);
        let was_silent = before.map_or(Duration::ZERO, |(_, span)| span);
        let silent = before.map_or(Duration::ZERO, |(_, span)| span + counted);
        self.silence = since.map(|ping| (ping, silent));
        let reached = rule.timeout.filter(|timeout| was_silent < *timeout && *timeout <= silent);

        self.phase = match self.phase {
            Phase::Hung { .. } => self.phase,
            _ if reached.is_some() && !rule.only_warns => {
                Phase::Hung { was_proved: self.phase == Phase::Proved }
            }
            Phase::Unproved { worked } if observation.has_guilds && silent.is_zero() => {
                let worked = worked + counted;
                if worked < PROVED_AFTER { Phase::Unproved { worked } } else { Phase::Proved }
            }
            Phase::Unproved { .. } | Phase::Proved => self.phase,
        };
        reached
    }

    /// A process may get ready and lose its connection between two looks.
    pub(super) const fn note_connection(&mut self, observation: ProcessObservation, now: Instant) {
        self.has_logged_in |= !observation.lacks_all_connections;
        if !observation.lacks_connection && (observation.has_guilds || self.connected_at.is_some())
        {
            self.connected_at = Some(now);
        }
    }

    /// For how long it has been silent at the last look.
    pub(super) fn silent_for(&self) -> Duration {
        self.silence.map_or(Duration::ZERO, |(_, span)| span)
    }

    pub(super) const fn is_hung(&self) -> bool {
        matches!(self.phase, Phase::Hung { .. })
    }
}

impl EndsInARow {
    /// Counts an end. `None` stands for a process that could not be started.
    pub(super) fn count(&mut self, life: Option<&ProcessLife>) {
        if life.is_some_and(|life| {
            matches!(life.phase, Phase::Proved | Phase::Hung { was_proved: true })
        }) {
            *self = Self::default();
        }
        self.all = self.all.saturating_add(1);
        match life {
            Some(life) if life.is_excused => {}
            Some(life) if life.has_repeated_event && self.on_repeats < ENDS_ON_REPEATS_MAX => {
                self.on_repeats += 1;
            }
            Some(life) if life.has_waiting_command && self.on_waiting < ENDS_ON_WAITING_MAX => {
                self.on_waiting += 1;
            }
            _ => self.own = self.own.saturating_add(1),
        }
    }

    /// How long to wait before the next start.
    pub(super) fn pause(self) -> Duration {
        let (first, longest) = RESTART_AFTER;
        longest.min(first * 2_u32.saturating_pow(self.all.saturating_sub(1)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);
    const WORKS: ProcessObservation = ProcessObservation {
        has_lease: true,
        has_guilds: true,
        is_kept_waiting: false,
        unanswered_since: None,
        lacks_connection: false,
        lacks_all_connections: false,
        is_alone: false,
        has_crashed_on_repeats: false,
        has_repeated_event: false,
        has_waiting_command: false,
    };

    fn life(only_warns: bool) -> ProcessLife {
        ProcessLife::new(HangRule { timeout: Some(TIMEOUT), only_warns }, Instant::now())
    }

    fn silent(life: &ProcessLife) -> ProcessObservation {
        ProcessObservation { unanswered_since: Some(life.looked_at), ..WORKS }
    }

    /// Looks once a second. Returns how often the timeout was reached.
    fn live(life: &mut ProcessLife, seconds: u32, observation: ProcessObservation) -> usize {
        (0..seconds).filter_map(|_| life.observe(observation, life.looked_at + GAP_MAX)).count()
    }

    fn own_ends_after(life: &ProcessLife) -> u32 {
        let mut ends = EndsInARow { all: 2, own: 2, ..EndsInARow::default() };
        ends.count(Some(life));
        ends.own
    }

    #[test]
    fn a_process_is_hung_once_a_ping_has_had_no_answer_for_the_timeout() {
        let mut life = life(false);
        let observation = silent(&life);

        live(&mut life, 60, observation);
        assert!(!life.is_hung());
        live(&mut life, 1, observation);

        assert!(life.is_hung());
    }

    #[test]
    fn where_other_nodes_can_try_only_a_process_without_any_connection_is_hung_and_later() {
        let is_hung = |seconds, lacks_all_connections| {
            let mut life = life(false);
            live(&mut life, 1, WORKS);
            let away =
                ProcessObservation { lacks_connection: true, lacks_all_connections, ..WORKS };
            live(&mut life, seconds, away);
            life.is_hung()
        };

        assert_eq!([is_hung(120, true), is_hung(121, true)], [false, true]);
        assert!(!is_hung(600, false));
    }

    #[test]
    fn a_process_that_is_late_with_every_answer_is_not_hung() {
        let mut life = life(false);

        for _ in 0..10 {
            let observation = silent(&life);
            live(&mut life, 59, observation);
        }

        assert!(!life.is_hung());
    }

    #[test]
    fn time_in_which_the_node_was_frozen_or_had_no_lease_does_not_count() {
        let mut life = life(false);
        let observation = silent(&life);
        live(&mut life, 1, observation);

        life.observe(observation, life.looked_at + 10 * TIMEOUT);
        live(&mut life, 600, ProcessObservation { has_lease: false, ..observation });

        assert!(!life.is_hung());
    }

    #[test]
    fn under_a_debugger_each_hang_causes_one_warning_and_no_end() {
        let mut life = life(true);

        let warnings = [(); 2].map(|()| {
            let observation = silent(&life);
            live(&mut life, 600, observation)
        });

        assert_eq!((warnings, life.is_hung()), ([1, 1], false));
    }

    #[test]
    fn only_a_minute_of_reading_with_all_guilds_ends_a_row_of_ends() {
        let mut hanging = life(false);
        let mut life = life(false);
        let observation = silent(&hanging);
        live(&mut hanging, 600, observation);

        live(&mut life, 600, ProcessObservation { has_guilds: false, ..WORKS });
        live(&mut life, 59, WORKS);
        assert_eq!([&hanging, &life].map(own_ends_after), [3, 3]);
        live(&mut life, 1, WORKS);

        assert_eq!(own_ends_after(&life), 1);
    }

    #[test]
    fn an_end_without_a_lease_or_while_the_process_is_kept_waiting_is_not_its_own() {
        for observation in [
            ProcessObservation { has_lease: false, ..WORKS },
            ProcessObservation { is_kept_waiting: true, ..WORKS },
        ] {
            let mut life = life(false);

            live(&mut life, 1, observation);

            assert_eq!(own_ends_after(&life), 2);
        }
    }

    #[test]
    fn waiting_commands_excuse_two_ends_in_a_row() {
        let mut life = life(false);
        let mut ends = EndsInARow::default();
        live(&mut life, 1, ProcessObservation { has_waiting_command: true, ..WORKS });

        let own = [(); 3].map(|()| {
            ends.count(Some(&life));
            ends.own
        });

        assert_eq!(own, [0, 0, 1]);
    }

    #[test]
    fn an_end_that_a_repeated_event_explains_uses_no_excuse_of_waiting_commands() {
        let mut ends = EndsInARow::default();

        for has_repeated_event in [true, true, false, false] {
            let mut life = life(false);
            let seen =
                ProcessObservation { has_repeated_event, has_waiting_command: true, ..WORKS };
            live(&mut life, 1, seen);
            ends.count(Some(&life));
        }

        assert_eq!(ends.own, 0);
    }

    #[test]
    fn repeated_events_excuse_only_two_ends_in_a_row() {
        let mut ends = EndsInARow::default();

        let own = [false, true, true, false, true].map(|has_repeated_event| {
            let mut life = life(false);
            live(&mut life, 1, ProcessObservation { has_repeated_event, ..WORKS });
            ends.count(Some(&life));
            ends.own
        });

        assert_eq!(own, [1, 1, 1, 2, 3]);
    }

    #[test]
    fn a_login_is_remembered_after_the_connection_has_ended() {
        let away =
            ProcessObservation { lacks_connection: true, lacks_all_connections: true, ..WORKS };
        let mut life = life(false);

        let logins = [away, WORKS, away].map(|observation| {
            live(&mut life, 1, observation);
            life.has_logged_in
        });

        assert_eq!(logins, [false, true, true]);
    }

    #[test]
    fn the_pause_doubles_with_each_end_in_a_row_up_to_its_limit() {
        let (first, longest) = RESTART_AFTER;

        let pauses =
            [1, 2, u32::MAX].map(|all| EndsInARow { all, ..EndsInARow::default() }.pause());

        assert_eq!(pauses, [first, 2 * first, longest]);
    }
}
