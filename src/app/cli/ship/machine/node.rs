//! The requests to the node that runs in the bot's folder.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    fs::{self, File},
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::{bot_path, channel::Reporter};
use crate::app::cli::{
    CommandFailure,
    client::ApiClient,
    configure::configure,
    deploy::{self, DeployUpdate},
    replace::{self, ReplacementEnd},
    ship::{
        cluster::Cluster,
        protocol::{BotStop, BuildSettings, Commit, NextProcess, Report},
    },
    stop,
};
use crate::app::node::{SHIP_NAMESPACE, ShipStop};
use apolo_base::config::{ClientFlags, Config};
use apolo_base::data_dir::{self, PASSED_COMMIT};
use apolo_base::model::whole_millis;
use apolo_ports::api::{
    DeployOptions, Expected, KvAsk, KvDone, KvRequest, KvRow, KvText, ReplacementView,
};

/// More nodes than a cluster has.
const NOTES_MAX: usize = 1_000;

const LOOK_EVERY: Duration = Duration::from_millis(250);

/// How long a node may lack its lease. An election takes less.
const LEASE_WITHIN: Duration = Duration::from_secs(15);

/// How long a dead machine's copy may take to move.
const MOVES_WITHIN: Duration = Duration::from_secs(30);

/// A trial takes this long at least.
const TRIAL: Duration = Duration::from_secs(5);

/// What a step of a deploy needs besides the new process's start: its trial, and the old one's last events.
const TRIAL_AND_STOP: Duration = Duration::from_secs(20);

pub(super) struct OwnNode {
    config: Config,
    /// How long a process may take to start.
    limit: Duration,
    /// How long the node lets it take to log in. `None` leaves that to the node.
    login_limit: Option<Duration>,
    /// While this is open, the node does not end this run's stop of the bot.
    stop_lock: Option<File>,
    reporter: Reporter,
    /// The status repeats its warnings after each process that is replaced.
    shown_warnings: RefCell<BTreeSet<DeployUpdate>>,
}

impl OwnNode {
    pub(super) fn new(build: &BuildSettings, reporter: Reporter) -> Result<Self, CommandFailure> {
        let config = configure(ClientFlags::default())?;
        Ok(Self {
            config,
            limit: build.limit,
            login_limit: build.login_limit,
            stop_lock: None,
            reporter,
            shown_warnings: RefCell::default(),
        })
    }

    /// `--timeout` was meant for the new code, so the way back does without it.
    pub(super) const fn end_trial(&mut self) {
        self.login_limit = None;
    }

    /// The last commit that has passed a trial on this node.
    pub(super) fn passed_commit(&self) -> Option<Commit> {
        fs::read_to_string(self.passed_file()).ok()?.try_into().ok()
    }

    /// Corrects that note, because a run may take a commit back that has passed, or bring one without a trial here.
    pub(super) fn replace_passed_commit(&self, commit: &Commit) {
        if self.passed_commit().is_some_and(|noted| noted != *commit) {
            // The note matters only after a later pull by hand.
            let _ = fs::write(self.passed_file(), commit.id());
        }
    }

    /// The folders in which the bot finds its programs.
    pub(super) async fn bot_path(&self, bot_folder: &Path) -> Option<String> {
        bot_path::of_node(&self.config.data_dir, bot_folder).await
    }

    pub(super) fn usual_name(&self) -> String {
        self.config.name.clone()
    }

    /// A node without a lease may not know where the bot runs.
    pub(super) async fn look(&self) -> Result<Cluster, String> {
        let late = Instant::now() + LEASE_WITHIN;
        while Instant::now() < late {
            let view = self.client()?.view().await.map_err(|failure| failure.message())?;
            if view.lease {
                return Ok(Cluster::of(view));
            }
            sleep(LOOK_EVERY).await;
        }
        Err("its node has no lease; `apolo status` there says why".to_owned())
    }

    pub(super) async fn await_moves(&self, nodes: &[String]) -> Result<Cluster, String> {
        let late = Instant::now() + MOVES_WITHIN;
        let mut has_told = false;
        loop {
            let cluster = self.look().await?;
            let stuck =
                cluster.copies.iter().find(|copy| copy.is_lost || nodes.contains(&copy.node));
            let Some(copy) = stuck else { return Ok(cluster) };
            if Instant::now() >= late {
                return Ok(cluster);
            }
            if !std::mem::replace(&mut has_told, true) {
                self.reporter.doing(format!("waiting for the bot to leave {}", copy.node)).await;
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Replaces the process of a bot shard on this node.
    pub(super) async fn replace(
        &self,
        bot_shard: u32,
        is_urgent: bool,
    ) -> Result<NextProcess, String> {
        let client = self.client()?;
        let Some(begun) = self.begin_replacement(&client, bot_shard, is_urgent).await? else {
            return Ok(NextProcess::Moved(bot_shard));
        };
        let show = async |update| {
            self.show(update).await;
            Ok(())
        };
        let ended = timeout(
            self.step_limit(&client).await,
            replace::follow(&client, &begun, self.options(is_urgent), &show),
        )
        .await;
        for warning in deploy::warnings(&replace::copies(&client).await) {
            let is_new = self.shown_warnings.borrow_mut().insert(warning.clone());
            if is_new {
                self.show(warning).await;
            }
        }
        match ended.map_err(|_| self.too_slow())?.map_err(|failure| failure.message())? {
            ReplacementEnd::Done => Ok(NextProcess::Replaced(bot_shard)),
            ReplacementEnd::Moved => Ok(NextProcess::Moved(bot_shard)),
        }
    }

    pub(super) async fn deploy(&self, is_urgent: bool) -> Result<(), String> {
        self.reporter.doing("deploying").await;
        let (progress, mut steps) = watch::channel(());
        let show = async |update| {
            progress.send_replace(());
            self.show(update).await;
            Ok(())
        };
        let client = self.client()?;
        // The deploy reports each process that it begins to replace.
        let step_limit = self.step_limit(&client).await;
        let stalled = async { while timeout(step_limit, steps.changed()).await.is_ok() {} };
        tokio::select! {
            deployed = deploy::follow(&client, self.options(is_urgent), show) => deployed.map_err(|failure| failure.message()),
            () = stalled => Err(self.too_slow()),
        }
    }

    pub(super) async fn keep_processes(&self) -> Result<(), String> {
        self.change(&["deploy", "keep"]).await.map(drop)
    }

    /// Unless the stop is the owner's, it ends with this process at the latest.
    pub(super) async fn stop(&mut self, stop: BotStop) -> Result<(), String> {
        self.reporter.doing("stopping the bot").await;
        if stop != BotStop::ByTheOwner {
            self.lock_stop().await?;
        }
        let client = self.change(&["stop"]).await?;
        stop::until_stopped(&client).await.map(drop).map_err(|failure| failure.message())
    }

    /// Ends `apolo stop`, and waits until the bot is ready.
    pub(super) async fn resume(&self) -> Result<(), String> {
        self.reporter.doing("starting the bot").await;
        let client = self.client()?;
        client.start(self.options(false)).await.map_err(|failure| failure.message())?;
        let started = timeout(self.limit + TRIAL_AND_STOP, stop::until_started(&client)).await;
        started.map_err(|_| self.too_slow())?.map(drop).map_err(|failure| failure.message())
    }

    /// The same, and then waits for the verdict of each copy's trial.
    pub(super) async fn start(&self) -> Result<(), String> {
        tokio::select! {
            resumed = self.resume() => resumed?,
            why = self.trial_failure() => return Err(why),
        }
        let ready = self.look().await?;
        let began = Instant::now();
        while began.elapsed() < self.limit + TRIAL_AND_STOP {
            sleep(LOOK_EVERY).await;
            let now = self.look().await?;
            if now.has_started_since(&ready) {
                return Err("the bot has ended soon after its start; `apolo logs` shows why".into());
            }
            if let Some(why) = now.running().find_map(|copy| copy.trial_failure.as_ref()) {
                return Err(format!("{why}; see `apolo logs`"));
            }
            if began.elapsed() >= TRIAL && !now.running().any(|copy| copy.is_on_trial) {
                return Ok(());
            }
        }
        Err(self.too_slow())
    }

    pub(super) async fn drain(&self, node: &str) -> Result<(), String> {
        let cluster = self.look().await?;
        if cluster.has_copy_on(node) {
            let text = format!(
                "{node} is not drained, because the bot runs there and would leave its files"
            );
            self.reporter.doing(text).await;
        } else if cluster.members.iter().any(|member| member.name == node && !member.stays_drained)
        {
            self.reporter.doing(format!("draining {node}, until it has the code")).await;
            // The note comes first, so that no drain is forgotten.
            let key = node.to_owned();
            let value = KvText::Text("drained".to_owned());
            let note = KvAsk::Put { key, value, ttl_ms: None, expected: Expected::Anything };
            self.ask::<KvDone>(note).await?;
            self.change(&["drain", node]).await?;
        }
        Ok(())
    }

    pub(super) async fn undrain(&self, except: &[String]) -> Result<(), String> {
        let cluster = self.look().await?;
        let list =
            KvAsk::List { prefix: String::new(), after: None, most: NOTES_MAX, local: false };
        for KvRow { key, .. } in self.ask::<Vec<KvRow>>(list).await? {
            if except.contains(&key) {
                continue;
            }
            if cluster.members.iter().any(|member| member.name == key) {
                self.reporter.doing(format!("undraining {key}")).await;
                self.change(&["undrain", &key]).await?;
            }
            self.ask::<KvDone>(KvAsk::Delete { key, expected: Expected::Anything }).await?;
        }
        Ok(())
    }

    /// Tells the node that the next stop is this run's. If the bot is stopped already, that may be the owner's stop.
    async fn lock_stop(&mut self) -> Result<(), String> {
        let now = self.look().await?;
        let switches = now.switches + u32::from(!now.is_stopped);
        let stop = ShipStop { node: now.own_id, switches };
        let data_dir = data_dir::locate(&self.config.data_dir);
        if now.is_stopped && !stop.find(&data_dir).is_ok_and(|file| file.is_some()) {
            return Ok(());
        }
        self.stop_lock = None;
        match stop.lock(&data_dir) {
            Ok(lock) => self.stop_lock = Some(lock),
            // A full disk must not prevent the way back.
            Err(error) => {
                let warning = format!(
                    "can't note the stop in {} ({error}); if this run is killed, run `apolo start`",
                    data_dir.display()
                );
                self.show(DeployUpdate::Warning(warning)).await;
            }
        }
        Ok(())
    }

    /// Waits until a process has failed the trial of its start, and says why. One that hangs never gets ready.
    async fn trial_failure(&self) -> String {
        loop {
            sleep(LOOK_EVERY).await;
            if let Ok(now) = self.look().await
                && let Some(why) = now.running().find_map(|copy| copy.trial_failure.as_ref())
            {
                return format!("{why}; see `apolo logs`");
            }
        }
    }

    /// The node refuses while the copy moves. `None` if it has left, or takes too long for that.
    async fn begin_replacement(
        &self,
        client: &ApiClient,
        bot_shard: u32,
        is_urgent: bool,
    ) -> Result<Option<ReplacementView>, String> {
        let late = Instant::now() + MOVES_WITHIN;
        loop {
            let refusal = match replace::begin(client, bot_shard, self.options(is_urgent)).await {
                Ok(begun) => return Ok(Some(begun)),
                Err(refusal) => refusal,
            };
            sleep(LOOK_EVERY).await;
            let now = self.look().await?;
            if !now.running_here().any(|copy| copy.bot_shard == bot_shard) {
                return Ok(None);
            }
            if Instant::now() >= late {
                return if now.is_moving(bot_shard) { Ok(None) } else { Err(refusal.message()) };
            }
        }
    }

    async fn show(&self, update: DeployUpdate) {
        let line = match update {
            // The other machines get the commit next.
            DeployUpdate::OtherCode(_) => return,
            DeployUpdate::Warning(warning) => format!("warning: {warning}"),
            DeployUpdate::Line(line) => line.replace('\t', "    "),
        };
        self.reporter.send(Report::Output(line)).await;
    }

    fn options(&self, is_urgent: bool) -> DeployOptions {
        DeployOptions { is_urgent, timeout_ms: self.login_limit.map(whole_millis) }
    }

    fn passed_file(&self) -> PathBuf {
        data_dir::locate(&self.config.data_dir).join(PASSED_COMMIT)
    }

    /// How long the replacement of one process may take. `--timeout` limits only its start.
    async fn step_limit(&self, client: &ApiClient) -> Duration {
        let copies = replace::copies(client).await;
        let stop_ms = copies.stop_delay_ms.into_iter().chain(copies.stop_timeout_ms).sum();
        self.limit + TRIAL_AND_STOP + Duration::from_millis(stop_ms)
    }

    fn too_slow(&self) -> String {
        format!("the new process is not ready after {} s; see --timeout", self.limit.as_secs())
    }

    async fn ask<T: serde::de::DeserializeOwned>(&self, ask: KvAsk) -> Result<T, String> {
        let request = KvRequest { namespace: SHIP_NAMESPACE.to_owned(), ask };
        self.client()?.post(&["kv"], &request).await.map_err(|failure| failure.message())
    }

    async fn change(&self, path: &[&str]) -> Result<ApiClient, String> {
        let client = self.client()?;
        client.change(path).await.map_err(|failure| failure.message())?;
        Ok(client)
    }

    /// Never an `apolo dev` that runs in the same folder.
    fn client(&self) -> Result<ApiClient, String> {
        ApiClient::new(&self.config).map_err(|failure| failure.message())
    }
}
