//! Gives a new copy the trial of a deploy, while the copy that it is to replace runs on another node.
//!
//! The copy reports that it is ready only when it has passed, so the leader keeps the old one until then. A copy that
//! fails ends, and the old one gets its claims back.

use super::{
    deploy::{DeployError, DeployRequests, failed, try_process},
    readiness::ProcessClaims,
    restart::Supervision,
};
use apolo_base::log::{info, warn};

/// Why a copy has a trial.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum CopyTrial {
    /// Its node has a new release.
    Release,
    /// It takes over from a copy that may work.
    Move,
}

impl Supervision {
    /// Tries the first process of a new release.
    pub(super) async fn try_release(
        &mut self,
        later: &mut DeployRequests,
    ) -> Result<(), DeployError> {
        self.try_copy(later).await.map_err(|it| failed("the bot keeps its old release", it))?;
        info!("this node's release of the bot has passed its trial");
        Ok(())
    }

    /// Tries the first process that logs in, if the old copy still gets events by then. An end before the login disturbs
    /// nothing, so it is left to the usual restarts. It may be cancelled.
    pub(super) async fn try_move(&mut self) -> Result<(), DeployError> {
        let Some(new) = &mut self.running else { return Ok(()) };
        let bypass = new.until_bypass();
        let bypasses = tokio::select! {
            biased;
            login = new.until(|it| !it.signs().lacks_all_connections) => match login {
                Ok(()) => false,
                Err(_) => return Ok(()),
            },
            () = bypass => true,
        };
        if !new.claims.has_rival() {
            self.end_trial();
            return Ok(());
        }
        let tried = if bypasses {
            new.discard(false).await;
            Err(DeployError::Bypasses)
        } else {
            // The old copy may have just taken its claims back from an earlier successor.
            self.allow_takeovers().await;
            self.try_copy(&mut DeployRequests::none()).await
        };
        tried.inspect_err(|reason| {
            warn!("the bot does not move to this node, because it has failed its trial: {reason}");
            metrics::counter!("apolo_bot_crashes_total").increment(1);
        })
    }

    /// Ends the running process unless it passes.
    async fn try_copy(&mut self, later: &mut DeployRequests) -> Result<(), DeployError> {
        let new = self.running.as_mut().ok_or(DeployError::NeverReady)?;
        new.life.rule = self.supervisor.rules.trial;
        if let Err(reason) = try_process(new, later, ProcessClaims::is_ready).await {
            new.discard(matches!(reason, DeployError::Replaced)).await;
            return Err(reason);
        }
        self.end_trial();
        Ok(())
    }

    fn end_trial(&mut self) {
        self.options.trial = None;
        if let Some(process) = &mut self.running {
            process.life.rule = self.supervisor.rules.hangs;
        }
    }
}
