//! Chooses the time, the node and the duration of each fault, and causes it.

use std::time::Duration;

use apolo::{
    api::ChangeRequest,
    control::AdminRequest,
    lease::Timing,
    model::Format,
    state::{Command, Drain, State, copies::HomeWait},
    transport::limits::IDLE,
};
use rand::seq::{IndexedRandom as _, IteratorRandom as _};

use super::cluster::{Cluster, Effect};
use super::discord::Outage;
use super::load::fleet;
use super::machine::{Drift, Machine};
use super::plan::{BotKind, Plan, PlannedFormat, any_span, millis};
use super::record;
use super::reshardings::{self, Reshardings};
use super::system::now;
use super::troubles;
use super::world::{Phase, World};

/// The longest fault, apart from the lasting ones.
const SPAN_MAX: Duration = Duration::from_secs(8);

/// The longest freeze during which no broadcast may be missed.
const SHORT_FREEZE_MAX: Duration = Duration::from_secs(5);

/// How much faster or slower a clock runs. Two clocks then drift apart by less than `Timing::margin` within a lease.
const DRIFT_MAX: f64 = 0.02;

/// How many times longer than other faults those may be that also occur as lasting troubles.
const LASTING_FACTOR_MAX: u32 = 4;

/// How much longer than other faults a silence lasts. It has to outlast the comparison of a resharding.
const SILENCE_FACTOR: u32 = 8;

const TRANSFER_WITHIN: Duration = Duration::from_secs(2);

/// How often the operator repeats a request that has not had its effect yet.
const REPEAT_EVERY: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Fault {
    Kill,
    KillAll,
    Restart,
    Freeze,
    FreezeAll,
    StalledCore,
    StalledBot,
    Isolation,
    Partition,
    CutConnections,
    SlowNetwork,
    SlowDisk,
    ClockDrift,
    Drain,
    Transfer,
    Leave,
    LostDisk,
    Disconnect,
    LostSession,
    Deploy,
    ProcessCrash,
    ProcessHang,
    ProcessCut,
    Silence,
    Abort,
    StalledDisk,
    StalledDisks,
    SlowSyncs,
    BadLinks,
    BrokenLink,
    NoLinks,
    RefusedByDiscord,
    DroppedPackets,
}

impl Fault {
    pub(crate) const ALL: [(&str, Self); 33] = [
        ("kill", Self::Kill),
        ("kill of all nodes", Self::KillAll),
        ("orderly restart", Self::Restart),
        ("freeze", Self::Freeze),
        ("freeze of all nodes", Self::FreezeAll),
        ("stall of the core's threads", Self::StalledCore),
        ("stall of the bot's threads", Self::StalledBot),
        ("isolation", Self::Isolation),
        ("partial partition", Self::Partition),
        ("cut of connections", Self::CutConnections),
        ("slow network", Self::SlowNetwork),
        ("slow disk", Self::SlowDisk),
        ("clock drift", Self::ClockDrift),
        ("drain", Self::Drain),
        ("transfer of the leadership", Self::Transfer),
        ("leave and join", Self::Leave),
        ("loss of a disk", Self::LostDisk),
        ("close by Discord", Self::Disconnect),
        ("loss of a session", Self::LostSession),
        ("deploy of a process", Self::Deploy),
        ("crash of a process", Self::ProcessCrash),
        ("hang of a process", Self::ProcessHang),
        ("cut of a process's connection", Self::ProcessCut),
        ("silent connection to Discord", Self::Silence),
        ("abort of a resharding", Self::Abort),
        ("stalled disk", Self::StalledDisk),
        ("stall of all disks", Self::StalledDisks),
        ("slow syncs", Self::SlowSyncs),
        ("slow or lossy links", Self::BadLinks),
        ("broken link", Self::BrokenLink),
        ("loss of all links", Self::NoLinks),
        ("refusal by Discord", Self::RefusedByDiscord),
        ("loss of packets to Discord", Self::DroppedPackets),
    ];

    pub(crate) fn name(self) -> &'static str {
        Self::ALL.iter().find(|(_, fault)| *fault == self).expect("all are listed").0
    }

    pub(crate) const fn is_possible(self, plan: &Plan) -> bool {
        match self {
            Self::Silence | Self::Abort => plan.reshards,
            Self::Deploy | Self::ProcessCrash | Self::ProcessCut => {
                !matches!(plan.bot, BotKind::Rust { .. })
            }
            Self::ProcessHang => matches!(plan.bot, BotKind::Supervised(_)),
            Self::Isolation
            | Self::Partition
            | Self::CutConnections
            | Self::SlowNetwork
            | Self::Drain
            | Self::Transfer
            | Self::Leave
            | Self::BadLinks
            | Self::BrokenLink
            | Self::NoLinks
            | Self::LostDisk => plan.nodes > 1,
            _ => true,
        }
    }

    const fn may_last(self) -> bool {
        matches!(
            self,
            Self::StalledDisk
                | Self::StalledDisks
                | Self::SlowSyncs
                | Self::BadLinks
                | Self::BrokenLink
                | Self::NoLinks
                | Self::RefusedByDiscord
                | Self::DroppedPackets
        )
    }

    /// Whether no event may come twice because of it.
    pub(crate) const fn is_orderly(self) -> bool {
        matches!(
            self,
            Self::Restart
                | Self::Drain
                | Self::Transfer
                | Self::Disconnect
                | Self::Deploy
                | Self::Abort
        )
    }
}

/// Causes the faults, and plays the operator.
#[derive(Debug)]
pub(crate) struct Faults {
    world: &'static World,
    /// Each effect, and when it ends.
    lasting: Vec<(Effect, Duration)>,
    next_at: Duration,
    repeat_at: Duration,
    /// Whether the owner runs `apolo start --on` when the bot waits for that.
    pub(crate) chooses_homes: bool,
    has_changed_members: bool,
    /// When the next node of a rolling upgrade may restart.
    upgrade_at: Duration,
    /// Until when a transfer of the leadership may be in progress.
    transfers_until: Duration,
    reshardings: Reshardings,
}

impl Faults {
    pub(crate) fn new(world: &'static World) -> Self {
        let lasting = Vec::new();
        let zero = Duration::ZERO;
        Self {
            world,
            lasting,
            next_at: zero,
            repeat_at: zero,
            chooses_homes: true,
            has_changed_members: false,
            upgrade_at: millis(0, 30_000),
            transfers_until: zero,
            reshardings: Reshardings::default(),
        }
    }

    /// Begins and ends the faults that are due. `state` is the newest one of any node.
    pub(crate) fn act(&mut self, cluster: &mut Cluster, state: &State) {
        if self.world.plan.reshards && self.world.phase() == Phase::Faults {
            self.next_at = self.next_at.min(self.reshardings.act(self.world, cluster, state));
        }
        let plan = &self.world.plan;
        if self.world.phase() == Phase::Faults
            && now() >= self.next_at
            && let Some(fault) = plan.faults.choose(&mut rand::rng())
        {
            self.next_at = now() + plan.fault_every.mul_f64(-(1.0 - rand::random::<f64>()).ln());
            self.begin(*fault, self.choose_machine(), cluster, state);
        }
        if self.world.phase() == Phase::Faults
            && plan.format == PlannedFormat::Upgraded
            && now() >= self.upgrade_at
            && let Some(old) =
                cluster.machines.iter().position(|machine| machine.format_max < Format::MAX)
        {
            self.upgrade_at = now() + millis(500, 3_000);
            self.begin(Fault::Restart, old, cluster, state);
        }
        if self.lasting.extract_if(.., |(_, until)| *until <= now()).count() > 0 {
            self.apply(cluster);
        }
        if now() >= self.repeat_at {
            self.repeat_at = now() + REPEAT_EVERY;
            self.repeat_requests(cluster, state);
            if self.chooses_homes {
                self.choose_homes(cluster, state);
            }
        }
    }

    /// Ends the faults, but may leave one node dead, frozen or isolated for good. Returns its machine.
    pub(crate) fn heal(&mut self, cluster: &mut Cluster) -> Option<usize> {
        self.world.discord.lock().end_silence();
        let Plan { nodes, misses_no_broadcast, .. } = self.world.plan;
        let needs_all = misses_no_broadcast || !self.world.plan.lets_bot_move();
        let may_stay = nodes > 1 && !needs_all && !self.has_changed_members && rand::random();
        let broken = self.lasting.iter().find_map(|(effect, _)| match *effect {
            Effect::Down(it) if cluster.machines[it].process.is_none() => Some((it, vec![*effect])),
            Effect::Frozen(it) => Some((it, vec![*effect])),
            Effect::Blocked(it, _) => Some((it, self.isolate(it))),
            _ => None,
        });
        let (machine, effects) = broken.filter(|_| may_stay).unzip();
        self.lasting =
            effects.into_iter().flatten().map(|effect| (effect, Duration::MAX)).collect();
        self.apply(cluster);
        record::tell(&match machine {
            Some(machine) => format!("the faults end, but node{machine} stays broken"),
            None => "the faults end".to_owned(),
        });
        machine
    }

    fn apply(&self, cluster: &mut Cluster) {
        cluster.impair(self.lasting.iter().map(|(effect, _)| *effect).collect());
    }

    fn begin(&mut self, fault: Fault, machine: usize, cluster: &mut Cluster, state: &State) {
        let mut span = choose_span();
        if fault.may_last() {
            span *= rand::random_range(1..=LASTING_FACTOR_MAX);
        }
        if self.world.plan.misses_no_broadcast {
            span = span.min(SHORT_FREEZE_MAX);
        }
        if !self.may_begin(fault, machine, cluster, state) {
            return;
        }
        let effects = self.strike(fault, machine, span, cluster);
        let has_target = !matches!(
            fault,
            Fault::KillAll
                | Fault::FreezeAll
                | Fault::SlowNetwork
                | Fault::StalledDisks
                | Fault::SlowSyncs
                | Fault::BadLinks
                | Fault::NoLinks
                | Fault::Deploy
                | Fault::ProcessCrash
                | Fault::ProcessHang
                | Fault::ProcessCut
        );
        let target = if has_target { format!(": node{machine}") } else { String::new() };
        let lasts = if effects.is_empty() { String::new() } else { format!(", for {span:.2?}") };
        record::count(fault.name());
        record::tell(&format!("{}{target}{lasts}", fault.name()));
        if !fault.is_orderly() {
            self.world.events.lock().allow_repeats(now() + span);
        }
        self.lasting.extend(effects.into_iter().map(|effect| (effect, now() + span)));
        self.apply(cluster);
    }

    fn may_begin(&self, fault: Fault, machine: usize, cluster: &Cluster, state: &State) -> bool {
        let own = &cluster.machines[machine];
        match fault {
            // One at a time, as an operator would. The cluster must not lose the disks of a quorum.
            Fault::Leave | Fault::LostDisk => self.is_whole(cluster, state),
            // A leader that hands over to a node which then stops loses its lease, so events would come twice.
            Fault::Restart => self.is_whole(cluster, state) && now() >= self.transfers_until,
            Fault::Transfer => !cluster.machines.iter().any(Machine::is_stopping),
            Fault::Freeze if self.world.plan.misses_no_broadcast => {
                !cluster.machines.iter().any(|machine| machine.is_frozen)
            }
            Fault::LostSession => self.world.discord.lock().may_lose_a_session(),
            Fault::ClockDrift => own.drift.is_none_or(|drift| drift.until <= now()),
            _ => true,
        }
    }

    /// Does what happens at once, and returns what lasts.
    fn strike(
        &mut self,
        fault: Fault,
        machine: usize,
        span: Duration,
        cluster: &mut Cluster,
    ) -> Vec<Effect> {
        let all = 0..cluster.machines.len();
        let own = &mut cluster.machines[machine];
        if matches!(fault, Fault::Leave | Fault::LostDisk) {
            self.has_changed_members = true;
            self.world.votes.lock().forget_quorum();
        }
        match fault {
            Fault::Kill => own.kill(),
            Fault::KillAll => cluster.machines.iter_mut().for_each(|machine| machine.kill()),
            Fault::Restart => own.stop(),
            Fault::LostDisk => {
                own.kill();
                own.wipe();
            }
            Fault::Leave => own.is_leaving = true,
            Fault::ClockDrift => {
                let rate = if rand::random() { DRIFT_MAX } else { -DRIFT_MAX };
                own.drift = Some(Drift { from: now(), until: now() + span, rate });
            }
            Fault::Transfer => {
                self.transfers_until = now() + TRANSFER_WITHIN;
                self.transfer(machine, cluster);
            }
            Fault::CutConnections => {
                all.clone()
                    .filter(|other| *other != machine)
                    .for_each(|other| cluster.cut(machine, other));
            }
            Fault::Disconnect => self.world.discord.lock().disconnect(machine),
            Fault::LostSession => self.world.discord.lock().end_a_session(machine),
            Fault::Silence => self.world.discord.lock().silence(machine, span * SILENCE_FACTOR),
            Fault::Abort => reshardings::abort(self.world, own),
            _ => self.strike_process(fault, own, span),
        }
        match fault {
            Fault::Kill | Fault::Restart | Fault::LostDisk => vec![Effect::Down(machine)],
            Fault::KillAll => all.map(Effect::Down).collect(),
            Fault::Freeze => vec![Effect::Frozen(machine)],
            Fault::FreezeAll => all.map(Effect::Frozen).collect(),
            Fault::StalledCore => vec![Effect::StalledCore(machine)],
            Fault::StalledBot => vec![Effect::StalledBot(machine)],
            Fault::Isolation => self.isolate(machine),
            Fault::Partition => {
                self.isolate(machine).into_iter().filter(|_| rand::random()).collect()
            }
            Fault::SlowNetwork => vec![Effect::SlowNetwork],
            Fault::SlowDisk => vec![Effect::SlowDisk(machine)],
            Fault::Drain => vec![Effect::Drained(machine)],
            Fault::StalledDisk => vec![Effect::StalledDisk(machine)],
            Fault::StalledDisks => all.map(Effect::StalledDisk).collect(),
            Fault::SlowSyncs => vec![troubles::slow_syncs()],
            Fault::BadLinks if rand::random() => vec![troubles::slow_links()],
            Fault::BadLinks => vec![troubles::lossy_links()],
            Fault::BrokenLink => troubles::broken_link(self.world, machine),
            Fault::NoLinks => troubles::no_links(self.world),
            Fault::RefusedByDiscord => vec![Effect::NoDiscord(machine, Outage::Refused)],
            Fault::DroppedPackets => vec![Effect::NoDiscord(machine, Outage::Dropped)],
            _ => Vec::new(),
        }
    }

    fn strike_process(&self, fault: Fault, machine: &Machine, span: Duration) {
        let Some(process) = self.world.living().into_iter().choose(&mut rand::rng()) else {
            return;
        };
        match (fault, process.machine()) {
            (Fault::Deploy, Some(_)) => machine.deploy(),
            (Fault::Deploy, None) => fleet::deploy(self.world, process.shard, Duration::ZERO),
            (Fault::ProcessCrash, Some(_)) => process.crash(),
            (Fault::ProcessCrash, None) => {
                process.kill();
                fleet::deploy(self.world, process.shard, span);
            }
            // A bot's first start has no deadline.
            (Fault::ProcessHang, _) if process.got.lock().read_at.is_some() => process.hang(),
            (Fault::ProcessCut, _) => process.cut.notify_one(),
            _ => {}
        }
    }

    pub(crate) fn isolate(&self, machine: usize) -> Vec<Effect> {
        let others = (0..self.world.plan.nodes).filter(|other| *other != machine);
        others
            .flat_map(|other| [Effect::Blocked(machine, other), Effect::Blocked(other, machine)])
            .collect()
    }

    fn transfer(&self, asked_at: usize, cluster: &Cluster) {
        let Some(node) = self.world.node(asked_at) else { return };
        cluster.machines[asked_at].spawn(async move {
            // A refusal is no failure.
            let _ = node.probe.admin.ask(AdminRequest::TransferLeader { to: None }).await;
        });
    }

    /// Asks for the drains and departures that are wanted now, and ends the other drains.
    fn repeat_requests(&self, cluster: &Cluster, state: &State) {
        for machine in &cluster.machines {
            let Some(own) = self.world.node(machine.number) else { continue };
            let node = own.probe.raft.id();
            let wanted = cluster.effects.contains(&Effect::Drained(machine.number));
            let is_drained = state.nodes().get(&node).map(|node| node.drain == Drain::Wanted);
            if machine.is_leaving {
                own.probe.leave.notify_one();
            } else if is_drained == Some(!wanted) {
                machine.spawn(async move {
                    let _ = own.probe.raft.propose(Command::DrainNode { node, wanted }).await;
                });
            }
        }
    }

    /// Follows the advice of the status, for each copy that has no home.
    fn choose_homes(&self, cluster: &Cluster, state: &State) {
        let is_host = |machine: &&Machine| {
            self.world.node(machine.number).is_some_and(|node| state.is_host(node.probe.raft.id()))
        };
        let Some(machine) = cluster.machines.iter().find(is_host) else { return };
        for (bot_shard, wait) in state.home_waits() {
            if matches!(wait, HomeWait::Choice | HomeWait::Cleared) {
                let bot_shard = bot_shard.map(|own| own.index);
                machine.change(ChangeRequest::StartOn { node: machine.name(), bot_shard });
            }
        }
    }

    /// Whether all nodes run and are members, and enough of them vote.
    fn is_whole(&self, cluster: &Cluster, state: &State) -> bool {
        let plan = &self.world.plan;
        let nodes = self.world.nodes.lock();
        let ids: Vec<_> = nodes.values().map(|node| node.probe.raft.id()).collect();
        let agree = nodes.values().all(|node| {
            let members = node.probe.raft.members().borrow().clone();
            let voters = members.voters.iter().filter(|voter| ids.contains(voter)).count();
            members.changing.is_none() && members.voters.len() == voters && voters >= plan.voters
        });
        let are_known =
            ids.len() == plan.nodes && ids.iter().all(|node| state.nodes().contains_key(node));
        !cluster.machines.iter().any(|machine| machine.is_leaving || machine.is_stopping())
            && are_known
            && agree
    }

    /// The leader in half of the cases.
    fn choose_machine(&self) -> usize {
        let nodes = self.world.nodes.lock();
        let leaders = nodes.iter().filter(|(_, node)| node.probe.raft.is_leader());
        let leader = leaders.map(|(machine, _)| *machine).choose(&mut rand::rng());
        leader
            .filter(|_| rand::random())
            .unwrap_or_else(|| rand::random_range(0..self.world.plan.nodes))
    }
}

/// Half of the spans are close to one of the lease protocol, because its races are there.
fn choose_span() -> Duration {
    if rand::random() {
        return any_span(Duration::from_millis(100), SPAN_MAX);
    }
    let Timing { ttl, renew_within, election, dead_leader, margin, .. } = Timing::LAN;
    let spans =
        [ttl, ttl + margin, ttl + ttl / 2, renew_within, ttl / 2, election + dead_leader, IDLE];
    spans.choose(&mut rand::rng()).expect("there are some").mul_f64(rand::random_range(0.85..1.25))
}
