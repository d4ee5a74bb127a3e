//! Decides the order of the steps from their results. It has no input or output but [`Machines`].
//!
//! This file prepares a run, ends it, and has the order for a bot that is deployed as a whole. `stages.rs` has the order
//! for a bot with several processes, and `crashes.rs` ends that if they keep crashing. `check.rs` watches the bot during
//! `--check`.

mod build;
mod check;
mod crashes;
mod stages;
#[cfg(test)]
mod stages_tests;
#[cfg(test)]
mod tests;

use std::cell::Cell;

use futures_util::{StreamExt as _, future::join_all, stream};
use serde::de::DeserializeOwned;

use super::{
    check::CheckSubject,
    cluster::Cluster,
    protocol::{BotStop, Commit, FolderCode, Opened, Release, Revision, Step},
};
use stages::Pace;

/// Carries out steps, and shows each failure.
pub(super) trait Machines {
    /// [`Step::Open`] connects anew. Different machines may be asked at once.
    async fn ask(&self, nth: usize, step: Step) -> Result<serde_json::Value, StepError>;

    /// Sets the build's command for all later connections.
    fn choose_build(&mut self, command: &str);

    /// Runs the owner's check on this computer.
    async fn check(&self, command: &str, subject: &CheckSubject) -> Result<(), String>;

    fn warn(&self, warning: &str);
}

#[derive(Debug, thiserror::Error)]
pub(super) enum StepError {
    /// There is no connection, so the machine's state is unknown.
    #[error("{0}")]
    Unreachable(String),
    #[error("{0}")]
    Failed(String),
}

/// What the owner wants.
#[derive(Debug)]
pub(super) struct Order {
    pub(super) target: Target,
    pub(super) check: Option<String>,
    pub(super) stops: bool,
    /// Whether a build's command was given or remembered.
    pub(super) has_build: bool,
    /// Whether machines were. Otherwise the only one is the current folder.
    pub(super) has_machines: bool,
}

/// Why a run has not begun.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum Refusal {
    /// These nodes have the bot's command, and the owner has named no machines.
    UnnamedHosts(Vec<String>),
    Other(String),
}

impl From<String> for Refusal {
    fn from(why: String) -> Self {
        Self::Other(why)
    }
}

#[derive(Debug)]
pub(super) enum Target {
    Revision(Revision),
    Rollback,
}

#[derive(Debug, Eq, PartialEq)]
pub(super) enum Outcome {
    Shipped {
        commit: Commit,
        lacking: Vec<String>,
    },
    /// Every machine has the commit, but the last deploy of the whole bot has failed.
    Unfinished {
        commit: Commit,
        why: String,
    },
    Failed {
        commit: Commit,
        why: String,
        way_back: WayBack,
    },
}

/// What a failed run has left.
#[derive(Debug, Eq, PartialEq)]
pub(super) struct WayBack {
    /// The commit to which the bot's machine has returned.
    pub(super) commit: Commit,
    /// The machines that have not confirmed that they are back.
    pub(super) broken: Vec<String>,
    pub(super) bot: BotLeft,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum BotLeft {
    Started,
    Stopped,
    /// The run may have stopped it, and no node answers.
    Unknown,
}

#[derive(Debug, Default)]
struct Machine {
    label: String,
    /// The name of its node.
    node: Option<String>,
    /// As it was before any change. `None` if the machine was never reached.
    code: Option<FolderCode>,
    /// Whether it can keep a process that has survived a failed deploy.
    can_keep: bool,
    /// Whether its node has answered.
    has_node: bool,
    is_connected: Cell<bool>,
    /// Whether it had a copy of the bot at the beginning.
    runs_bot: bool,
    /// Whether it was told to try the commit.
    is_changed: Cell<bool>,
    /// Whether the commit has failed here, after it had passed elsewhere.
    has_failed: Cell<bool>,
}

struct Shipment<'a, M> {
    links: &'a mut M,
    machines: Vec<Machine>,
    /// The machine whose node has answered last.
    informant: Cell<usize>,
}

/// A machine whose folder has the commit.
struct UpdatedMachine {
    name: String,
    /// Whether a process there may have started from other code.
    needs_deploy: bool,
}

/// A run that has found the bot and the commit.
pub(super) struct Prepared<'a, M> {
    shipment: Shipment<'a, M>,
    before: Cluster,
    release: Release,
    /// The machine that tries the commit first.
    first: usize,
    /// The commit to go back to.
    passed: Commit,
    stop: BotStop,
    check: Option<String>,
    is_rollback: bool,
    /// Whether each machine replaces its own processes. Otherwise the bot is deployed as a whole.
    has_stages: bool,
}

/// Changes no file of the bot. The error says why the run is refused.
pub(super) async fn prepare<M: Machines>(
    links: &mut M,
    labels: Vec<String>,
    order: Order,
) -> Result<Prepared<'_, M>, Refusal> {
    let machines = labels.into_iter().map(|label| Machine { label, ..Machine::default() });
    let mut shipment = Shipment { links, machines: machines.collect(), informant: Cell::new(0) };
    let before = shipment.open(order.has_build).await?;
    let hosts = || before.members.iter().filter(|member| member.is_host);
    if !order.has_machines && hosts().any(|host| host.id != before.own_id) {
        let mut names: Vec<_> = hosts().map(|host| host.name.clone()).collect();
        names.sort_unstable();
        return Err(Refusal::UnnamedHosts(names));
    }
    let stop = match (order.stops, before.is_stopped) {
        (false, false) => BotStop::No,
        (true, false) => BotStop::ForTheBuild,
        (true, true) => BotStop::ByTheOwner,
        (false, true) => {
            let why = "the bot is stopped; with --stop, it is started after the build";
            return Err(Refusal::Other(why.to_owned()));
        }
    };
    shipment.find_hosts(&before)?;
    let has_stages = stop == BotStop::No && before.process_count() > 1;
    let release = shipment.fetch(&order.target).await?;
    let hosts = shipment.those(|machine| machine.runs_bot);
    let lacking = hosts.iter().find(|nth| !shipment.machines[**nth].has(&release.commit));
    let first = *lacking.unwrap_or(&hosts[0]);
    let code = shipment.machines[first].code.as_ref().expect("its node has a copy");
    let passed = code.passed.clone();
    let is_rollback = matches!(order.target, Target::Rollback);
    let check = order.check;
    Ok(Prepared { shipment, before, release, first, passed, stop, check, is_rollback, has_stages })
}

impl<M: Machines> Prepared<'_, M> {
    pub(super) async fn ship(self) -> Outcome {
        let commit = self.release.commit.clone();
        let tried =
            if self.has_stages { self.try_in_stages().await } else { self.try_whole().await };
        let Err(why) = tried else {
            return self.spread().await;
        };
        // A machine that replaces its own processes knows which of them have survived.
        let (broken, bot) =
            if self.has_stages || self.stop == BotStop::No && self.shipment.can_keep() {
                self.shipment.go_back_in_stages(self.first).await
            } else {
                self.shipment.go_back(self.stop, &self.before).await
            };
        Outcome::Failed { commit, why, way_back: WayBack { commit: self.passed, broken, bot } }
    }

    /// Builds the commit on all machines that run the bot, deploys it, and checks it.
    async fn try_whole(&self) -> Result<(), String> {
        let commit = &self.release.commit;
        self.shipment.try_commit(commit, self.stop, &self.before, self.is_rollback).await?;
        if self.check.is_some() {
            self.check(self.first).await?;
            self.shipment.check_unmoved().await?;
        }
        Ok(())
    }

    /// Brings a commit that has passed to all machines.
    async fn spread(&self) -> Outcome {
        let shipment = &self.shipment;
        let mut order =
            shipment.those(|machine| machine.code.is_some() && !machine.has_failed.get());
        order.sort_by_key(|nth| !shipment.machines[*nth].runs_bot);
        // A single process needs a machine with a complete build for its failover.
        let at_once = if self.has_stages { shipment.machines.len() } else { 1 };
        let updates = stream::iter(order).map(|nth| self.update(nth)).buffer_unordered(at_once);
        let mut good = Vec::new();
        let mut untried = Vec::new();
        for UpdatedMachine { name, needs_deploy } in
            updates.collect::<Vec<_>>().await.into_iter().flatten()
        {
            if needs_deploy {
                untried.push(name.clone());
            }
            good.push(name);
        }
        let now = shipment.await_moves().await;
        untried.retain(|node| now.as_ref().is_some_and(|now| now.has_copy_on(node)));
        // Only a deploy of the whole bot ends what the status says about earlier failures.
        let has_warning = now.as_ref().is_some_and(|now| {
            now.has_failed_host || self.has_stages && now.running().any(|copy| copy.is_outdated)
        });
        let mut failure = None;
        if has_warning || !untried.is_empty() {
            failure = shipment.deploy(self.is_rollback).await.err();
        }
        if failure.is_some() {
            good.retain(|name| !untried.contains(name));
        }
        let members = now.as_ref().unwrap_or(&self.before).members.iter();
        let mut lacking: Vec<_> = members
            .filter(|member| (member.is_host || member.is_away) && !good.contains(&member.name))
            .map(|member| member.name.clone())
            .collect();
        if now.is_some() {
            let undrain = Step::Undrain { except: lacking.clone() };
            let _ = shipment.ask::<()>(shipment.informant.get(), undrain).await;
            shipment.drain(&lacking).await;
        }
        lacking.extend(
            shipment.machines.iter().map(Machine::name).filter(|name| !good.contains(name)),
        );
        lacking.sort_unstable();
        lacking.dedup();
        let commit = self.release.commit.clone();
        match failure {
            Some(why) if lacking.is_empty() => Outcome::Unfinished { commit, why },
            _ => Outcome::Shipped { commit, lacking },
        }
    }

    /// `None` if the machine lacks the commit afterwards.
    async fn update(&self, nth: usize) -> Option<UpdatedMachine> {
        let machine = &self.shipment.machines[nth];
        let name = machine.name();
        let replaces_itself = self.has_stages && machine.has_node;
        if !replaces_itself && machine.has(&self.release.commit) {
            return Some(UpdatedMachine { name, needs_deploy: false });
        }
        let update = Step::Update(self.release.clone());
        let has_built: bool = self.shipment.insist(nth, update).await.ok()?;
        if replaces_itself {
            self.shipment.replace(nth, Pace::all(self.is_rollback)).await.ok()?;
            return Some(UpdatedMachine { name, needs_deploy: false });
        }
        Some(UpdatedMachine { name, needs_deploy: has_built || !machine.runs_bot })
    }
}

impl Machine {
    fn has(&self, commit: &Commit) -> bool {
        self.code.as_ref().is_some_and(|code| code.is_finished && code.passed == *commit)
    }

    /// Whether the other machine has gone on from the commit that has last passed here.
    fn is_behind(&self, other: &Self) -> bool {
        let (Some(own), Some(other)) = (&self.code, &other.code) else { return false };
        other.passed != own.passed && other.previous.as_ref() == Some(&own.passed)
    }

    fn name(&self) -> String {
        self.node.as_ref().unwrap_or(&self.label).clone()
    }
}

impl<M: Machines> Shipment<'_, M> {
    /// Connects to all machines, and learns the names of their nodes.
    async fn open(&mut self, has_build: bool) -> Result<Cluster, String> {
        let mut answers = Vec::new();
        for nth in 0..self.machines.len() {
            self.machines[nth].is_connected.set(true);
            match self.ask::<Opened>(nth, Step::Open { is_repeated: false }).await {
                Ok(opened) if opened.is_too_old() => {
                    return Err(format!(
                        "`apolo ship` needs 0.7.0 or later, on {} and on every node; update apolo, and restart the nodes",
                        self.machines[nth].label
                    ));
                }
                Ok(opened) => answers.push((nth, opened)),
                Err(why) if self.machines[nth].is_connected.get() => return Err(why),
                Err(_) => {}
            }
        }
        if !has_build {
            self.agree_on_build(&mut answers).await?;
        }
        for (nth, opened) in &answers {
            if let Err(why) = &opened.cluster {
                self.links.warn(&format!("{}: {why}", self.machines[*nth].label));
            }
        }
        let cluster = answers.iter().rev().find_map(|(_, answer)| answer.cluster.clone().ok());
        let cluster = cluster.ok_or("no node answers")?;
        for (nth, opened) in answers {
            let machine = &mut self.machines[nth];
            let member = match &opened.cluster {
                Ok(own) => Some(cluster.member(&own.own_id).ok_or_else(|| {
                    format!("{} and the last machine belong to different clusters", machine.label)
                })?),
                Err(_) => cluster
                    .members
                    .iter()
                    .find(|member| member.is_away && member.name == opened.usual_name),
            };
            machine.node = member.map(|member| member.name.clone());
            machine.has_node = opened.cluster.is_ok();
            machine.can_keep = opened.cluster.as_ref().is_ok_and(|own| own.can_keep);
            machine.code = Some(opened.code);
        }
        Ok(cluster)
    }

    /// Gives the build that has last passed also to the machines that know none, which needs a new connection.
    async fn agree_on_build(&mut self, answers: &mut [(usize, Opened)]) -> Result<(), String> {
        let labelled = answers.iter().map(|(nth, opened)| (&*self.machines[*nth].label, opened));
        let Some(command) = build::last_passed(labelled)? else { return Ok(()) };
        self.links.choose_build(&command);
        for (nth, opened) in answers {
            if opened.code.build.as_deref().unwrap_or_default() != command {
                *opened = self.ask(*nth, Step::Open { is_repeated: false }).await?;
            }
        }
        Ok(())
    }

    /// Finds the machines that run the bot.
    fn find_hosts(&mut self, cluster: &Cluster) -> Result<(), String> {
        for copy in cluster.running() {
            let found =
                self.machines.iter_mut().find(|machine| machine.node.as_ref() == Some(&copy.node));
            let found = if copy.is_lost { None } else { found };
            let Some(machine) = found else {
                return Err(format!(
                    "the bot runs on {}, but no machine that you have named answers as that node",
                    copy.node
                ));
            };
            machine.runs_bot = true;
        }
        if cluster.running().next().is_none() {
            return Err(
                "no node runs the bot: start one with the bot's command after --".to_owned()
            );
        }
        Ok(())
    }

    fn can_keep(&self) -> bool {
        self.machines.iter().all(|machine| machine.can_keep || !machine.has_node)
    }

    /// Fetches the commit on the machines that run the bot. Its name is resolved only once.
    async fn fetch(&self, target: &Target) -> Result<Release, String> {
        let mut hosts = self.those(|machine| machine.runs_bot);
        // A machine that has missed the last release would go back too far.
        hosts.sort_by_key(|nth| {
            self.machines.iter().any(|other| self.machines[*nth].is_behind(other))
        });
        let first = hosts[0];
        let code = self.machines[first].code.clone().expect("its node has a copy");
        self.informant.set(first);
        let revision = match target {
            Target::Revision(revision) => revision.clone(),
            // The owner has pulled by hand, or a run has ended halfway. But another bot in the clone may have gone back first.
            Target::Rollback
                if code.head != code.passed && code.previous.as_ref() != Some(&code.head) =>
            {
                Revision::Exactly(code.passed.clone())
            }
            Target::Rollback => Revision::Exactly(
                code.previous.clone().ok_or("no commit has passed before; name one with --ref")?,
            ),
        };
        let commit: Commit = self.ask(first, Step::Fetch(revision)).await?;
        let fetch =
            |nth: &usize| self.ask::<Commit>(*nth, Step::Fetch(Revision::Exactly(commit.clone())));
        for fetched in join_all(hosts[1..].iter().map(fetch)).await {
            fetched?;
        }
        // A repeated `--rollback` finishes the first one, and must not return to the bad commit.
        let is_new = commit != code.passed && !matches!(target, Target::Rollback);
        let previous = if is_new { Some(code.passed) } else { code.previous };
        Ok(Release { commit, previous })
    }

    /// Builds the commit where the bot runs, and deploys it.
    async fn try_commit(
        &self,
        commit: &Commit,
        stop: BotStop,
        before: &Cluster,
        is_urgent: bool,
    ) -> Result<(), String> {
        let unfinished = self.those(|machine| machine.runs_bot && !machine.has(commit));
        // An interrupted run may have changed the folder of a process that had just moved there.
        let is_running =
            before.running().all(|copy| copy.commit.as_ref().is_none_or(|other| other == commit));
        if unfinished.is_empty() && is_running && stop != BotStop::ByTheOwner {
            return Ok(());
        }
        let is_stopped = before.is_stopped || stop != BotStop::No && !unfinished.is_empty();
        for nth in unfinished {
            self.machines[nth].is_changed.set(true);
            self.ask::<()>(nth, Step::Try(commit.clone(), stop)).await?;
            self.check_unmoved().await?;
        }
        // If the start fails, going back stops the bot again.
        if stop == BotStop::ByTheOwner {
            self.machines[self.informant.get()].is_changed.set(true);
        }
        if is_stopped {
            self.ask::<()>(self.informant.get(), Step::Start).await?;
        } else {
            self.deploy(is_urgent).await?;
        }
        self.check_unmoved().await
    }

    /// On another machine, a deploy would try the old code.
    async fn check_unmoved(&self) -> Result<(), String> {
        let cluster = self.look(Step::Look).await?;
        let is_tried = |node| {
            self.machines
                .iter()
                .any(|machine| machine.runs_bot && machine.node.as_ref() == Some(node))
        };
        match cluster.running().find(|copy| !is_tried(&copy.node)) {
            Some(copy) => Err(format!(
                "the bot has moved to {} meanwhile; if it crashes during the build, use --stop",
                copy.node
            )),
            None => Ok(()),
        }
    }

    /// Undoes a trial. Returns the names of the machines where that has failed, and the bot's state.
    async fn go_back(&self, stop: BotStop, before: &Cluster) -> (Vec<String>, BotLeft) {
        let changed = self.those(|machine| machine.is_changed.get());
        let mut broken = Vec::new();
        for &nth in &changed {
            if self.insist::<()>(nth, Step::GoBack(stop)).await.is_err() {
                broken.push(self.machines[nth].name());
            }
        }
        if stop == BotStop::ByTheOwner {
            self.links.warn("the bot was stopped before, and `apolo start` starts it");
        } else if !changed.is_empty()
            && (stop == BotStop::ForTheBuild || !broken.is_empty())
            // A machine may have stopped the bot for its way back, and then have failed.
            && self.look(Step::Look).await.is_ok_and(|now| now.is_stopped)
        {
            let _ = self.ask::<()>(self.informant.get(), Step::Start).await;
        }
        let Some(now) = self.await_moves().await else {
            let may_be_stopped = stop != BotStop::No || !broken.is_empty();
            return (broken, if may_be_stopped { BotLeft::Unknown } else { BotLeft::Started });
        };
        // This proves the folders, and ends the status's warning. In a broken folder, it could end a process that works.
        let is_safe =
            broken.len() < changed.len() && !broken.iter().any(|node| now.has_copy_on(node));
        if stop == BotStop::No
            && is_safe
            && now.has_started_since(before)
            && self.deploy(true).await.is_err()
        {
            broken.extend(now.running().map(|copy| copy.node.clone()));
            broken.dedup();
        }
        self.drain(&broken).await;
        (broken, if now.is_stopped { BotLeft::Stopped } else { BotLeft::Started })
    }

    /// Deploys the whole bot.
    async fn deploy(&self, is_urgent: bool) -> Result<(), String> {
        self.ask(self.informant.get(), if is_urgent { Step::DeployUrgently } else { Step::Deploy })
            .await
    }

    async fn await_moves(&self) -> Option<Cluster> {
        let silent = self.machines.iter().filter(|machine| !machine.is_connected.get());
        let step = Step::AwaitMoves(silent.filter_map(|machine| machine.node.clone()).collect());
        let now = self.look(step).await;
        now.inspect_err(|why| self.links.warn(&format!("{why}, so none is drained"))).ok()
    }

    async fn drain(&self, nodes: &[String]) {
        for node in nodes {
            let _ = self.ask::<()>(self.informant.get(), Step::Drain(node.clone())).await;
        }
    }

    /// Asks the machines in turn, until one's node answers.
    async fn look(&self, step: Step) -> Result<Cluster, String> {
        let first = self.informant.get();
        for nth in (first..self.machines.len()).chain(0..first) {
            if self.machines[nth].is_connected.get()
                && let Ok(cluster) = self.ask(nth, step.clone()).await
            {
                self.informant.set(nth);
                return Ok(cluster);
            }
        }
        Err("no node answers".to_owned())
    }

    /// Repeats a step once over a new connection, if the old one is broken.
    async fn insist<T: DeserializeOwned>(&self, nth: usize, step: Step) -> Result<T, String> {
        if self.machines[nth].is_connected.get() {
            let answer = self.ask(nth, step.clone()).await;
            if self.machines[nth].is_connected.get() {
                return answer;
            }
        }
        self.ask::<Opened>(nth, Step::Open { is_repeated: true }).await?;
        self.machines[nth].is_connected.set(true);
        self.ask(nth, step).await
    }

    async fn ask<T: DeserializeOwned>(&self, nth: usize, step: Step) -> Result<T, String> {
        let machine = &self.machines[nth];
        let answer = self.links.ask(nth, step).await;
        if matches!(answer, Err(StepError::Unreachable(_))) {
            machine.is_connected.set(false);
        }
        let answer = answer.map_err(|error| format!("{}: {error}", machine.label))?;
        serde_json::from_value(answer)
            .map_err(|error| format!("can't read the answer of {}: {error}", machine.label))
    }

    fn those(&self, is_so: impl Fn(&Machine) -> bool) -> Vec<usize> {
        (0..self.machines.len()).filter(|nth| is_so(&self.machines[*nth])).collect()
    }
}
