//! A process of the bot, as its machine sees it: it starts, blocks, gets signals and ends. `library` runs inside it.

use std::{
    io, mem, os::unix::process::ExitStatusExt as _, pin::pin, process::ExitStatus, time::Duration,
};

use apolo::GuildId;
use apolo::supervisor::{LaunchedProcess, Launcher, ProcessStart, ProcessUsage, Signal};
use futures_util::future::BoxFuture;
use tokio::{
    sync::{Notify, watch},
    time::sleep,
};

use super::held_file::HeldFile;
use super::library::{Library, Received};
use super::second_client::SecondClient;
use crate::simulation::discord::shard_of;
use crate::simulation::plan::millis;
use crate::simulation::record;
use crate::simulation::system::now;
use crate::simulation::world::{Shared, World};

/// An event that a process has read this recently may come again if the process crashes.
const UNCONFIRMED_FOR: Duration = Duration::from_secs(2);

/// What the bot's code does.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Habits {
    /// The `--bot-release` of a node that starts with this code.
    pub(crate) release: Option<&'static str>,
    /// The time before it logs in.
    pub(crate) start: Duration,
    /// The next process hangs before it logs in.
    pub(crate) is_stuck: bool,
    /// It can't start.
    pub(crate) is_broken: bool,
    /// It crashes, or hangs, this long after its last guild.
    pub(crate) crashes_after: Option<Duration>,
    pub(crate) hangs_after: Option<Duration>,
    /// The time for its ready listener, whose end it reports.
    pub(crate) prepares: Option<Duration>,
    /// Whether it ignores messages until then.
    pub(crate) ignores: bool,
    /// The time for each guild, in which it reads nothing.
    pub(crate) guild: Duration,
    /// The probability that its connection breaks at a guild, until the faults end.
    pub(crate) breaks: f64,
    /// The time for each message, in which it goes on reading.
    pub(crate) handler: Duration,
    /// How many MiB it takes in each second after its last guild.
    pub(crate) leaks: u64,
    /// Whether it keeps a data file in memory.
    pub(crate) holds_file: bool,
    /// The time from SIGTERM to its end.
    pub(crate) cleanup: Duration,
    /// Whether it runs in a child, which is started again after a crash.
    pub(crate) has_manager: bool,
    pub(crate) second_client: Option<SecondClient>,
}

#[derive(Debug)]
pub(crate) struct Process {
    pub(super) world: &'static World,
    pub(crate) id: usize,
    pub(crate) shard: [u64; 2],
    /// The machine whose node has started it, and the id of that start.
    pub(crate) host: Option<(usize, u64)>,
    /// The machine that it connects to. `None` stands for any.
    pub(crate) entry: Shared<Option<usize>>,
    /// The machine at which it has a connection.
    pub(crate) connected_to: Shared<Option<usize>>,
    pub(super) habits: Shared<Habits>,
    pub(crate) got: Shared<Received>,
    pub(crate) second_got: Shared<Received>,
    /// Counts the children that its manager has started.
    pub(crate) child: Shared<u32>,
    /// Breaks its connection.
    pub(crate) cut: Notify,
    /// Lets it end its session, and exit.
    pub(crate) quit: Notify,
    crash: Notify,
    blocked_until: watch::Sender<Duration>,
    pub(crate) is_paused: Shared<bool>,
    pub(crate) file: Shared<HeldFile>,
    exit: watch::Sender<Option<ExitStatus>>,
}

/// Starts processes for the supervisor of a machine.
#[derive(Debug)]
pub(crate) struct MachineLauncher(pub(crate) &'static World, pub(crate) usize);

impl Process {
    pub(crate) fn start(
        world: &'static World,
        shard: [u64; 2],
        host: Option<(usize, u64)>,
        habits: Habits,
    ) -> &'static Self {
        let mut all = world.processes.lock();
        let (got, cut, quit, crash, blocked_until, is_paused, exit) = Default::default();
        let id = all.len();
        let entry = Shared::new(host.map(|host| host.0));
        let habits = Shared::new(habits);
        let process = Self {
            world,
            id,
            shard,
            host,
            entry,
            connected_to: Shared::default(),
            habits,
            got,
            second_got: Shared::default(),
            child: Shared::default(),
            cut,
            quit,
            crash,
            blocked_until,
            is_paused,
            file: Shared::default(),
            exit,
        };
        let process: &Self = Box::leak(Box::new(process));
        all.push(process);
        world.outside.handle().spawn(async {
            tokio::select! {
                biased;
                _ = process.ended() => {}
                () = process.run() => process.end(Signal::ABORT),
            }
        });
        process
    }

    pub(crate) fn machine(&self) -> Option<usize> {
        self.host.map(|(machine, _)| machine)
    }

    pub(crate) fn is_alive(&self) -> bool {
        self.exit.borrow().is_none()
    }

    pub(crate) fn is_hung(&self) -> bool {
        *self.blocked_until.borrow() == Duration::MAX
    }

    pub(crate) const fn has(&self, guild: GuildId) -> bool {
        shard_of(guild, self.shard[1] as usize).0 as u64 == self.shard[0]
    }

    /// How often it has got a payload with this name.
    pub(crate) fn count(&self, name: &str) -> usize {
        self.got.lock().names.iter().filter(|other| *other == name).count()
    }

    /// Blocks its event loop from now on, in place of an earlier block.
    pub(crate) fn block(&self, span: Duration) {
        self.blocked_until.send_replace(now().saturating_add(span));
    }

    pub(crate) fn hang(&self) {
        self.allow_repeats();
        self.block(Duration::MAX);
    }

    /// Kills it, but not its manager.
    pub(crate) fn crash(&self) {
        self.crash.notify_one();
    }

    pub(crate) fn kill(&self) {
        if self.is_alive() {
            self.allow_repeats();
            self.end(Signal::KILL);
        }
    }

    /// Lets it begin a new session on a new connection.
    pub(crate) fn identify_again(&self) {
        self.allow_repeats();
        self.got.lock().session = None;
        self.cut.notify_one();
    }

    pub(super) fn allow_repeats(&self) {
        if self.got.lock().read_at.is_some_and(|at| now() < at + UNCONFIRMED_FOR) {
            self.world.events.lock().allow_repeats(now());
        }
    }

    pub(super) fn end(&self, signal: Signal) {
        if self.is_alive() {
            record::trace(&format!("process {} ends", self.id));
            self.exit.send_replace(Some(ExitStatus::from_raw(signal.as_raw())));
        }
    }

    async fn ended(&self) -> ExitStatus {
        let exit = self.exit.subscribe().wait_for(Option::is_some).await.map(|status| *status);
        exit.ok().flatten().expect("the sender is never dropped")
    }

    async fn run(&'static self) {
        loop {
            if let Some(machine) = self.machine() {
                let code = &mut self.world.code.lock()[machine];
                *self.habits.lock() = mem::replace(code, Habits { is_stuck: false, ..*code });
            }
            self.read_file();
            tokio::select! {
                () = self.crash.notified() => {}
                () = self.while_unblocked(Library::run(self)) => {}
            }
            self.allow_repeats();
            if !self.habits.lock().has_manager {
                return;
            }
            (*self.got.lock(), *self.second_got.lock()) = Default::default();
            *self.child.lock() += 1;
            self.block(millis(500, 1_000));
        }
    }

    async fn while_unblocked(&self, work: impl Future<Output = ()>) {
        let mut work = pin!(work);
        let mut blocks = self.blocked_until.subscribe();
        loop {
            let left = blocks.borrow_and_update().saturating_sub(now());
            let is_paused = *self.is_paused.lock();
            tokio::select! {
                biased;
                _ = blocks.changed() => {}
                () = sleep(left), if !left.is_zero() => {}
                () = &mut work, if left.is_zero() && !is_paused => return,
            }
        }
    }
}

impl Launcher for MachineLauncher {
    fn usage(&self, id: u32) -> Option<ProcessUsage> {
        let process = self.0.processes.lock()[id as usize];
        let seconds = now().saturating_sub(process.got.lock().ready_at?).as_secs();
        Some(ProcessUsage {
            memory_bytes: (seconds * process.habits.lock().leaks) << 20,
            processor_ms: 0,
        })
    }

    fn start(&self, start: ProcessStart<'_>) -> io::Result<Box<dyn LaunchedProcess>> {
        let shard =
            start.shard.map_or([0, 1], |shard| [shard.index, shard.total.get()].map(u64::from));
        let process = Process::start(self.0, shard, Some((self.1, start.id.0)), Habits::default());
        record::tell(&format!("  node{} starts process {}", self.1, process.id));
        Ok(Box::new(process))
    }
}

impl LaunchedProcess for &'static Process {
    fn id(&self) -> u32 {
        self.id as u32
    }

    fn signal(&mut self, signal: Signal) {
        let process = *self;
        let cleanup = self.habits.lock().cleanup;
        if matches!(signal, Signal::STOP | Signal::CONT) {
            *self.is_paused.lock() = signal == Signal::STOP;
            return self.blocked_until.send_modify(|_| {});
        }
        if signal != Signal::KILL && self.is_alive() {
            self.save_file();
        }
        if signal == Signal::KILL || cleanup.is_zero() {
            return self.end(signal);
        }
        self.world.outside.handle().spawn(async move {
            process.while_unblocked(sleep(cleanup)).await;
            process.end(signal);
        });
    }

    fn wait(&mut self) -> BoxFuture<'_, io::Result<ExitStatus>> {
        Box::pin(async { Ok(self.ended().await) })
    }
}
