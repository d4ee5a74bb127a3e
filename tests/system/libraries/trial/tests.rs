//! A short trial on each port, with one fault of each kind, and long ones with random faults.

use apolo::ShardId;

use super::{NODES, Returns, Script, Trial, Trouble, say};

#[tokio::test(flavor = "multi_thread")]
async fn bots_keep_their_events_menus_and_calls_while_any_node_is_killed_drained_or_stopped() {
    let Some(mut trial) = Trial::on_the_gateway(NODES, 1).await else { return };

    trial.survives(Trouble::KillNode(1, Returns::Later)).await;
    trial.survives(Trouble::Drain(2)).await;
    // Each of these is the entry node by then.
    trial.survives(Trouble::Restart(0)).await;
    trial.survives(Trouble::KillNode(1, Returns::AtOnce)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bots_keep_their_events_menus_and_calls_while_their_only_node_restarts_and_reshards() {
    let Some(mut trial) = Trial::on_the_gateway(1, 1).await else { return };

    trial.survives(Trouble::Restart(0)).await;
    trial.survives(Trouble::KillNode(0, Returns::AtOnce)).await;
    trial.survives(Trouble::Reshard(7)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn discord_js_bots_lose_nothing_when_processes_are_killed_under_load() {
    let script = Script("bot_discordjs.mjs");
    let Some(mut trial) = Trial::on_the_per_node_port(script, 1).await else { return };

    let owner = trial.nodes.owner(ShardId(0)).await;
    trial.survives(Trouble::KillNode(owner, Returns::Later)).await;
    let owner = trial.nodes.owner(ShardId(1)).await;
    trial.survives(Trouble::KillBot(owner)).await;
    trial.survives(Trouble::DropSession(ShardId(2))).await;
    trial.survives(Trouble::Drain(owner)).await;
}

/// Runs on the gateway, or with `per_node` beside each node. `TRIAL_KILLS` is the number of processes to kill, and
/// `TRIAL_SEED` the seed of the random choices.
async fn goes_on_for_long(per_node: Option<&'static str>) {
    let number = |name| std::env::var(name).ok().map(|text| text.parse().expect("a number"));
    let (kills, seed) = (number("TRIAL_KILLS").unwrap_or(10), number("TRIAL_SEED").unwrap_or(1));
    let trial = match per_node {
        Some(file) => Trial::on_the_per_node_port(Script(file), seed).await,
        None => Trial::on_the_gateway(NODES, seed).await,
    };
    let Some(mut trial) = trial else { return };
    let mut killed = 0;
    while killed < kills {
        let trouble = trial.draw().await;
        killed += u64::from(matches!(trouble, Trouble::KillBot(_) | Trouble::KillNode(..)));
        say(&format!("kill {killed} of {kills}"));
        trial.survives(trouble).await;
    }
    say(&format!("{} messages, none lost, {} repeated", trial.messages, trial.repeats));
}

macro_rules! long_trials {
    ($($name:ident: $per_node:expr,)*) => {$(
        #[tokio::test(flavor = "multi_thread")]
        #[ignore = "it takes minutes"]
        async fn $name() {
            goes_on_for_long($per_node).await;
        }
    )*};
}

long_trials! {
    bots_on_the_gateway_lose_nothing_in_a_long_trial: None,
    discord_js_bots_lose_nothing_in_a_long_trial: Some("bot_discordjs.mjs"),
    discord_py_bots_lose_nothing_in_a_long_trial: Some("bot_discordpy.py"),
    oceanic_bots_lose_nothing_in_a_long_trial: Some("bot_oceanic.mjs"),
    eris_bots_lose_nothing_in_a_long_trial: Some("bot_eris.mjs"),
    hikari_bots_lose_nothing_in_a_long_trial: Some("bot_hikari.py"),
    disnake_bots_lose_nothing_in_a_long_trial: Some("bot_disnake.py"),
}
