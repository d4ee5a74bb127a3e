//! Commands that wait for a process, on a paused clock.

use std::collections::BTreeSet;

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::sleep;

use super::*;
use crate::held::{
    HoldOutcome,
    tests::{FakeDiscord, Fault, payload},
};

const COMMAND: u8 = 2;
const BUTTON: u8 = 3;
const AUTOCOMPLETE: u8 = 4;

const NOTE: &str = "(The bot is restarting)";
const BUSY: &str = "(Your earlier command still waits for the bot)";
const EXPIRED: &str = "(The bot was not back in time)";

/// A shard under `--hold-commands 60s`. All its interactions are for the first bot shard.
struct HoldingRig {
    rig: Rig,
    discord: FakeDiscord,
    held: HeldCommands,
}

impl HoldingRig {
    async fn new() -> Self {
        let discord = FakeDiscord::default();
        let mut this = Self { rig: Rig::new(), held: discord.node(), discord };
        this.pass(2_000).await;
        this
    }

    /// Sends an interaction, whose id is its sequence.
    fn interact(&mut self, user: u64, kind: u8) {
        let Rig { backlog, taken, now, .. } = &mut self.rig;
        *taken += 1;
        let name = EventName::new("INTERACTION_CREATE");
        let raw = payload(*taken, user, kind);
        backlog
            .push(Arrival { position: at(*taken), name, raw, is_repeated: false, at: *now }, *now);
    }

    async fn pass(&mut self, millis: u64) {
        for _ in 0..millis / 100 {
            sleep(Duration::from_millis(100)).await;
            self.rig.now = Instant::now();
            self.rig.backlog.hold_commands(&self.held, |_| true, self.rig.now);
        }
    }

    fn start(&mut self, claim: u64) -> Process {
        self.rig.backlog.refuse_waiting(self.rig.now);
        self.rig.start(0, claim)
    }

    fn give_back(&mut self, process: &Process, events: &[u64]) {
        let events: Vec<_> = events.iter().copied().map(at).collect();
        self.rig.backlog.give_back((process.bot_shard, process.id), &events);
    }
}

impl Process {
    /// The interactions since the last call, each with whether it is a held one.
    fn interactions(&self) -> Vec<(u64, bool)> {
        let interaction = |delivery| match delivery {
            Delivery::Event(event) if event.waited_ms <= 3_000 => {
                Some((event.position.sequence.0, false))
            }
            Delivery::Held(event) => Some((event.position.sequence.0, true)),
            _ => None,
        };
        self.deliveries.try_iter().filter_map(interaction).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_command_that_has_waited_two_seconds_is_held() {
    let mut shard = HoldingRig::new().await;
    shard.interact(1, COMMAND);
    shard.interact(2, AUTOCOMPLETE);
    shard.pass(1_000).await;
    shard.interact(3, COMMAND);
    shard.pass(1_900).await;

    let process = shard.start(5);
    shard.interact(4, COMMAND);
    shard.pass(5_000).await;

    assert_eq!(process.interactions(), [(2, false), (3, false), (4, false), (1, true)]);
    assert_eq!(shard.discord.shown(), [NOTE]);
}

#[tokio::test(start_paused = true)]
async fn a_user_who_clicks_five_times_buys_once() {
    let mut shard = HoldingRig::new().await;
    for millis in [0, 1_000, 1_400] {
        shard.interact(1, BUTTON);
        shard.pass(millis).await;
    }
    shard.interact(1, BUTTON);

    let process = shard.start(5);
    shard.pass(500).await;
    shard.interact(1, BUTTON);
    shard.rig.acknowledge_lent(&process, &[1]);
    shard.interact(1, BUTTON);
    shard.pass(500).await;

    assert_eq!(process.interactions(), [(1, true), (6, false)]);
    assert_eq!(shard.discord.shown().iter().filter(|text| *text == BUSY).count(), 4);
}

#[tokio::test(start_paused = true)]
async fn of_the_commands_that_a_killed_process_was_sent_only_those_given_back_are_held() {
    let mut shard = HoldingRig::new().await;
    let killed = shard.start(5);
    shard.interact(1, COMMAND);
    shard.interact(2, COMMAND);

    shard.give_back(&killed, &[2]);
    shard.interact(3, COMMAND);
    shard.pass(4_000).await;
    let next = shard.start(6);
    shard.pass(100).await;

    assert_eq!(killed.interactions(), [(1, false), (2, false)]);
    assert_eq!(next.interactions(), [(2, true), (3, true)]);
}

#[tokio::test(start_paused = true)]
async fn a_command_expires_at_its_deadline_and_none_is_held_after_a_longer_absence() {
    let mut shard = HoldingRig::new().await;
    shard.interact(1, COMMAND);
    shard.pass(59_000).await;
    assert_eq!((shard.discord.shown(), shard.held.waiting()), (vec![NOTE.to_owned()], 1));

    shard.interact(2, COMMAND);
    shard.pass(4_000).await;

    assert_eq!(shard.discord.shown(), [EXPIRED]);
    assert_eq!((shard.held.waiting(), shard.held.total(HoldOutcome::Expired)), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_click_whose_note_comes_after_its_deadline_does_not_run_and_its_user_is_told() {
    let mut shard = HoldingRig::new().await;
    shard.discord.world().faults = [Fault::None, Fault::Shared(70)].into();
    shard.interact(1, BUTTON);
    shard.pass(61_000).await;

    let process = shard.start(5);
    shard.interact(1, BUTTON);
    shard.pass(15_000).await;

    assert_eq!(process.interactions(), [(2, false)]);
    assert_eq!(shard.discord.shown(), ["menu", EXPIRED]);
}

#[tokio::test(start_paused = true)]
async fn a_shard_with_held_commands_is_noted_and_tells_their_users_when_it_stops() {
    let mut shard = HoldingRig::new().await;
    shard.interact(1, COMMAND);
    shard.pass(2_500).await;
    assert_eq!(shard.rig.backlog.note(Sequence(1)).unwrap().behind, [(bot_shard(0), 1)]);

    shard.rig.backlog.stop();
    shard.held.finish().await;

    assert_eq!(shard.discord.shown(), [EXPIRED]);
    assert_eq!(shard.rig.backlog.handled_early(Sequence(0)), [Sequence(1)]);
}

#[tokio::test(start_paused = true)]
async fn a_command_that_an_earlier_owner_may_have_delivered_is_not_held() {
    let discord = FakeDiscord::default();
    let mut shard = HoldingRig { rig: Rig::new(), held: discord.node(), discord };
    let made = |seconds: u64| (seconds * 1_000) << 22;
    shard.held.clock().observe_live(made(10), Instant::now());
    shard.rig.taken = made(9);

    shard.interact(1, COMMAND);
    shard.pass(1_000).await;
    shard.rig.taken = made(11);
    shard.interact(2, COMMAND);
    shard.pass(3_000).await;

    assert_eq!(shard.discord.shown(), [NOTE]);
}

#[tokio::test(start_paused = true)]
async fn a_command_that_arrives_late_is_acknowledged_sooner_or_not_at_all() {
    let mut shard = HoldingRig::new().await;
    shard.pass(8_000).await;
    shard.held.clock().observe_live(10_000 << 22, Instant::now());

    for (user, made_ms) in [(1, 7_000_u64), (2, 8_500)] {
        shard.rig.taken = made_ms << 22;
        shard.interact(user, COMMAND);
    }
    shard.pass(1_000).await;

    assert_eq!(shard.discord.shown(), [NOTE]);
    assert_eq!((shard.held.total(HoldOutcome::Failed), shard.discord.world().requests), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_command_that_got_too_old_while_the_node_was_paused_is_counted_and_not_acknowledged() {
    let mut shard = HoldingRig::new().await;
    shard.interact(1, COMMAND);

    sleep(Duration::from_secs(4)).await;
    shard.pass(500).await;

    assert_eq!((shard.held.total(HoldOutcome::Failed), shard.discord.world().requests), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn of_ten_thousand_commands_in_an_outage_1024_are_held_and_the_others_counted() {
    let mut shard = HoldingRig::new().await;

    for user in 0..10_000 {
        shard.interact(user, COMMAND);
        shard.pass(if user % 50 == 0 { 100 } else { 0 }).await;
    }
    shard.pass(4_000).await;

    assert_eq!((shard.held.waiting(), shard.held.total(HoldOutcome::Failed)), (1_024, 8_976));
    assert_eq!(shard.discord.world().requests, 1_024);
}

/// An entry node with its process.
struct EntryNode {
    process: Process,
    claim: u64,
    unwritten: Vec<(u64, bool)>,
    written: BTreeSet<u64>,
}

/// The first seed with which a held command runs twice. A `careless` entry node also gives back what it has written.
async fn first_second_run(careless: bool) -> Option<u64> {
    for seed in 0..150 {
        let mut shard = HoldingRig::new().await;
        let mut random = StdRng::seed_from_u64(seed);
        let mut entry = None::<EntryNode>;
        let mut runs = Vec::<(u64, bool)>::new();
        for claim in 5..85 {
            let faults = [Fault::None, Fault::None, Fault::Lost, Fault::Refused(500)];
            shard.discord.world().faults = [faults[random.random_range(0..4_usize)]].into();
            shard.interact(random.random_range(0..30), random.random_range(COMMAND..=BUTTON));
            shard.pass(random.random_range(0..900)).await;
            entry.iter_mut().for_each(|entry| entry.unwritten.extend(entry.process.interactions()));
            match (random.random_range(0..10), &mut entry) {
                (0..2, None) => {
                    let process = shard.start(claim);
                    let written = BTreeSet::new();
                    entry = Some(EntryNode { process, claim, unwritten: Vec::new(), written });
                }
                (0..4, Some(it)) => {
                    runs.extend(it.unwritten.drain(..).filter(|run| it.written.insert(run.0)))
                }
                (4, Some(it)) => shard.rig.acknowledge_lent(
                    &it.process,
                    &it.written.iter().copied().collect::<Vec<u64>>(),
                ),
                // The channel breaks, and the process gets its guilds anew.
                (5, Some(it)) => {
                    it.process = shard.rig.open((0, it.claim), Needs::Guilds, 0).unwrap()
                }
                (6, Some(it)) => shard
                    .rig
                    .backlog
                    .queue(bot_shard(0))
                    .unwrap()
                    .start(it.process.id, shard.rig.now),
                // The process is killed. If its node is lost too, the owner hears nothing.
                (end @ 7..9, Some(it)) => {
                    let mut back: Vec<_> = it.unwritten.iter().map(|run| run.0).collect();
                    if careless {
                        back.extend(&it.written);
                    }
                    if end == 7 {
                        shard.give_back(&it.process, &back);
                    }
                    shard.rig.backlog.queue(bot_shard(0)).unwrap().lose_reader(Delivery::Ended);
                    entry = None;
                }
                _ => {}
            }
        }
        let count = |id: u64| runs.iter().filter(|run| run.0 == id).count();
        if runs.iter().any(|(id, is_held)| *is_held && count(*id) > 1) {
            return Some(seed);
        }
    }
    None
}

#[tokio::test(start_paused = true)]
async fn no_held_command_runs_twice_whatever_fails() {
    assert_eq!(first_second_run(false).await, None);
}

#[tokio::test(start_paused = true)]
async fn the_search_for_a_second_run_finds_that_of_a_careless_entry_node() {
    assert!(first_second_run(true).await.is_some());
}
