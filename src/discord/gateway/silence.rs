//! Decides when a silent connection is given up, by the rate of its own events. Pure.
//!
//! Discord replays only its last events, so a busy shard can't wait for the next regular heartbeat. Silence alone ends
//! no connection: the shard first sends a heartbeat, which Discord answers in a lull too.
//!
//! Silence is counted in steps, and the socket is read between them. So a pause of the process costs one step only.

use std::time::Duration;

use tokio::time::Instant;

use super::replay::ReplayBuffer;

/// In how many steps Discord's buffer fills. The second half is left for the RESUME, perhaps at another node.
const STEPS_TO_FILL: u32 = 16;

/// After this many silent steps, a heartbeat is sent.
const STEPS_TO_ASK: u32 = 2;

/// After this many, the connection is given up.
const STEPS_TO_GIVE_UP: u32 = STEPS_TO_FILL / 2;

/// The shortest step. It gives the heartbeat two seconds, in which TCP can send it four times.
const STEP_MIN: Duration = Duration::from_millis(333);

/// The least number of round trips in a step.
const ROUND_TRIPS_IN_STEP: u32 = 2;

/// Up to this step, the buffer may fill before the node's usual probes have moved the shard.
const URGENT_STEP_MAX: Duration = Duration::from_millis(750);

/// The least time over which the rate is measured. A shorter burst makes no shard busy.
const MEASURED_FOR: Duration = Duration::from_secs(1);

/// The least time between two heartbeats of this kind, because they count towards the 120 commands of a minute.
const ASK_EVERY: Duration = Duration::from_secs(2);

/// What the connection does after a step.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum SilenceVerdict {
    Wait,
    /// Send a heartbeat.
    Ask,
    GiveUp,
}

/// The rate and the silence of a connection that is ready.
#[derive(Debug)]
pub(super) struct SilenceWatch {
    /// How long Discord takes to answer.
    pub(super) round_trip: Duration,
    pub(super) buffer: ReplayBuffer,
    /// When the current measurement began, and its payloads.
    measuring: Option<(Instant, u32)>,
    /// How long Discord's buffer lasts, by the last two measurements. A stall spoils only one of them.
    fills_in: [Duration; 2],
    /// The last payload or step.
    step_began: Instant,
    silent_steps: u32,
    asked: Option<Instant>,
}

impl SilenceWatch {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            round_trip: Duration::ZERO,
            buffer: ReplayBuffer::LARGEST,
            measuring: None,
            fills_in: [Duration::MAX; 2],
            step_began: now,
            silent_steps: 0,
            asked: None,
        }
    }

    /// Notes a payload. Returns whether it has ended a silence or a measurement.
    pub(super) fn received(&mut self, now: Instant) -> bool {
        let was_silent = std::mem::take(&mut self.silent_steps) > 0;
        self.step_began = now;
        let (began, count) = self.measuring.get_or_insert((now, 0));
        *count = count.saturating_add(1);
        let measured_for = now - *began;
        if measured_for < MEASURED_FOR {
            return was_silent;
        }
        let kept = u32::try_from(self.buffer.events()).unwrap_or(u32::MAX);
        self.fills_in = [self.fills_in[1], measured_for.saturating_mul(kept) / *count];
        self.measuring = Some((now, 0));
        true
    }

    /// When the current step ends. `None` if the regular heartbeats, at this interval, find a dead connection as soon.
    pub(super) fn step_ends(&self, heartbeat: Duration) -> Option<Instant> {
        let step = self.step();
        (step < heartbeat / STEPS_TO_GIVE_UP).then(|| self.step_began + step)
    }

    /// Counts a step. While the connection can't send a heartbeat, it is not given up.
    pub(super) fn end_step(&mut self, now: Instant, may_send: bool) -> SilenceVerdict {
        self.step_began = now;
        let may_ask = may_send && self.asked.is_none_or(|at| now >= at + ASK_EVERY);
        if self.silent_steps + 1 == STEPS_TO_ASK && !may_ask {
            return SilenceVerdict::Wait;
        }
        self.silent_steps += 1;
        match self.silent_steps {
            STEPS_TO_ASK => {
                self.asked = Some(now);
                SilenceVerdict::Ask
            }
            STEPS_TO_GIVE_UP.. => SilenceVerdict::GiveUp,
            _ => SilenceVerdict::Wait,
        }
    }

    /// Counts the silence anew, because it says nothing about the connection.
    pub(super) const fn excuse(&mut self, now: Instant) {
        self.step_began = now;
        self.silent_steps = 0;
    }

    /// Whether the shard loses its session unless it moves within seconds after its path has failed.
    pub(super) fn is_urgent(&self) -> bool {
        self.step() <= URGENT_STEP_MAX
    }

    fn step(&self) -> Duration {
        let by_rate = self.fills_in[0].min(self.fills_in[1]) / STEPS_TO_FILL;
        by_rate.max(STEP_MIN).max(self.round_trip.saturating_mul(ROUND_TRIPS_IN_STEP))
    }
}

#[cfg(test)]
mod tests {
    use super::{
        SilenceVerdict::{Ask, GiveUp, Wait},
        *,
    };

    const HEARTBEAT: Duration = Duration::from_millis(41_250);

    /// A watch after four seconds at this rate, and the time of its last payload.
    fn at_rate(per_second: u32) -> (SilenceWatch, Instant) {
        let mut now = Instant::now();
        let mut watch = SilenceWatch::new(now);
        for _ in 0..4 * per_second {
            now += Duration::from_secs(1) / per_second;
            watch.received(now);
        }
        (watch, now)
    }

    /// Counts steps until the verdict is `wanted`, and returns that time.
    fn until(watch: &mut SilenceWatch, wanted: SilenceVerdict) -> Option<Instant> {
        loop {
            let now = watch.step_ends(HEARTBEAT)?;
            if watch.end_step(now, true) == wanted {
                return Some(now);
            }
        }
    }

    #[test]
    fn a_connection_is_given_up_when_discords_buffer_is_half_full() {
        let tenths = [10, 40, 100, 350, 660, 5_000].map(|rate| {
            let (mut watch, last) = at_rate(rate);
            let silence = until(&mut watch, GiveUp).map(|at| (at - last).as_secs_f64());
            (silence.map(|seconds| (seconds * 10.0).round() as u32), watch.is_urgent())
        });

        let busy = [(Some(175), false), (Some(50), true), (Some(27), true), (Some(27), true)];
        assert_eq!(tenths[..2], [(None, false); 2]);
        assert_eq!(tenths[2..], busy);
    }

    #[test]
    fn a_shard_with_few_guilds_is_busy_at_a_lower_rate() {
        let now = Instant::now();
        let mut watch = SilenceWatch { buffer: ReplayBuffer::of(4), ..SilenceWatch::new(now) };
        (0..=40).for_each(|nth| _ = watch.received(now + Duration::from_millis(100) * nth));

        let silence = until(&mut watch, GiveUp).unwrap() - (now + Duration::from_secs(4));

        assert_eq!(silence, Duration::from_secs(15));
    }

    #[test]
    fn a_burst_makes_no_shard_busy() {
        let now = Instant::now();
        let mut watch = SilenceWatch::new(now);

        (0..2_500).for_each(|nth| _ = watch.received(now + Duration::from_micros(300) * nth));

        assert_eq!(watch.step_ends(HEARTBEAT), None);
    }

    #[test]
    fn a_lull_costs_a_few_heartbeats() {
        let (mut watch, _) = at_rate(660);

        let answered = std::iter::from_fn(|| until(&mut watch, Ask).map(|at| watch.received(at)));

        assert!((1..=3).contains(&answered.take(10).count()));
    }

    #[test]
    fn a_pause_of_the_process_counts_as_one_step() {
        let (mut watch, _) = at_rate(660);
        let woken = until(&mut watch, Ask).unwrap() + Duration::from_secs(30);

        assert_eq!(watch.end_step(woken, true), Wait);

        assert_eq!(until(&mut watch, GiveUp), Some(woken + 5 * STEP_MIN));
    }

    #[test]
    fn a_long_round_trip_gets_more_time_and_hurries_no_move() {
        let (mut watch, _) = at_rate(660);
        watch.round_trip = Duration::from_millis(500);

        let asked = until(&mut watch, Ask).unwrap();
        let ended = until(&mut watch, GiveUp).unwrap();

        assert_eq!((ended - asked, watch.is_urgent()), (12 * watch.round_trip, false));
    }

    #[test]
    fn a_connection_that_may_not_send_is_not_given_up() {
        let (mut watch, now) = at_rate(660);

        let verdicts = (1..100).map(|nth| watch.end_step(now + nth * STEP_MIN, false));

        assert!(Vec::from_iter(verdicts).iter().all(|verdict| *verdict == Wait));
    }
}
