//! Proposes an empty batch when time alone brings something to do: keys that expire, or delayed jobs that are due. Any
//! other batch brings the time too, so this is only needed while there is none.

use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval, sleep};

use apolo_base::log::debug;
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::{Command, State};

/// The pause between two of these batches. So what is due shortly after one another is done together, at most this much
/// later.
const EVERY: Duration = Duration::from_millis(50);

/// Work that the leader proposes once it is due.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DueWork {
    /// When there is something to do next, in milliseconds of logical time. 0 means at once, without a pause.
    pub(crate) next: fn(&State) -> Option<u64>,
    /// A batch that contains only the time.
    pub(crate) batch: fn() -> Command,
    /// How often the logical time is committed while something waits for it. A new leader continues from the committed
    /// time, so a change of leader delays what is due by at most this much.
    pub(crate) tick: Duration,
}

impl DueWork {
    /// Runs until Raft stops.
    pub(crate) async fn run(self, raft: RaftHandle) {
        let mut states = raft.states();
        let mut leadership = raft.leadership();
        let mut ticks = interval(self.tick);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let due = (self.next)(&states.borrow_and_update());
            leadership.borrow_and_update();
            // The first call in a term starts that term's clock, so this is needed even if nothing is due.
            let wait = raft.logical_now().and_then(|(term, now_ms)| {
                due.map(|due| (term, Duration::from_millis(due.saturating_sub(now_ms))))
            });
            match wait {
                Some((term, Duration::ZERO)) => {
                    let done = raft.propose_in(term, (self.batch)()).await;
                    if let Err(error) = &done {
                        debug!(%error, "could not do yet what is due");
                    }
                    if done.is_err() || due != Some(0) {
                        sleep(EVERY).await;
                    }
                }
                Some((term, left)) => {
                    tokio::select! {
                        changed = states.changed() => if changed.is_err() { return },
                        changed = leadership.changed() => if changed.is_err() { return },
                        () = sleep(left) => {}
                        _ = ticks.tick() => drop(raft.propose_in(term, (self.batch)()).await),
                    }
                }
                None => {
                    tokio::select! {
                        changed = states.changed() => if changed.is_err() { return },
                        changed = leadership.changed() => if changed.is_err() { return },
                    }
                }
            }
        }
    }
}
