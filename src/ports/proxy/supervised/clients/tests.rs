use std::{iter::from_fn, time::Duration};

use tokio::time::advance;

use super::*;
use apolo_base::model::{BotShard, Checkpoint, Sequence, ShardId, ShardTotal};
use apolo_discord::gateway::EventName;
use apolo_shards::backlog::WaitingEvent;

const SECOND: Duration = Duration::from_secs(1);

/// It brings the rig's events, which are direct messages.
const FEWER: u64 = 1 << 12;
const BOTS: u64 = FEWER | 0b01;
const MORE: u64 = FEWER | 0b11;

const OWN: ClientOrigin = ClientOrigin { process: 1, thread: 0, entry: 1, is_managed: false };
const THREAD: ClientOrigin = ClientOrigin { thread: 1, ..OWN };
const FORK: ClientOrigin = ClientOrigin { process: 2, ..OWN };
const PROGRAM: ClientOrigin = ClientOrigin { entry: 2, ..FORK };

/// A start whose clients do at once what their sessions would do.
struct Rig {
    connections: SupervisedConnections,
    start: Arc<BotStart>,
    clients: Vec<RigClient>,
    /// The events that the owners have. The first one is number 1.
    sent: u64,
    taken: u64,
}

struct RigClient {
    own: Option<OwnClient>,
    got: Vec<u64>,
}

impl Rig {
    fn new() -> Self {
        let connections = SupervisedConnections::default();
        let start = BotStart::new(None);
        connections.add_start(&start, &Default::default());
        Self { connections, start, clients: Vec::new(), sent: 0, taken: 0 }
    }

    fn log_in(&mut self, origin: ClientOrigin, intents: u64) -> usize {
        self.log_in_as(origin, BotShard::ONLY, intents)
    }

    fn log_in_as(&mut self, origin: ClientOrigin, bot_shard: BotShard, intents: u64) -> usize {
        let (address, library, presence) = Default::default();
        let session = SessionId(self.clients.len().to_string());
        let process = BotProcess { bot_shard, session, address, library, intents, presence };
        let named = (self.start.id, origin);
        let own = self.connections.add_client(named, &process, &PingAnswers::default(), true);
        own.as_ref().unwrap().step_up(false);
        self.clients.push(RigClient { own, got: Vec::new() });
        self.clients.len() - 1
    }

    fn leave(&mut self, client: usize, departure: Departure) {
        self.clients[client].own.take().unwrap().role.leave(departure);
    }

    /// Lets time pass, with one event in each second.
    async fn pass(&mut self, seconds: u32) {
        for _ in 0..seconds {
            advance(SECOND).await;
            self.sent += 1;
            self.write();
            self.clients.iter_mut().for_each(RigClient::follow);
        }
    }

    fn write(&mut self) {
        let Some(&main) = self.mains().last() else { return };
        let RigClient { own, got } = &mut self.clients[main];
        let role = &own.as_ref().unwrap().role;
        role.note_ready();
        for number in std::mem::replace(&mut self.taken, self.sent) + 1..=self.sent {
            role.share(&message(number));
            got.push(number);
        }
    }

    fn mains(&self) -> Vec<usize> {
        let is_main = |client: &OwnClient| !client.role.is_overtaken();
        (0..self.clients.len())
            .filter(|index| self.clients[*index].own.as_ref().is_some_and(is_main))
            .collect()
    }

    fn all_events(&self) -> Vec<u64> {
        (1..=self.sent).collect()
    }
}

impl RigClient {
    fn follow(&mut self) {
        let Some(own) = self.own.as_mut().filter(|client| client.role.gives_way()) else { return };
        own.role.note_ready();
        for update in own.missed.drain(..).chain(from_fn(|| own.updates.try_recv().ok())) {
            let UpdateContent::Event(event) = update.content else { continue };
            self.got.push(event.position.sequence.0);
        }
        own.step_up(true);
    }
}

fn message(number: u64) -> SharedUpdate {
    let content = UpdateContent::Event(WaitingEvent {
        position: Checkpoint { sequence: Sequence(number), ..Checkpoint::default() },
        name: EventName::new("MESSAGE_CREATE"),
        guild: None,
        raw: Arc::default(),
        is_early: false,
        is_repeated: false,
        waited_ms: 0,
    });
    SharedUpdate { source: BotShard::ONLY, shard: ShardId(0), shards: ShardTotal::ONE, content }
}

#[tokio::test(start_paused = true)]
async fn the_bot_gets_each_event_once_beside_any_second_client_unless_the_two_look_alike() {
    let ends = [None, Some(Departure::Logout), Some(Departure::Break)];
    let others =
        [OWN, THREAD, FORK, PROGRAM].map(|at| [FEWER, BOTS, MORE].map(|intents| (at, intents)));
    for (origin, intents) in others.concat() {
        for (is_first, end) in [true, false].map(|first| ends.map(|end| (first, end))).concat() {
            let mut rig = Rig::new();
            let mut logins = [(OWN, BOTS), (origin, intents)];
            logins.rotate_left(is_first.into());
            for (origin, intents) in logins {
                rig.log_in(origin, intents);
                rig.pass(3).await;
            }
            let (bot, other) = if is_first { (1, 0) } else { (0, 1) };

            end.inspect(|departure| rig.leave(other, *departure));
            rig.pass(7).await;

            let case = format!("{origin:?} {intents:b} {is_first} {end:?}");
            let is_alike = is_first && intents == BOTS && [THREAD, FORK].contains(&origin);
            let expected = &rig.all_events()[if is_alike { 3 } else { 0 }..];
            assert_eq!(rig.clients[bot].got, expected, "{case}");
            let other_leads = end.is_none() && (intents == MORE || intents == BOTS && is_first);
            assert_eq!(rig.mains(), [if other_leads { other } else { bot }], "{case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_bot_that_logs_in_again_gets_no_event_twice() {
    for (origin, intents) in [(OWN, BOTS), (FORK, BOTS), (FORK, FEWER), (FORK, MORE)] {
        for departure in [Departure::Logout, Departure::Break] {
            let mut rig = Rig::new();
            let first = rig.log_in(OWN, BOTS);
            rig.pass(3).await;
            rig.leave(first, departure);

            let next = rig.log_in(origin, intents);
            rig.pass(2).await;

            assert_eq!(rig.clients[next].got, [4, 5]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_bot_that_returns_gets_the_events_that_only_its_logger_has_had() {
    let mut rig = Rig::new();
    let bot = rig.log_in(OWN, BOTS);
    let logger = rig.log_in(PROGRAM, FEWER);
    rig.pass(100).await;
    rig.leave(bot, Departure::Break);
    rig.pass(4).await;
    assert_eq!(rig.mains(), [0; 0], "the bot may still resume its session");
    rig.pass(16).await;
    assert_eq!(rig.mains(), [logger]);

    let next = rig.log_in(FORK, BOTS);
    rig.pass(1).await;

    assert_eq!(rig.clients[next].got, rig.all_events()[100..]);
    assert_eq!(rig.mains(), [next]);
}

#[tokio::test(start_paused = true)]
async fn an_early_job_returns_the_claim_at_once_only_if_it_crashes() {
    for has_crashed in [true, false] {
        let mut rig = Rig::new();
        let bot = rig.log_in(OWN, BOTS);
        rig.pass(3).await;
        let job = rig.log_in(FORK, MORE);
        rig.pass(3).await;
        assert_eq!(rig.mains(), [job]);

        if has_crashed {
            rig.clients[job].own.as_ref().unwrap().role.note_crash();
        }
        rig.leave(job, Departure::Break);
        rig.pass(1).await;

        assert_eq!(rig.mains() == [bot], has_crashed);
    }
}

#[tokio::test(start_paused = true)]
async fn the_bot_gets_the_events_that_its_earlier_fork_had_no_intent_for() {
    let mut rig = Rig::new();
    let fork = rig.log_in(FORK, BOTS & !FEWER);
    rig.pass(3).await;
    rig.leave(fork, Departure::Logout);

    let bot = rig.log_in(OWN, BOTS);
    rig.pass(3).await;

    assert_eq!(rig.clients[bot].got, rig.all_events());
}

#[tokio::test(start_paused = true)]
async fn a_late_job_gets_only_new_events_and_never_the_claim() {
    let mut rig = Rig::new();
    let bot = rig.log_in(OWN, BOTS);
    rig.pass(61).await;

    let job = rig.log_in(PROGRAM, MORE);
    rig.pass(2).await;

    assert_eq!((rig.mains(), &rig.clients[job].got[..]), (vec![bot], &[62, 63][..]));
    assert_eq!(rig.connections.extra_intents(), [MORE]);
}

#[tokio::test(start_paused = true)]
async fn a_main_client_that_is_still_starting_yields_at_once() {
    let mut rig = Rig::new();

    let [_, bot] = [FEWER, BOTS].map(|intents| rig.log_in(OWN, intents));

    assert_eq!(rig.mains(), [bot]);
}

#[tokio::test(start_paused = true)]
async fn a_main_client_goes_on_if_the_one_that_has_overtaken_it_leaves() {
    let mut rig = Rig::new();
    let [bot, job] = [BOTS, MORE].map(|intents| rig.log_in(OWN, intents));

    rig.leave(job, Departure::Break);

    assert_eq!(rig.mains(), [bot]);
}

#[tokio::test(start_paused = true)]
async fn no_client_steps_up_while_an_update_waits_for_it() {
    let mut rig = Rig::new();
    let logger = rig.log_in(OWN, FEWER);
    rig.pass(1).await;
    let bot = rig.log_in(OWN, BOTS);
    let [logger, bot] = rig.clients.get_disjoint_mut([logger, bot]).unwrap();
    let logger = logger.own.as_ref().unwrap();
    let bot = bot.own.as_mut().unwrap();
    bot.role.note_ready();
    assert!(!bot.step_up(true));
    bot.missed.clear();

    logger.role.share(&message(2));

    assert!(!bot.step_up(true));
    bot.updates.try_recv().unwrap();
    assert!(bot.step_up(true) && logger.role.is_overtaken());
}

#[tokio::test(start_paused = true)]
async fn the_shards_of_a_bot_take_over_together_from_a_dashboard_with_one() {
    let mut rig = Rig::new();
    rig.log_in(PROGRAM, FEWER);
    rig.pass(1).await;

    let shards = [0, 1].map(|index| rig.log_in_as(OWN, BotShard::new(index, 2).unwrap(), BOTS));
    rig.pass(1).await;

    assert_eq!(rig.mains(), shards);
}

#[tokio::test(start_paused = true)]
async fn a_managers_new_child_takes_over_and_the_old_childs_extra_client_gets_none_of_its_events() {
    let mut rig = Rig::new();
    let [old, new] = [OWN, FORK].map(|origin| ClientOrigin { is_managed: true, ..origin });
    let [old_bot, old_extra] = [BOTS, FEWER].map(|intents| rig.log_in(old, intents));
    rig.pass(1).await;

    let [new_bot, new_extra] = [BOTS, FEWER].map(|intents| rig.log_in(new, intents));
    rig.pass(1).await;

    assert_eq!(rig.mains(), [old_bot, new_bot], "the old one waits as a fallback");
    assert_eq!(
        [old_extra, new_bot, new_extra].map(|index| &rig.clients[index].got[..]),
        [[1], [2], [2]]
    );
}

#[tokio::test(start_paused = true)]
async fn only_a_crash_of_the_client_with_the_most_intents_leaves_a_start_without_its_bot() {
    for (departure, intents, goes_on) in [
        (Departure::Logout, FEWER, true),
        (Departure::Break, BOTS, true),
        (Departure::Break, FEWER, false),
    ] {
        let mut rig = Rig::new();
        let [main, _] = [BOTS, intents].map(|intents| rig.log_in(OWN, intents));

        rig.leave(main, departure);

        assert_eq!(rig.start.can_do_without(&SessionId(main.to_string())), goes_on);
    }
}
