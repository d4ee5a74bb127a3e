//! Trials of the REST rate limit: three nodes, with a discord.js and a discord.py process at each.
//!
//! They measure real time, so they are ignored by default. Run one at a time, on a machine with nothing else to do.

use std::{collections::BTreeSet, env, fs, ops::Range, time::Duration};

use apolo::{
    http::RaftRole,
    simulator::{RestLimits, RestRecord},
};
use harness::{
    nodes::{Nodes, name},
    until, until_within,
};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::sleep;

use super::{
    bot::{Bot, Script},
    trial::say,
};

const SCRIPTS: [Script; 2] = [Script("rest_discordjs.mjs"), Script("rest_discordpy.py")];

const PROCESSES: u64 = 6;

/// Each process has this many channels of its own. It is at the node with half its number.
const CHANNELS_EACH: u64 = 1_000_000_000;

/// The channel that all processes share.
const FLOODED: u64 = 7;

/// A number from the environment.
fn setting(name: &str, default: u64) -> u64 {
    env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

/// Discord with this global limit, 40 ms away.
fn discord(global: u64) -> RestLimits {
    let mut limits = RestLimits::default();
    (limits.global, limits.latency_ms) = (global.try_into().expect("a small number"), 40);
    (limits.is_sliding, limits.keeps_alive) = (setting("TRIAL_SLIDING", 1) == 1, true);
    limits
}

/// Six processes that send requests.
struct Load {
    bots: Vec<Bot>,
    directory: TempDir,
}

impl Load {
    /// Starts processes that send `per_second` together: each to a new channel, or all to `channel`.
    async fn start(nodes: &Nodes, per_second: u64, channel: Option<u64>) -> Self {
        assert!(SCRIPTS.iter().all(|script| script.can_run()));
        let directory = TempDir::new().expect("a directory");
        let go = directory.path().join("go");
        let start = |nth: u64| {
            let variables = [
                ("GO", &*go.to_string_lossy()),
                ("PER_SECOND", &(per_second as f64 / PROCESSES as f64).to_string()),
                ("FIRST_CHANNEL", &channel.unwrap_or((nth + 1) * CHANNELS_EACH).to_string()),
                ("STEP", if channel.is_some() { "0" } else { "1" }),
            ];
            let url = format!("http://{}", nodes.gateway(nth as usize / 2));
            SCRIPTS[nth as usize % 2].run(&url, &variables)
        };
        let mut bots: Vec<_> = (0..PROCESSES).map(start).collect();
        for bot in &mut bots {
            bot.ready().await;
        }
        Self { bots, directory }
    }

    fn go(&self) {
        fs::write(self.directory.path().join("go"), "").expect("a file");
    }

    /// Only for a test that has the cores to itself: on a busy machine, the processes then send almost nothing.
    async fn give_way(&self) {
        for bot in &self.bots {
            bot.give_way().await;
        }
    }

    /// Sends for some seconds. Returns what Discord has seen.
    async fn run(mut self, nodes: &Nodes, limits: RestLimits, seconds: u64) -> Vec<RestRecord> {
        nodes.discord.set_rest_limits(Some(limits));
        self.go();
        sleep(Duration::from_secs(seconds)).await;
        let records = nodes.discord.rest_records();
        // A process that gives way is slow to end, and would outlive the test.
        for bot in &mut self.bots {
            bot.kill().await;
        }
        records
    }

    /// Lets the open requests end. Returns the channels of those that have succeeded.
    async fn finish(self) -> BTreeSet<u64> {
        fs::remove_file(self.directory.path().join("go")).expect("it was written");
        until("all are done", async || self.bots.iter().all(|bot| !bot.reports("done").is_empty()))
            .await;
        let done: Vec<_> = self.bots.iter().flat_map(|bot| bot.reports("done")).collect();
        let answered =
            done.iter().flat_map(|report| report["answered"].as_array().expect("a list"));
        answered.filter_map(Value::as_u64).collect()
    }
}

fn channel(record: &RestRecord) -> Option<u64> {
    record.request.strip_prefix("POST /channels/")?.strip_suffix("/typing")?.parse().ok()
}

/// How many answers had this status, within these seconds after the first request.
fn count(records: &[RestRecord], status: u16, seconds: Range<u64>) -> u64 {
    let second = |record: &RestRecord| record.at_ms.saturating_sub(records[0].at_ms) / 1_000;
    records
        .iter()
        .filter(|record| record.status == status && seconds.contains(&second(record)))
        .count() as u64
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a trial in real time"]
async fn a_bot_below_its_raised_limit_is_not_limited() {
    let nodes = Nodes::start(3, &[]).await;
    let limit = setting("TRIAL_LIMIT", 120);
    let load = Load::start(&nodes, limit * 5 / 6, None).await;
    load.give_way().await;

    let records = load.run(&nodes, discord(limit), 21).await;

    let rest = nodes.view(0).await.and_then(|view| view.rest).expect("it answers");
    let row = &rest.routes[0];
    let per_second = count(&records, 204, 0..20) / 20;
    let mean = row.wait_us_sum / row.permits;
    let refused = count(&records, 429, 0..20);
    say(&format!("{per_second} a second, {refused} 429s, a mean wait of {mean} µs"));
    assert_eq!((rest.limit, row.refused), (None, 0));
    assert!(per_second >= limit * 3 / 4, "the machine is too slow");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a trial in real time"]
async fn three_times_the_limit_uses_most_of_it_with_few_429s() {
    let limit = setting("TRIAL_LIMIT", 50);
    let seconds = setting("TRIAL_SECONDS", 20);
    for value in [limit.to_string(), "auto".to_owned()] {
        let nodes = Nodes::start(3, &["--rest-limit", &value]).await;
        let load = Load::start(&nodes, 3 * limit, None).await;
        load.give_way().await;

        let records = load.run(&nodes, discord(limit), seconds + 1).await;

        let from = if value == "auto" { 3 } else { 0 };
        let [used, refused] = [204, 429].map(|status| count(&records, status, from..seconds));
        let percent = 100 * used / limit / (seconds - from);
        let first = count(&records, 429, 0..from);
        say(&format!(
            "{value}: {percent} % used, {refused} 429s of {used}, {first} while it learned"
        ));
        assert!(percent >= 85 && refused <= if from == 0 { 0 } else { used / 100 });
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a trial in real time"]
async fn one_flooded_channel_draws_no_429_and_delays_no_other() {
    let nodes = Nodes::start(3, &[]).await;
    let flood = Load::start(&nodes, 60, Some(FLOODED)).await;
    let others = Load::start(&nodes, 12, None).await;
    nodes.discord.set_rest_limits(Some(discord(50)));

    flood.go();
    others.go();
    sleep(Duration::from_secs(30)).await;

    let records = nodes.discord.rest_records();
    let flooded = records.iter().filter(|record| channel(record) == Some(FLOODED)).count();
    let refused = count(&records, 429, 0..99);
    let gap = longest_gap(&records, 0..PROCESSES);
    say(&format!(
        "{flooded} to the channel, {refused} 429s; the others' 500 ms became at most {gap}"
    ));
    assert!(flooded >= 25 && refused == 0 && gap < 1_000);
}

/// The longest time between two requests of one of these processes, in milliseconds.
fn longest_gap(records: &[RestRecord], processes: impl Iterator<Item = u64>) -> u64 {
    let gaps = processes.map(|nth| {
        let own = records
            .iter()
            .filter(|record| channel(record).is_some_and(|id| id / CHANNELS_EACH == nth + 1));
        let last = records.last().expect("there are requests");
        let times: Vec<_> = own.chain([last]).map(|record| record.at_ms).collect();
        times
            .windows(2)
            .map(|pair| pair[1].saturating_sub(pair[0]))
            .max()
            .expect("it has sent some")
    });
    gaps.max().expect("there are processes")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a trial in real time"]
async fn requests_go_on_when_the_leader_or_the_quorum_is_lost() {
    let mut nodes = Nodes::start(3, &[]).await;
    let kills = setting("TRIAL_KILLS", 2);
    let load = Load::start(&nodes, 25, None).await;
    load.go();
    let mut gaps = Vec::new();
    let mut refusals = Vec::new();

    for round in 0..=kills {
        let view = nodes.view(0).await.expect("it answers");
        let leads = |nth| {
            view.nodes.iter().any(|node| node.name == name(nth) && node.role == RaftRole::Leader)
        };
        let leader = (0..3).find(|nth| leads(*nth)).expect("the cluster is whole");
        // The last round takes the quorum.
        let killed = &[leader, (leader + 1) % 3][..if round == kills { 2 } else { 1 }];
        nodes.discord.set_rest_limits(Some(discord(50)));
        sleep(Duration::from_secs(1)).await;
        killed.iter().for_each(|nth| nodes.kill(*nth));
        sleep(Duration::from_secs(10)).await;
        let records = nodes.discord.rest_records();
        let others = (0..PROCESSES).filter(|nth| !killed.contains(&(*nth as usize / 2)));
        gaps.push(longest_gap(&records, others));
        refusals.push(count(&records, 429, 0..99));
        killed.iter().for_each(|nth| nodes.run(*nth));
        nodes.are_whole().await;
    }

    say(&format!(
        "a process's 240 ms between requests became at most {gaps:?}; 429s: {refusals:?}"
    ));
    assert!(gaps.iter().all(|gap| *gap < 1_240) && refusals.iter().all(|count| *count <= 10));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a trial in real time"]
async fn a_bot_that_causes_403s_is_not_banned() {
    let nodes = Nodes::start(3, &[]).await;
    let mut limits = discord(1_200);
    limits.is_all_forbidden = true;
    let load = Load::start(&nodes, 300, None).await;

    let records = load.run(&nodes, limits, 60 * setting("TRIAL_MINUTES", 1)).await;

    let invalid = records.iter().filter(|record| matches!(record.status, 401 | 403 | 429));
    let mut times: Vec<_> = invalid.map(|record| record.at_ms).collect();
    times.sort_unstable();
    let within = |nth: usize| times[nth..].partition_point(|at| *at < times[nth] + 600_000);
    let most = (0..times.len()).map(within).max().unwrap_or(0);
    say(&format!("at most {most} invalid answers in ten minutes"));
    assert!((7_000..9_000).contains(&most));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a trial in real time"]
async fn a_rolling_restart_loses_no_answer_and_repeats_no_request() {
    let mut nodes = Nodes::start(3, &[]).await;
    let mut limits = discord(50);
    limits.latency_ms = 600;
    let load = Load::start(&nodes, 25, None).await;
    nodes.discord.set_rest_limits(Some(limits));
    load.go();

    for nth in [0, 1, 2, 0, 1, 2] {
        sleep(Duration::from_secs(2)).await;
        nodes.stop(nth).await;
        nodes.run(nth);
        nodes.are_whole().await;
    }

    let answered = load.finish().await;
    let records = nodes.discord.rest_records();
    let mut arrived: Vec<_> =
        records.iter().filter(|record| record.status == 204).filter_map(channel).collect();
    arrived.sort_unstable();
    say(&format!("{} requests arrived, and {} got their answer", arrived.len(), answered.len()));
    assert_eq!(arrived, Vec::from_iter(answered));
}

/// Runs a job of `limits.py` straight at Discord, and then through a node.
async fn fares_as_alone(nodes: &Nodes, mut limits: RestLimits, job: &str, ids: Value) {
    let script = Script("limits.py");
    let mut seconds = Vec::new();
    assert!(script.can_run());
    limits.latency_ms = 250;
    for address in [nodes.discord.addr(), nodes.gateway(0)] {
        nodes.discord.set_rest_limits(Some(limits.clone()));
        let bot =
            script.run(&format!("http://{address}"), &[("JOB", job), ("IDS", &ids.to_string())]);
        until_within(Duration::from_secs(120), "the job is done", async || {
            !bot.reports("done").is_empty()
        })
        .await;
        let done = &bot.reports("done")[0];
        assert_eq!(done["errors"], json!([]));
        seconds.push(done["seconds"].as_f64().expect("a number"));
    }
    say(&format!("{job}: {:.1} s alone, {:.1} s through a node", seconds[0], seconds[1]));
    assert!(seconds[1] <= seconds[0] + (seconds[0] / 10.0).max(2.0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a trial in real time"]
async fn discord_py_syncs_the_commands_of_200_guilds_as_fast_as_alone() {
    let nodes = Nodes::start(1, &[]).await;
    let mut limits = discord(50);
    (limits.bucket_size, limits.bucket_ms) = (2, 60_000);

    fares_as_alone(&nodes, limits, "sync_commands", (1..=200).collect()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a trial in real time"]
async fn hikari_uses_a_refilling_bucket_as_fast_as_alone() {
    let nodes = Nodes::start(1, &[]).await;
    let mut limits = discord(50);
    (limits.bucket_size, limits.bucket_ms, limits.is_refilling) = (30, 30_000, true);
    let guilds = nodes.guilds().into_iter().filter_map(|id| nodes.discord.guild(id));
    let users = guilds.map(|guild| guild["owner_id"].clone()).cycle().take(45).collect();

    fares_as_alone(&nodes, limits, "fetch_users", users).await;
}
