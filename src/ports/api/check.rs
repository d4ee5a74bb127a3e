//! Decides for an outside monitor whether the bot is served: `/ready?for=bot` and `apolo status --check`. Pure.

use super::{
    CopyStatus, Readiness, StatusView, TroubleKind,
    causes::{all_troubles, causes},
    ready::condition,
};
use apolo_base::model::HealthStatus::{self, Critical};

/// A deploy or a failover takes less. For this long, its missing shards and its starting bot fail no check.
const RECOVERS_WITHIN_MS: u64 = 30_000;

/// The word with which `apolo status` begins. Unlike [`StatusView::verdict`], it counts the node's failing conditions.
#[must_use]
pub fn overall_verdict(view: &StatusView) -> HealthStatus {
    let levels = all_troubles(view).into_iter().map(|trouble| trouble.level);
    levels.fold(view.verdict(), |worst, level| {
        std::cmp::max_by_key(worst, level, |level| *level as u8)
    })
}

/// Fails while the verdict is critical, with the worst cause.
#[must_use]
pub fn bot_readiness(view: &StatusView) -> Readiness {
    let is_critical = overall_verdict(view) == Critical;
    let ready = !is_critical || is_recovering(view);
    let detail = || match causes(view).into_iter().next() {
        Some(cause) if is_critical && ready => format!("recovering: {}", cause.text),
        Some(cause) if is_critical => cause.text,
        _ => "nothing is critical".to_owned(),
    };
    Readiness { ready, conditions: vec![condition("bot", ready, detail)], notes: Vec::new() }
}

/// Whether the status shows only what every deploy or failover shows for some seconds.
fn is_recovering(view: &StatusView) -> bool {
    let copies = view.gateway.as_ref().and_then(|gateway| gateway.copies.as_ref());
    let is_starting = copies.map_or_else(
        || view.has_trouble(TroubleKind::Lost),
        |copies| copies.rows.iter().all(|row| row.status != CopyStatus::Crashed),
    );
    view.unserved_ms.is_some_and(|ms| ms < RECOVERS_WITHIN_MS)
        && all_troubles(view).iter().all(|trouble| match trouble.kind() {
            TroubleKind::ShardsDown => true,
            TroubleKind::NoBot => is_starting,
            TroubleKind::BotCrashes => false,
            _ => trouble.level != Critical,
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{CopiesView, CopyRow, CrashLoop, Diagnosis, sample_gateway, sample_view};

    /// A view in which the only copy has this status, and the bot has been away for a second.
    fn without_bot(status: CopyStatus) -> StatusView {
        let mut gateway = sample_gateway(1);
        let rows = vec![CopyRow { status, ..CopyRow::default() }];
        gateway.copies = Some(CopiesView { rows, ..CopiesView::default() });
        let troubles = vec![Diagnosis::NoBot { starts_bot: true }.trouble()];
        StatusView { troubles, gateway: Some(gateway), unserved_ms: Some(1_000), ..sample_view(1) }
    }

    #[test]
    fn a_deploy_or_a_failover_fails_the_check_only_if_it_lasts() {
        let mut without_shards = StatusView { unserved_ms: Some(1_000), ..sample_view(1) };
        without_shards.health.iter_mut().for_each(|health| {
            health.status = Critical;
            health.ready_shards = 0;
        });

        for view in [without_bot(CopyStatus::Starting), without_shards] {
            assert!(overall_verdict(&view) == Critical && bot_readiness(&view).ready);
            let unserved_ms = Some(RECOVERS_WITHIN_MS);
            assert!(!bot_readiness(&StatusView { unserved_ms, ..view }).ready);
        }
    }

    #[test]
    fn a_crash_fails_the_check_at_once_with_its_cause() {
        assert!(!bot_readiness(&without_bot(CopyStatus::Crashed)).ready);
        let mut view = without_bot(CopyStatus::Starting);

        view.troubles.push(Diagnosis::BotCrashes(&CrashLoop::default()).trouble());

        let Readiness { ready, conditions, .. } = bot_readiness(&view);
        assert!(!ready && conditions[0].detail.starts_with("the bot crashes at each start"));
    }

    #[test]
    fn a_missing_lease_fails_the_check_and_a_stopped_bot_does_not() {
        let view = StatusView { unserved_ms: Some(0), ..sample_view(1) };
        assert!(!bot_readiness(&StatusView { lease: false, ..view.clone() }).ready);

        let troubles = vec![Diagnosis::BotStopped.trouble()];
        assert!(bot_readiness(&StatusView { troubles, ..view }).ready);
    }
}
