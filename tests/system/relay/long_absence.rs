//! A long trial: one of five processes is away or frozen, while a node is drained.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use apolo::simulator::world::EventKind;
use futures_util::future::join_all;
use harness::{
    discord::happen,
    nodes::{Nodes, PATIENT},
    process::Process,
    until,
};
use tokio::time::{Instant, interval};

use super::repeated;

/// How long the other processes may have to wait for a message.
const PAUSE_MAX: Duration = Duration::from_secs(15);

/// What has happened at Discord during the absence.
#[derive(Default)]
struct Events {
    /// The messages for the other processes, and when they were sent.
    others: BTreeMap<String, Instant>,
    /// The messages for the absent process.
    own: Vec<String>,
    /// The new roles in its guilds.
    own_roles: usize,
}

impl Events {
    /// Causes 100 messages a second, and now and then a new role.
    async fn cause(nodes: &Nodes, lasts: Duration) -> Self {
        let (mut events, began) = (Self::default(), Instant::now());
        let mut ticks = interval(Duration::from_millis(10));
        for (nth, guild) in nodes.guilds().into_iter().cycle().enumerate() {
            if ticks.tick().await > began + lasts {
                break;
            }
            let (is_own, now) = ((guild.0 >> 22) % 5 == 0, Instant::now());
            if nth % 101 == 0 && nodes.discord.happen(guild, EventKind::RoleCreate).is_ok() {
                events.own_roles += usize::from(is_own);
            }
            let id = happen(&nodes.discord, guild, EventKind::MessageCreate);
            if is_own {
                events.own.push(id);
            } else {
                events.others.insert(id, now);
            }
        }
        events
    }
}

/// `TRIAL_MINUTES` is how long the process is absent.
#[expect(clippy::print_stderr, reason = "it measures, too")]
async fn trial(is_frozen: bool) {
    let minutes = std::env::var("TRIAL_MINUTES").map_or(1, |it| it.parse().expect("a number"));
    let lasts = Duration::from_mins(minutes);
    let nodes = Nodes::start(3, &[PATIENT, "--backlog-size=4MiB"]).await;
    let start = |index: u32| Process::start(nodes.gateway(index as usize % 3), [index, 5]);
    let mut others = join_all((0..5).map(start)).await;
    let mut absent = others.remove(0);
    if is_frozen {
        absent.reads(false);
    } else {
        absent.kill().await;
    }

    let drain = async {
        tokio::time::sleep(lasts / 2).await;
        nodes.drain(1).await;
    };
    let (events, ()) = tokio::join!(Events::cause(&nodes, lasts), drain);
    let next = start(0).await;

    let messages: Vec<_> = events.others.keys().cloned().collect();
    assert_eq!(repeated(&others.iter().collect::<Vec<_>>(), &messages).await, 0);
    let longest_wait = |process: &Process| {
        let got = process.got();
        got.messages.iter().zip(&got.arrivals).map(|(id, at)| *at - events.others[id]).max()
    };
    let pause = others.iter().filter_map(longest_wait).max().expect("there were messages");
    nodes.is_known_to(&next, [0, 5]).await;
    let missed = || {
        let got = next.got();
        let messages = got.messages.iter().collect::<BTreeSet<_>>().len();
        events.own.len() + events.own_roles - messages - got.count("GUILD_ROLE_CREATE")
    };
    let dropped = async || nodes.metric("apolo_backlog_events_dropped_total").await;
    until("each event is delivered or counted", async || dropped().await == missed() as f64).await;
    let (all, missed) = (events.own.len() + events.own_roles, missed());
    eprintln!(
        "frozen: {is_frozen}; the others waited {pause:?} at most; {missed} of {all} dropped"
    );
    assert!(pause <= PAUSE_MAX, "{pause:?}");
    assert_eq!(nodes.identifies_spent(), 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn a_process_that_is_away_holds_up_no_other_and_returns_with_the_right_cache() {
    trial(false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn a_process_that_is_frozen_holds_up_no_other_and_returns_with_the_right_cache() {
    trial(true).await;
}
