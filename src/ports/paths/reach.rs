//! Finds out whether this node reaches one of Discord's hosts. It probes only while there is a doubt.

use std::{future::ready, sync::Arc, time::Duration};

use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, sleep_until, timeout_at},
};

use super::GatewayDetail;
use apolo_base::log::warn;
use apolo_base::model::whole_millis;

/// The least time between two probes. A probe that has no answer by then counts as missed, but goes on.
const PROBE_EVERY: Duration = Duration::from_secs(1);

/// The time between two probes of a lost host. Shards do not wait for these.
const PROBE_LOST_EVERY: Duration = Duration::from_secs(5);

/// The same while no node reaches the host, which then needs no more load. The shards find the end, unless a
/// process of the bot waits for it.
const PROBE_IN_OUTAGE_EVERY: Duration = Duration::from_secs(60);

/// A host is lost after this many missed probes. They are counted, not timed, so a pause of the process misses one only.
const MISSED_MAX: u32 = 3;

/// The same while a busy shard has no connection.
const URGENT_MISSED_MAX: u32 = 2;

/// An answer that takes this long is late, as with a dead first name server. The next ones get as long and this much more
/// before the host is lost, unless that is urgent.
const LATE_FROM: Duration = Duration::from_secs(2);

/// How long a late answer counts. One over an open connection is fast in between, and proves nothing.
const LATE_COUNTS_FOR: Duration = Duration::from_mins(10);

/// How long a host may be silent before [`DiscordPath::check`] probes it.
const QUIET_MAX: Duration = Duration::from_secs(3);

/// How long an answer confirms the path: until the probe after [`QUIET_MAX`] has its result.
pub(super) const CONFIRMED_FOR: Duration = Duration::from_secs(5);

/// After an outage of Discord, all nodes notice its end within this time. Until then, none counts as better off.
const RETURNING_FOR: Duration = Duration::from_secs(15);

/// How long traffic outweighs the probes that say that its host is lost: two of Discord's heartbeats.
const TRAFFIC_COUNTS_FOR: Duration = Duration::from_secs(90);

/// What a node knows of its path to one of Discord's hosts. New variants are added at the end.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum Reach {
    /// Nothing speaks against it.
    #[default]
    Assumed,
    /// The host has just answered, and was not lost recently.
    Confirmed,
    /// A probe was missed.
    Doubted,
    /// Several were missed.
    Lost,
}

impl Reach {
    pub(crate) const fn is_failing(self) -> bool {
        matches!(self, Self::Doubted | Self::Lost)
    }
}

/// This node's path to one of Discord's hosts. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct DiscordPath {
    evidence: watch::Sender<Evidence>,
    doubts: Arc<Notify>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Evidence {
    /// How many times in a row [`PROBE_EVERY`] has passed without an answer.
    missed: u32,
    /// The last answer or traffic. It is forgotten when the host is lost.
    heard: Option<Instant>,
    /// When a process of the bot has last waited for an answer.
    awaited_at: Option<Instant>,
    /// When the host was last found again.
    returned: Option<Instant>,
    /// Whether the host is lost for all nodes.
    is_outage: bool,
    /// Whether a busy shard has no connection, and no other shard has traffic.
    is_urgent: bool,
    /// When a probe was last missed.
    missed_at: Option<Instant>,
    /// When the last late answer came, and how long it took.
    late: Option<(Instant, Duration)>,
}

impl Evidence {
    fn reach(&self, now: Instant) -> Reach {
        let within = |at: Option<Instant>, span| at.is_some_and(|at| now < at + span);
        match self.missed {
            0 if within(self.returned, RETURNING_FOR) => Reach::Assumed,
            0 if within(self.heard, CONFIRMED_FOR) => Reach::Confirmed,
            0 => Reach::Assumed,
            MISSED_MAX.. if !within(self.heard, TRAFFIC_COUNTS_FOR) => Reach::Lost,
            _ => Reach::Doubted,
        }
    }

    fn detail(&self, now: Instant) -> GatewayDetail {
        // After a short outage for all, a lost node needs this long to find the host again.
        let is_steady = self.missed_at.is_none_or(|at| now >= at + PROBE_LOST_EVERY);
        let heard = if is_steady { self.heard } else { None };
        GatewayDetail {
            is_urgent: self.is_urgent && self.reach(now) == Reach::Lost,
            heard_ms_ago: heard.map(|at| whole_millis(now - at)),
        }
    }

    /// Whether the host has just answered, or has lately sent traffic although it answers no probe.
    fn is_heard(&self, now: Instant) -> bool {
        let counts_for = if self.missed < MISSED_MAX { CONFIRMED_FOR } else { TRAFFIC_COUNTS_FOR };
        self.heard.is_some_and(|at| now < at + counts_for)
    }

    fn pause(&self, now: Instant) -> Duration {
        let is_awaited = self.awaited_at.is_some_and(|at| now < at + PROBE_LOST_EVERY);
        match self.missed {
            ..MISSED_MAX => PROBE_EVERY,
            _ if self.is_outage && !is_awaited => PROBE_IN_OUTAGE_EVERY,
            _ => PROBE_LOST_EVERY,
        }
    }

    /// How long a late answer has recently taken.
    fn lateness(&self, now: Instant) -> Option<Duration> {
        self.late.filter(|(at, _)| now < *at + LATE_COUNTS_FOR).map(|(_, took)| took)
    }

    /// Counts a miss, unless that would lose a host whose answer may only be late.
    fn wait_or_miss(&mut self, first_probe: Instant, now: Instant) {
        let may_come = self.lateness(now).is_some_and(|took| now < first_probe + took + LATE_FROM);
        if self.missed != MISSED_MAX - 1 || !may_come {
            self.miss(now);
        }
    }

    fn miss(&mut self, now: Instant) {
        self.missed = self.missed.saturating_add(1);
        self.missed_at = Some(now);
        if self.missed == MISSED_MAX {
            self.heard = None;
        }
        self.hurry();
    }

    /// Loses the host early if that is urgent.
    fn hurry(&mut self) {
        if self.is_urgent && self.missed >= URGENT_MISSED_MAX {
            self.missed = self.missed.max(MISSED_MAX);
            self.heard = None;
        }
    }

    fn answer(&mut self, now: Instant) {
        if std::mem::take(&mut self.missed) >= MISSED_MAX {
            self.returned = Some(now);
        }
        self.heard = Some(now);
    }
}

impl DiscordPath {
    pub fn reach(&self) -> Reach {
        self.evidence.borrow().reach(Instant::now())
    }

    pub(super) fn is_heard(&self) -> bool {
        self.evidence.borrow().is_heard(Instant::now())
    }

    pub(super) fn detail(&self) -> GatewayDetail {
        self.evidence.borrow().detail(Instant::now())
    }

    /// Completes when a loss of the host becomes urgent, after this call.
    pub fn urgent_loss(&self) -> impl Future<Output = ()> + use<> {
        let mut evidence = self.evidence.subscribe();
        let mut was_urgent = self.detail().is_urgent;
        async move {
            let has_begun = |evidence: &Evidence| {
                let is_urgent = evidence.detail(Instant::now()).is_urgent;
                !std::mem::replace(&mut was_urgent, is_urgent) && is_urgent
            };
            drop(evidence.wait_for(has_begun).await);
        }
    }

    /// Sets whether a busy shard has no connection, while no other shard has traffic.
    pub fn set_urgent(&self, is_urgent: bool) {
        self.evidence.send_modify(|evidence| {
            evidence.is_urgent = is_urgent;
            evidence.hurry();
        });
    }

    /// Notes that something has come from the host.
    pub fn note_traffic(&self) {
        self.evidence.send_modify(|evidence| evidence.heard = Some(Instant::now()));
    }

    /// Notes that no shard is connected. Earlier traffic then no longer outweighs the probes.
    pub fn note_disconnected(&self) {
        self.evidence.send_modify(|evidence| {
            if evidence.missed >= MISSED_MAX {
                evidence.heard = None;
            }
        });
    }

    /// Sets whether the host is lost for all nodes.
    pub fn set_outage(&self, is_outage: bool) {
        self.evidence.send_modify(|evidence| evidence.is_outage = is_outage);
    }

    /// Probes the host.
    pub fn doubt(&self) {
        self.doubts.notify_one();
    }

    /// Probes the host for a process that waits, and does so often even in an outage.
    pub(super) fn await_answer(&self) {
        self.evidence.send_modify(|evidence| evidence.awaited_at = Some(Instant::now()));
        self.doubt();
    }

    /// Probes the host, unless it was heard recently.
    pub fn check(&self) {
        if self.evidence.borrow().heard.is_none_or(|at| at.elapsed() >= QUIET_MAX) {
            self.doubt();
        }
    }

    /// After each doubt, probes until there is an answer.
    pub async fn run<F: Future<Output = bool>>(&self, probe: impl Fn() -> F) -> ! {
        loop {
            self.doubts.notified().await;
            let mut probes = FuturesUnordered::new();
            let began = Instant::now();
            let mut last = None::<Instant>;
            let took = loop {
                let now = Instant::now();
                let pause = self.evidence.borrow().pause(now);
                if last.is_none_or(|last| now >= last + pause) {
                    probes.push(probe().map(move |is_answered| is_answered.then(|| now.elapsed())));
                    last = Some(now);
                }
                let next = now + PROBE_EVERY;
                if let Ok(Some(took)) =
                    timeout_at(next, probes.by_ref().filter_map(ready).next()).await
                {
                    break took;
                }
                sleep_until(next).await;
                self.evidence.send_modify(|evidence| evidence.wait_or_miss(began, Instant::now()));
            };
            self.note_answer(took);
            sleep(PROBE_EVERY).await;
        }
    }

    fn note_answer(&self, took: Duration) {
        let now = Instant::now();
        let is_late = took >= LATE_FROM;
        if is_late && self.evidence.borrow().lateness(now).is_none() {
            warn!(?took, "Discord is reached, but slowly; `apolo doctor` checks the name server");
        }
        self.evidence.send_modify(|evidence| {
            evidence.answer(now);
            if is_late {
                evidence.late = Some((now, took));
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_host_is_probed_only_in_doubt_and_confirms_nothing_just_after_an_outage() {
        let path = DiscordPath::default();
        let probes = Cell::new(0);
        let is_up = Cell::new(false);
        let probe = || {
            probes.set(probes.get() + 1);
            ready(is_up.get())
        };
        let after = async |ms| {
            path.check();
            sleep(Duration::from_millis(ms)).await;
            path.reach()
        };
        let story = async {
            path.note_traffic();
            assert_eq!((after(60_000).await, probes.get()), (Reach::Assumed, 0));
            assert_eq!([after(1_500).await, after(2_000).await], [Reach::Doubted, Reach::Lost]);
            assert_eq!((after(60_000).await, probes.get()), (Reach::Lost, 15));
            path.set_outage(true);
            assert_eq!((after(60_000).await, probes.get()), (Reach::Lost, 16));
            path.set_outage(false);
            is_up.set(true);
            assert_eq!([after(5_000).await, after(15_000).await], [Reach::Assumed; 2]);
            assert_eq!(after(1).await, Reach::Confirmed);
        };

        tokio::select! {
            never = path.run(probe) => never,
            () = story => {}
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_host_that_answers_late_is_lost_only_once_and_again_when_it_is_silent() {
        let path = DiscordPath::default();
        let is_up = Cell::new(true);
        let probe = async || {
            sleep(Duration::from_millis(5_050)).await;
            is_up.get()
        };
        let times_lost = async |seconds: u32| {
            let mut reaches = Vec::new();
            for _ in 0..10 * seconds {
                path.check();
                sleep(Duration::from_millis(100)).await;
                reaches.push(path.reach());
            }
            reaches.dedup();
            reaches.into_iter().filter(|reach| *reach == Reach::Lost).count()
        };
        let story = async {
            assert_eq!(times_lost(1_800).await, 1);
            is_up.set(false);
            assert_eq!(times_lost(20).await, 1);
        };

        tokio::select! {
            never = path.run(probe) => never,
            () = story => {}
        }
    }

    #[test]
    fn a_host_counts_as_heard_for_five_seconds_or_while_its_traffic_outweighs_the_probes() {
        let now = Instant::now();
        let heard_after = |missed, seconds| {
            let evidence = Evidence { heard: Some(now), missed, ..Evidence::default() };
            evidence.is_heard(now + Duration::from_secs(seconds))
        };

        assert_eq!([heard_after(0, 4), heard_after(0, 5)], [true, false]);
        assert_eq!([heard_after(MISSED_MAX, 42), heard_after(MISSED_MAX, 90)], [true, false]);
    }

    #[test]
    fn an_outage_is_probed_often_only_while_a_process_waits_for_its_end() {
        let now = Instant::now();
        let lost = Evidence { missed: MISSED_MAX, is_outage: true, ..Evidence::default() };
        let awaited = Evidence { awaited_at: Some(now), ..lost };

        assert_eq!(awaited.pause(now), PROBE_LOST_EVERY);
        assert_eq!(awaited.pause(now + PROBE_LOST_EVERY), PROBE_IN_OUTAGE_EVERY);
    }

    #[test]
    fn a_host_that_ignores_probes_is_not_lost_while_it_sends_traffic() {
        let now = Instant::now();
        let mut evidence = Evidence { heard: Some(now), ..Evidence::default() };
        (0..MISSED_MAX).for_each(|_| evidence.miss(now));
        assert_eq!(evidence.reach(now), Reach::Lost);

        evidence.heard = Some(now);
        evidence.miss(now);

        assert_eq!(evidence.reach(now + Duration::from_secs(42)), Reach::Doubted);
        assert_eq!(evidence.reach(now + TRAFFIC_COUNTS_FOR), Reach::Lost);
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_shard_without_a_connection_makes_two_missed_probes_an_urgent_loss() {
        let path = DiscordPath::default();
        let began = Instant::now();
        path.note_traffic();
        path.set_urgent(true);
        path.doubt();

        tokio::select! {
            never = path.run(|| ready(false)) => never,
            () = path.urgent_loss() => {}
        }

        assert_eq!((began.elapsed(), path.reach()), (2 * PROBE_EVERY, Reach::Lost));
        path.set_urgent(false);
        assert_eq!((path.reach(), path.detail()), (Reach::Lost, GatewayDetail::default()));
    }

    #[test]
    fn one_missed_probe_is_no_urgent_loss_but_makes_the_node_no_witness() {
        let now = Instant::now();
        let mut evidence = Evidence { is_urgent: true, ..Evidence::default() };

        evidence.miss(now);

        assert_eq!(evidence.reach(now), Reach::Doubted);
        evidence.answer(now);
        assert_eq!(evidence.detail(now), GatewayDetail::default());
        assert_eq!(evidence.detail(now + PROBE_LOST_EVERY).heard_ms_ago, Some(5_000));
    }

    #[test]
    fn a_refused_node_has_lost_the_host_when_its_last_connection_ends() {
        let path = DiscordPath::default();
        (0..MISSED_MAX)
            .for_each(|_| path.evidence.send_modify(|evidence| evidence.miss(Instant::now())));
        path.note_traffic();
        assert_eq!(path.reach(), Reach::Doubted);

        path.note_disconnected();

        assert_eq!(path.reach(), Reach::Lost);
    }
}
