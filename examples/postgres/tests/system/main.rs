//! The bot as a process, with a PostgreSQL server and a simulated Discord.

mod bot;
mod chat;
mod postgres;

use std::collections::BTreeMap;

use harness::until;
use tempfile::TempDir;

use chat::Chat;
use postgres::Postgres;

/// How often the bot's process is killed.
const KILLS: usize = 20;

/// Coins that the bot pays before something happens to it or to the server.
const MEANWHILE: i64 = 50;

/// Members stop writing while so many messages are unpaid. Otherwise a bot that is killed this often would fall behind by
/// more than Discord's buffer.
const UNPAID_MAX: i64 = 1_000;

/// Coins by member.
type Coins = BTreeMap<u64, i64>;

#[tokio::test(flavor = "multi_thread")]
async fn each_message_earns_one_coin_although_processes_are_killed() {
    let Some(postgres) = Postgres::start() else {
        return skips::skip("Debian's package `postgresql` is not installed");
    };
    let directory = TempDir::new().expect("a directory");
    let mut chat = Chat::begin().await;
    let api = chat.discord.api_url();
    let url = postgres.url();
    let start = || bot::start(&api, &url, directory.path());

    let mut bot = start();
    until("both shards are connected", async || chat.is_connected()).await;
    for kill in 0..KILLS {
        pays(&postgres, &mut chat).await;
        if kill == KILLS / 2 {
            postgres.restart();
            pays(&postgres, &mut chat).await;
        }
        drop(bot);
        bot = start();
    }
    // A process that has only just started would be ended by the signal itself.
    pays(&postgres, &mut chat).await;
    until("all is paid", async || total(&coins(&postgres).await) >= total(&chat.earned)).await;
    bot.signal("TERM");
    let status = bot.ended().await;
    assert!(status.success(), "{status}");

    let paid = coins(&postgres).await;
    let earned = chat.earned;
    assert_eq!(total(&paid), total(&earned), "coins in all");
    assert!(paid == earned, "the right number of coins, to the wrong members");
}

/// Members write until the bot has paid some more coins.
async fn pays(postgres: &Postgres, chat: &mut Chat) {
    let before = total(&coins(postgres).await);
    let more = async || {
        let paid = total(&coins(postgres).await);
        if total(&chat.earned) - paid < UNPAID_MAX {
            chat.write();
        }
        paid >= before + MEANWHILE
    };
    until("the bot pays", more).await;
}

async fn coins(postgres: &Postgres) -> Coins {
    postgres.coins().await.expect("the server runs, and the bot has created the table")
}

fn total(coins: &Coins) -> i64 {
    coins.values().sum()
}

#[test]
fn a_missing_or_wrong_url_is_explained() {
    for url in [None, Some("localhost"), Some("postgres://me:secret@localhost:many/coins")] {
        let output = bot::command().envs(url.map(|url| ("DATABASE_URL", url))).output();
        let output = output.expect("it was built for this test");

        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success());
        assert!(said.contains("set DATABASE_URL to a database like postgres://"), "{said}");
    }
}
