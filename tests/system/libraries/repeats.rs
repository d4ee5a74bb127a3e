//! With no setting, a bot that pays for each message pays none twice, and misses only those around a loss.

use std::{collections::BTreeSet, env, fs, ops::Range, time::Duration};

use apolo::model::UnixMillis;
use harness::{
    machines::{Library, Machines, Trouble},
    said, until,
};

const WRITE_EVERY: Duration = Duration::from_millis(100);

/// How long a time around a loss may be without payments.
const MISSED_MAX: Duration = Duration::from_secs(5);

const IN_DOUBT: &str = r#"apolo_backlog_events_dropped_total{reason="repeat"}"#;

/// Three machines with the bot's folder. No node runs yet.
async fn machines() -> Option<Machines> {
    let machines =
        Machines::with_discord(Library::DiscordJs, |discord| discord.guilds = 18).await?;
    (0..3).for_each(|nth| fs::write(machines.folder(nth).join("pays"), "").expect("a file"));
    Some(machines)
}

fn run_alone(machines: &mut Machines, flags: &str) {
    machines.start(0, &format!("apolo run {flags} -- {}", Library::DiscordJs.command()));
}

async fn start_alone(machines: &mut Machines) {
    run_alone(machines, "");
    machines.places(0).await;
    machines.keep_writing(WRITE_EVERY);
    machines.answers().await;
}

/// The ids of the messages for which the bot has paid, with repeats.
fn payments(machines: &Machines) -> Vec<String> {
    (0..3).flat_map(|nth| machines.reported(nth, "paid ")).collect()
}

/// Waits until users have written for so long.
async fn users_write(machines: &Machines, seconds: u64) {
    let before = machines.written_after(0).len();
    let span = Duration::from_secs(seconds);
    let count = span.div_duration_f32(WRITE_EVERY) as usize;
    let has_enough = async || machines.written_after(before).len() >= count;
    harness::until_within(span + harness::DEADLINE, "more messages", has_enough).await;
}

/// Waits until the bot has caught up, and checks that it has paid nothing twice. Returns the times of unpaid messages.
async fn missed(machines: &Machines) -> Vec<UnixMillis> {
    // Each shard's messages come in order, and these are of all guilds.
    let count = machines.written_after(0).len();
    let guilds = machines.nodes.guilds().len();
    let has_caught_up = async || {
        let paid = payments(machines);
        let later = machines.written_after(count);
        later.split(|id| !paid.contains(id)).any(|run| run.len() >= guilds)
    };
    until("a payment in each guild", has_caught_up).await;
    let paid = payments(machines);
    assert_eq!(paid.len(), BTreeSet::from_iter(&paid).len(), "a message was paid twice");
    let unpaid = machines.written_after(0).into_iter().take(count).filter(|id| !paid.contains(id));
    let time_of = |id: u64| UnixMillis((id >> 22) + 1_420_070_400_000);
    unpaid.map(|id| time_of(id.parse().expect("an id"))).collect()
}

/// Checks that all missed messages are within [`MISSED_MAX`], together with the loss.
#[expect(clippy::print_stderr, reason = "it measures, too")]
async fn assert_misses_only_around(machines: &Machines, loss: UnixMillis) {
    let missed = missed(machines).await;
    let span: Range<_> =
        missed.iter().fold(loss..loss, |span, at| span.start.min(*at)..span.end.max(*at));
    let before = loss.since(span.start);
    let after = span.end.since(loss);
    eprintln!("{} missed, from {before:?} before the loss to {after:?} after it", missed.len());
    assert!(before + after <= MISSED_MAX);
}

/// Also takes the node's file in memory, which a mere kill would leave.
async fn cut_power(machines: &mut Machines, nth: usize) -> UnixMillis {
    let files = fs::read_dir(format!("/proc/{}/fd", machines.nodes.process_id(nth)));
    let paths =
        files.expect("it runs").flatten().filter_map(|file| fs::read_link(file.path()).ok());
    let marks: Vec<_> =
        paths.filter(|path| path.to_string_lossy().contains("/apolo-sent-")).collect();
    let loss = UnixMillis::now();
    machines.suffer(&[(0, Trouble::PowerOff(nth))]).await;
    marks.iter().for_each(|path| fs::remove_file(path).expect("it is the node's"));
    loss
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_that_pays_and_then_throws_pays_once_and_leaves_no_lasting_warning() {
    let Some(mut machines) = machines().await else { return };
    start_alone(&mut machines).await;

    let loss = UnixMillis::now();
    fs::write(machines.folder(0).join("trips"), "").unwrap();
    until("the next process", async || machines.reported(0, "ready ").len() == 2).await;

    assert_misses_only_around(&machines, loss).await;
    let fatal = fs::read_to_string(machines.folder(0).join("trips")).unwrap();
    assert!(payments(&machines).contains(&fatal));
    assert_eq!(machines.reported(0, "ready ").len(), 2);
    assert!(machines.nodes.metric(IN_DOUBT).await > 0.0);
    assert!(machines.nodes.log(0).contains("may have read these events"));
    let status = said(&machines.run(0, "apolo status"));
    assert!(status.contains(" 0 dropped") && !status.contains("may have read"), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_bot_gets_the_messages_whose_handlers_it_has_not_begun() {
    let Some(mut machines) = machines().await else { return };
    start_alone(&mut machines).await;
    harness::send_signal(machines.bots(0)[0].parse().unwrap(), "STOP");
    users_write(&machines, 2).await;

    machines.suffer(&[(0, Trouble::BotCrashes)]).await;

    // One may have been begun, and the next one may have been read.
    let missed = missed(&machines).await;
    assert!(missed.len() <= 2, "{missed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_that_loses_power_misses_only_the_messages_around_that() {
    let Some(mut machines) = machines().await else { return };
    start_alone(&mut machines).await;

    let loss = cut_power(&mut machines, 0).await;
    users_write(&machines, 8).await;
    // The node keeps trying until its machine has the network again.
    run_alone(&mut machines, "");
    machines.suffer(&[(0, Trouble::Return(0))]).await;

    assert_misses_only_around(&machines, loss).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_home_that_is_off_for_forty_seconds_misses_only_the_messages_around_its_loss() {
    let Some(mut machines) = machines().await else { return };
    let home = form_with_home(&mut machines).await;

    let loss = cut_power(&mut machines, home).await;
    machines.suffer(&[(40, Trouble::Return(home))]).await;
    until("it has shards again", async || machines.nodes.has_shards(home).await).await;

    assert_misses_only_around(&machines, loss).await;
}

/// Forms a cluster in which only one node has the bot's command.
async fn form_with_home(machines: &mut Machines) -> usize {
    machines.succeed(0, "apolo ca create --ca-dir ca");
    machines.share_ca();
    [1, 2].into_iter().for_each(|nth| machines.nodes.run(nth));
    machines.nodes.settings = ["--", "node", "answers.mjs"].map(str::to_owned).into();
    machines.nodes.run(0);
    machines.nodes.are_whole().await;
    let home = machines.places(0).await[0];
    machines.keep_writing(WRITE_EVERY);
    machines.answers().await;
    home
}

/// The first node has `--repeats on`, and is the program in `TRIAL_FROM` if that is set.
#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_a_deploy_and_a_restart_miss_no_message() {
    let Some(mut machines) = machines().await else { return };
    let built = machines.nodes.program.clone();
    machines.nodes.program = env::var_os("TRIAL_FROM").map_or_else(|| built.clone(), Into::into);
    run_alone(&mut machines, "--repeats on");
    machines.places(0).await;
    machines.keep_writing(WRITE_EVERY);
    machines.answers().await;

    machines.succeed(0, "apolo stop");
    users_write(&machines, 1).await;
    machines.stop(0, "TERM").await;
    machines.nodes.program = built;
    run_alone(&mut machines, "");
    until("the bot may start", async || machines.run(0, "apolo start").status.success()).await;
    assert_eq!(missed(&machines).await, [], "the upgrade");

    machines.succeed(0, "apolo deploy");
    machines.stop(0, "TERM").await;
    run_alone(&mut machines, "");
    assert_eq!(missed(&machines).await, []);
}

/// Node by node, while the bot is stopped, and then once more while it runs.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_rolling_upgrade_and_a_rolling_restart_miss_no_message() {
    let Some(mut machines) = machines().await else { return };
    let built = machines.nodes.program.clone();
    machines.nodes.program = env::var_os("TRIAL_FROM").map_or_else(|| built.clone(), Into::into);
    machines.nodes.set("APOLO_REPEATS", "on");
    let home = form_with_home(&mut machines).await;
    machines.nodes.variables.pop();
    let restart_all = async |machines: &mut Machines| {
        for nth in 0..3 {
            machines.suffer(&[(0, Trouble::Restart(nth))]).await;
            machines.nodes.are_whole().await;
        }
    };

    // The shards get the bot's intents by a resharding, whose switch would wait for the stopped bot.
    let has_one_set = async || machines.nodes.side_set(home).await.is_none();
    until("the shards have the bot's intents", has_one_set).await;
    machines.succeed(home, "apolo stop");
    machines.nodes.program = built;
    restart_all(&mut machines).await;
    let start = "apolo start --on node-1";
    until("the bot may start", async || machines.run(home, start).status.success()).await;
    assert_eq!(missed(&machines).await, [], "the upgrade");

    restart_all(&mut machines).await;
    assert_eq!(missed(&machines).await, []);
}
