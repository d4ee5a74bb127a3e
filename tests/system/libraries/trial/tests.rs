//! Short trials with one fault of each kind, and a long one with random faults.

use apolo::ShardId;

use super::{NODES, Returns, Trial, Trouble, say};

#[tokio::test(flavor = "multi_thread")]
async fn bots_keep_their_events_menus_and_calls_while_any_node_is_killed_drained_or_stopped() {
    let Some(mut trial) = Trial::start(NODES, 1).await else { return };

    trial.survives(Trouble::KillNode(1, Returns::Later)).await;
    trial.survives(Trouble::Drain(2)).await;
    // Each of these is the entry node by then.
    trial.survives(Trouble::Restart(0)).await;
    trial.survives(Trouble::KillNode(1, Returns::AtOnce)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bots_keep_their_events_menus_and_calls_while_their_only_node_restarts_and_reshards() {
    let Some(mut trial) = Trial::start(1, 1).await else { return };

    trial.survives(Trouble::Restart(0)).await;
    trial.survives(Trouble::KillNode(0, Returns::AtOnce)).await;
    trial.survives(Trouble::Reshard(7)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bots_lose_nothing_when_a_process_is_killed_or_a_session_is_dropped() {
    let Some(mut trial) = Trial::start(NODES, 1).await else { return };

    trial.survives(Trouble::KillBot(0)).await;
    trial.survives(Trouble::DropSession(ShardId(2))).await;
}

/// `TRIAL_KILLS` is the number of processes to kill, and `TRIAL_SEED` the seed of the random choices.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "it takes minutes"]
async fn bots_on_the_gateway_lose_nothing_in_a_long_trial() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse().expect("a number"));
    let kills = number("TRIAL_KILLS").unwrap_or(10);
    let seed = number("TRIAL_SEED").unwrap_or(1);
    let Some(mut trial) = Trial::start(NODES, seed).await else { return };
    let mut killed = 0;
    while killed < kills {
        let trouble = trial.draw().await;
        killed += u64::from(matches!(trouble, Trouble::KillBot(_) | Trouble::KillNode(..)));
        say(&format!("kill {killed} of {kills}"));
        trial.survives(trouble).await;
    }
    say(&format!("{} messages, none lost, {} repeated", trial.messages, trial.repeats));
}
