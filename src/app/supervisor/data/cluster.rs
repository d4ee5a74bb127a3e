//! Keeps the list up to date, saved and known to the cluster, and follows `apolo start --on`.

use std::{future::pending, time::Duration};

use tokio::time::{sleep, timeout};

use super::{DataFiles, list::DataList, saved};
use crate::app::node::CopyHost;
use crate::app::supervisor::Supervisor;
use apolo_base::config::DeployOrder;
use apolo_base::hooks::{PlantedFault, is_planted, spawn_blocking};
use apolo_base::log::{info, warn};
use apolo_consensus::state::State;
use apolo_consensus::state::copies::{DataKind, HostData};

/// How often to look. A deploy, a move and the node's stop look at once.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// How long a node that stops waits for its last look, and for its commit or its save. A disk may be stalled.
const LAST_WORK_WITHIN: Duration = Duration::from_secs(2);

/// The pause after a save that has failed.
const SAVE_AGAIN_AFTER: Duration = Duration::from_secs(30);

impl Supervisor {
    /// Looks at the bot's files again and again, and saves the list when it changes.
    pub(in crate::app::supervisor) async fn keep_data_list(&self, host: &CopyHost) -> ! {
        let looking = async {
            loop {
                let revision = host.copies().revision;
                self.follow_handover(host);
                self.data.look().await;
                self.report_data(host);
                let next_plan = host.wait_for(|copies| (copies.revision != revision).then_some(()));
                let _ = timeout(LOOK_EVERY, next_plan).await;
            }
        };
        let saving = async {
            let mut changes = self.data.changes.subscribe();
            // The list may have come from the state, because its file was damaged.
            if !self.data.is_empty() {
                changes.mark_changed();
            }
            while changes.changed().await.is_ok() {
                self.report_data(host);
                if !self.save_data_list().await {
                    sleep(SAVE_AGAIN_AFTER).await;
                    changes.mark_changed();
                }
            }
            pending().await
        };
        // The saving must subscribe before the first look.
        tokio::select! {
            biased;
            never = saving => never,
            never = looking => never,
        }
    }

    /// Call this before the node's first report. The state has what a full disk has kept from being saved.
    pub(in crate::app::supervisor) fn restore_data_list(&self, host: &CopyHost) {
        self.follow_handover(host);
        let state = host.state();
        let mut known = self.data.known();
        let folder = known.folder.clone();
        if let Some(reported) = state.data_of(host.id())
            && reported.handover == known.list.handover
        {
            known.list.adopt(&reported.files, &folder);
        }
        drop(known);
        self.report_data(host);
    }

    /// Drops the list if `apolo start --on` has chosen another node, and else takes the one that was handed over. Call
    /// this before a copy starts.
    pub(in crate::app::supervisor) fn follow_handover(&self, host: &CopyHost) {
        let state = host.state();
        let mut known = self.data.known();
        // A node that has just started may have an older state than its list.
        if state.handover() <= known.list.handover {
            return;
        }
        let folder = known.folder.clone();
        if let Some(handed) = state.data_of(host.id()) {
            known.list.adopt(&handed.files, &folder);
        } else {
            if !known.list.files().is_empty() {
                info!(
                    "the bot was started on another node, so its files on this machine no longer count"
                );
            }
            known.list = DataList::default();
            // An old process may still save.
            known.processes.clear();
        }
        known.list.handover = state.handover();
        self.data.changes.send_replace(());
    }

    /// The node is about to announce its stop, or the end of a copy. The leader must know by then whether the bot may move.
    pub(in crate::app::supervisor) async fn commit_data_list(&self, host: &CopyHost) {
        let committed = async {
            self.data.look().await;
            self.report_data(host);
            let data = self.host_data.borrow().clone();
            if data.stays || data.stops_first {
                host.commit_data(data).await;
            }
        };
        let _ = timeout(LAST_WORK_WITHIN, committed).await;
    }

    /// The bot has ended for good, and may have saved at its exit.
    pub(in crate::app::supervisor) async fn close_data_list(&self) {
        let saved = async {
            self.data.look().await;
            if !self.data.is_empty() {
                self.save_data_list().await;
            }
        };
        let _ = timeout(LAST_WORK_WITHIN, saved).await;
    }

    /// Returns whether that has worked.
    async fn save_data_list(&self) -> bool {
        let Some(node) = &self.node else { return true };
        let data_dir = node.data_dir.clone();
        let data = self.data.clone();
        let save = move || {
            // A save that was cancelled may still run, and must not overwrite a later one.
            let _only_one = data.saving.lock();
            let json = data.known().list.to_json();
            saved::save(&data_dir, &json)
        };
        let Ok(Err(error)) = spawn_blocking(save).await else { return true };
        warn!(%error, "can't save the list of the bot's data files in the data directory");
        false
    }

    /// Derives from the list what this node tells the cluster.
    fn report_data(&self, host: &CopyHost) {
        let state = host.state();
        let data = self.host_data_in(&state);
        let first = data.files.first().map(|file| file.path.clone());
        // Until the state has the list, the bot acts as under `--bot-moves never`.
        let stays_by_findings = data.stays && host.has_copy() && state.data_of(host.id()).is_none();
        let is_left_behind = !data.stays && self.rules.moves.is_none() && !host.is_alone();
        let data_file = if stays_by_findings || is_left_behind { first } else { None };
        let keeps_copies = stays_by_findings || self.rules.moves == Some(false);

        self.findings.send_if_modified(|findings| {
            let is_new = findings.data_file != data_file || findings.keeps_copies != keeps_copies;
            findings.data_file = data_file;
            findings.keeps_copies = keeps_copies;
            is_new
        });
        self.host_data.send_if_modified(|reported| {
            let is_new = *reported != data;
            *reported = data;
            is_new
        });
    }

    fn host_data_in(&self, state: &State) -> HostData {
        let known = self.data.known();
        let files = known.list.reported(&known.folder);
        let first = files.first().map(|file| file.kind);
        // Several copies need several machines, and a pod's files end with the pod.
        let follows_files = state.copies().wanted().count() == 1
            && !self.rules.is_in_pod
            && !is_planted(PlantedFault::ForgottenData);
        HostData {
            handover: known.list.handover,
            stays: follows_files
                && matches!(first, Some(DataKind::Held | DataKind::Database))
                && self.rules.moves != Some(true),
            stops_first: follows_files
                && first == Some(DataKind::Held)
                && self.rules.order != DeployOrder::StartFirst,
            files,
        }
    }
}

impl DataFiles {
    fn is_empty(&self) -> bool {
        self.known().list.files().is_empty()
    }
}
