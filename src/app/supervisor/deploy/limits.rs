//! Ends a trial soon while no old process answers. A failure ends no process: only `apolo ship` has a way back.

use std::{future::pending, time::Duration};

use super::{DeployError, trial::READY_WITHIN};
use crate::app::supervisor::{Supervisor, process::StartedProcess};

/// A login may take this many times as long as the last good start.
const SLOWER_MAX: u32 = 3;

/// It may always take this long, because a machine can be busy, or a database slow.
const LOGIN_WITHIN_MIN: Duration = Duration::from_secs(45);

impl Supervisor {
    /// Waits until a new process is late for its login, or has been blocked for too long. `timeout` is that of the caller.
    pub(in crate::app::supervisor) fn until_overdue(
        &self,
        new: &StartedProcess,
        timeout: Option<Duration>,
    ) -> impl Future<Output = DeployError> + use<> {
        let login_within = login_limit(timeout, self.good_starts.of(new.claims.start.shard));
        let has_logged_in = new.claims.watch_login();
        // A bot on the WebSocket API never logs in.
        let awaits_login = !new.has_connected() && new.claims.uses_gateway();
        let late = new.claims.time_limit(login_within);
        let no_login = async move {
            late.await;
            if !awaits_login || has_logged_in() {
                return pending().await;
            }
            DeployError::NoLogin(login_within)
        };

        let mut silence = new.silence.subscribe();
        let answer_within = self.rules.trial.timeout();
        let blocked = async move {
            let Some(limit) = answer_within else { return pending().await };
            let has_ended = silence.wait_for(|silent| *silent >= limit).await.is_err();
            if has_ended { pending().await } else { DeployError::Blocked(limit) }
        };
        async move {
            tokio::select! {
                biased;
                reason = blocked => reason,
                reason = no_login => reason,
            }
        }
    }
}

fn login_limit(timeout: Option<Duration>, good_start: Option<Duration>) -> Duration {
    let usual = good_start.map(|took| LOGIN_WITHIN_MIN.max(took.saturating_mul(SLOWER_MAX)));
    timeout.or(usual).unwrap_or(READY_WITHIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_may_take_three_good_starts_unless_the_caller_says_otherwise() {
        let limit = |timeout: Option<u64>, good_start: Option<u64>| {
            let [timeout, good_start] =
                [timeout, good_start].map(|span| span.map(Duration::from_secs));
            login_limit(timeout, good_start).as_secs()
        };

        assert_eq!(limit(None, Some(2)), 45);
        assert_eq!(limit(None, Some(40)), 120);
        assert_eq!(limit(None, None), 900);
        assert_eq!(limit(Some(10), Some(40)), 10);
        assert_eq!(limit(Some(3_600), None), 3_600);
    }
}
