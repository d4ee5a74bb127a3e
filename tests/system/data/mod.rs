//! With no setting, a bot keeps its data through every chore, and does nothing twice.
//!
//! Each bot saves a coin for each message that it answers, and must keep the coins that it would keep alone. It also has a
//! web port, pays interest by a timer, and deletes its slash commands when it ends.
//!
//! `case` has the cases. `rig` sets up the machines, `chores` plays a case, and `verdict` judges the coins in the bot's
//! `file` or in `postgres`. The bots are in `tests/libraries/data`. `commands` tests `apolo start --on`.
//!
//! `TRIAL_CASES` chooses cases of the long test by words of their names, as in `Drain+3,Timer+Python`. `TRIAL_AT_ONCE` says how
//! many run at once.

mod case;
mod chores;
mod commands;
mod file;
mod postgres;
mod rig;
mod verdict;

use std::{
    env,
    io::{Write as _, stderr},
};

use futures_util::{StreamExt as _, stream};
use tokio::{process::Command, time::Instant};

use self::{
    case::{Case, Chore, Language, Storage},
    rig::Rig,
};

/// A case mostly waits, so two cores have room for this many.
const AT_ONCE: usize = 6;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sqlite_keeps_its_coins_when_each_node_restarts() {
    check(Case::new(Storage::Sqlite, Chore::Restarts, Language::Python, 3)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn json_keeps_its_coins_when_a_syntax_error_is_shipped() {
    check(Case { chore: Chore::BrokenShip, nodes: 3, ..Case::PLAIN }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deploy_keeps_the_coins_of_a_bot_that_saves_only_at_its_exit() {
    check(Case { storage: Storage::OnlyAtExit, ..Case::PLAIN }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_that_books_a_payment_and_then_throws_books_it_once() {
    check(Case { chore: Chore::Poison, ..Case::PLAIN }).await;
}

/// Each case needs a network of its own, so this test starts itself once for each.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn the_bot_keeps_its_coins_in_every_case() {
    let cases = choose(&env::var("TRIAL_CASES").unwrap_or_default());
    assert!(!cases.is_empty(), "TRIAL_CASES matches no case");
    if let [case] = cases[..] {
        return check(case).await;
    }
    let at_once = env::var("TRIAL_AT_ONCE").map_or(AT_ONCE, |text| text.parse().expect("a number"));
    let thread = std::thread::current();
    let start = |case: Case| {
        let mut test = Command::new(env::current_exe().expect("a path"));
        test.args(["--include-ignored", "--nocapture", "--exact"]).args(thread.name());
        test.env("TRIAL_CASES", case.to_string());
        async move {
            let output = test.output().await.expect("it starts");
            let _ = stderr().write_all(&output.stderr);
            if output.status.success() {
                return None;
            }
            let _ = writeln!(stderr(), "{case} has failed");
            Some(case.to_string())
        }
    };

    let results: Vec<_> = stream::iter(cases).map(start).buffer_unordered(at_once).collect().await;

    let failed: Vec<_> = results.into_iter().flatten().collect();
    assert!(failed.is_empty(), "these cases have failed:\n{}", failed.join("\n"));
}

async fn check(case: Case) {
    let began = Instant::now();
    let Some(mut rig) = Rig::new(case).await else { return };

    Box::pin(rig.play()).await;

    let result = rig.judge_after_chore().await;
    let _ = writeln!(stderr(), "{case}: {result:?} in {} s", began.elapsed().as_secs());
    assert!(result.is_ok(), "{case}: {result:?}");
}

/// The case with this name, or all cases that have the words of one alternative.
fn choose(wanted: &str) -> Vec<Case> {
    let mut cases = Case::all();
    if let Some(case) = cases.iter().find(|case| case.to_string() == wanted) {
        return vec![*case];
    }
    if !wanted.is_empty() {
        cases.retain(|case| {
            let name = case.to_string();
            let has = |word: &str| name.split('+').any(|part| part == word);
            wanted.split(',').any(|words| words.split('+').all(has))
        });
    }
    cases
}
