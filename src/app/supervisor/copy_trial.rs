//! Gives a new copy the trial of a deploy, while the copy that it is to replace runs on another node.
//!
//! The copy reports that it is ready only when it has passed, so the leader keeps the old one until then. A copy that
//! fails ends, and the old one gets its claims back.

use super::{
    BotEnd,
    deploy::{DeployError, failed},
    phase::{CopyTrial, Outcome, Trial, Verdict},
    task::Supervision,
};
use apolo_base::log::{info, warn};

impl Supervision {
    /// Waits until the copy's trial is due. `None` if the running process needs none.
    ///
    /// A move tries the first process that logs in, if the old copy still gets events by then. An end before the login
    /// disturbs nothing, so it is left to the usual restarts.
    pub(super) async fn until_copy_trial(&mut self) -> Option<Outcome> {
        let trial = self.options.trial?;
        if trial == CopyTrial::Release {
            return Some(Outcome::Needs(Trial::Copy(trial)));
        }
        let new = self.running.as_mut()?;
        let bypass = new.until_bypass();
        let bypasses = tokio::select! {
            biased;
            login = new.until(|claims| !claims.observation().lacks_all_connections) => match login {
                Ok(()) => false,
                Err(_) => return None,
            },
            () = bypass => true,
        };
        if !new.claims.has_rival() {
            self.options.trial = None;
            return None;
        }
        if bypasses {
            return Some(Outcome::Failed(DeployError::Bypasses));
        }
        // The old copy may have just taken its claims back from an earlier successor.
        self.supervisor.node.allow_takeovers().await;
        Some(Outcome::Needs(Trial::Copy(trial)))
    }

    pub(super) fn judge_copy(
        &mut self,
        trial: CopyTrial,
        result: Result<(), DeployError>,
    ) -> Verdict {
        let Err(reason) = result else {
            self.options.trial = None;
            if trial == CopyTrial::Release {
                info!("this node's release of the bot has passed its trial");
            }
            return Verdict::Passed;
        };
        let works = matches!(reason, DeployError::Replaced);
        self.end = BotEnd::FailedTrial(reason.to_string());
        if trial == CopyTrial::Release {
            failed("the bot keeps its old release", reason);
        } else {
            warn!("the bot does not move to this node, because it has failed its trial: {reason}");
            metrics::counter!("apolo_bot_crashes_total").increment(1);
        }
        Verdict::Failed { works }
    }
}
