//! Runs `--check`, and watches the processes with the new code meanwhile.

use std::{pin::pin, time::Duration};

use tokio::time::sleep;

use super::{Machines, Prepared};
use crate::app::cli::ship::{check::CheckSubject, cluster::Cluster, protocol::Step};

/// How often to look. A check may take minutes, and a bot that keeps crashing is down meanwhile.
const LOOK_EVERY: Duration = Duration::from_secs(1);

impl<M: Machines> Prepared<'_, M> {
    /// Runs `--check`, unless the run has nothing left to change. Returns what the machine's node says afterwards.
    pub(super) async fn check(&self, nth: usize) -> Result<Cluster, String> {
        let shipment = &self.shipment;
        let commit = &self.release.commit;
        let before: Cluster = shipment.ask(nth, Step::Look).await?;
        let Some(command) = &self.check else { return Ok(before) };
        if shipment.machines.iter().all(|machine| machine.has(commit)) {
            return Ok(before);
        }
        let subject = CheckSubject {
            commit: commit.clone(),
            node: shipment.machines[nth].name(),
            bot_shards: before.running_here().map(|copy| copy.bot_shard).collect(),
        };
        let mut check = pin!(shipment.links.check(command, &subject));
        loop {
            tokio::select! {
                biased;
                checked = &mut check => break checked?,
                () = async { sleep(LOOK_EVERY).await } => {}
            }
            if shipment.machines[nth].is_connected.get()
                && let Ok(now) = shipment.ask(nth, Step::Look).await
            {
                self.check_alive(&now, &before)?;
            }
        }
        // Without its connection, the machine has gone back, and the check may have judged the old code.
        let now = shipment.ask(nth, Step::Look).await?;
        self.check_alive(&now, &before)?;
        Ok(now)
    }

    fn check_alive(&self, now: &Cluster, before: &Cluster) -> Result<(), String> {
        let ended = if self.has_stages {
            Cluster::first_ended(now.running_here(), before)
        } else {
            Cluster::first_ended(now.running(), before)
        };
        ended.map_or(Ok(()), |copy| {
            Err(format!("the bot has ended on {} during the check; see `apolo logs`", copy.node))
        })
    }
}
