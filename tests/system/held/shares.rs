//! Measures how many commands get their answer while the bot hangs or leaks.
#![expect(clippy::print_stderr, reason = "it measures, too")]

use super::*;

impl HeldBot {
    /// Sends ten commands a second until `is_over`, which gets their number. Returns the percentage that is answered.
    async fn answered_share(&self, mut is_over: impl AsyncFnMut(usize) -> bool) -> usize {
        let mut ids = Vec::new();
        let mut pace = interval(Duration::from_millis(100));
        while !is_over(ids.len()).await {
            ids.push(self.command("public", self.guilds[ids.len() * 11 % self.guilds.len()]));
            pace.tick().await;
        }
        self.until("no command waits", async || self.held().await.waiting == 0).await;
        let has_answer = |id: &&u64| self.reported("finished").contains(&id.to_string());
        self.until("the last answers", async || {
            ids.iter().rev().take(10).all(|id| has_answer(&id))
        })
        .await;
        // The simulator keeps only the last messages. A handler finishes when its answer is accepted.
        let finished = self.reported("finished");
        let answered = ids.iter().filter(|id| finished.contains(&id.to_string())).count();
        eprintln!("{answered} of {} commands got their answer", ids.len());
        100 * answered / ids.len()
    }
}

/// The bot needs ten seconds to start, as with 10,000 guilds.
async fn a_hang_leaves_answered(timeout: &str, percent: usize) {
    let Some(bot) = HeldBot::start("held.mjs", &["--hold-commands=2min", timeout]).await else {
        return;
    };
    fs::write(bot.folder.path().join("slow"), "10").expect("a file");
    bot.finishes(&[bot.command("public", bot.guilds[0])]).await;

    bot.signal(Signal::ALARM);

    assert!(bot.answered_share(async |sent| sent == 900).await >= percent);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn nearly_all_commands_outlive_a_hang_of_a_minute() {
    a_hang_leaves_answered("--hang-timeout=60s", 95).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn nearly_all_commands_outlive_a_hang_of_ten_seconds() {
    a_hang_leaves_answered("--hang-timeout=10s", 95).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_leaking_bot_is_renewed_three_times_and_no_command_fails() {
    let settings = ["--bot-memory=300MiB", "--deploy=start-first"];
    let Some(bot) = HeldBot::start("held.mjs", &settings).await else { return };
    let mut leaks = 0;
    let is_over = async |sent| {
        assert!(sent < 4_000, "{}", bot.nodes.log(0));
        let usage =
            bot.nodes.view(0).await.and_then(|view| view.gateway?.copies?.rows.pop()?.usage);
        let usage = usage.unwrap_or_default();
        if usage.renewals == leaks && usage.uptime_ms > 45_000 {
            bot.signal(Signal::USR2);
            leaks += 1;
        }
        usage.renewals == 3
    };

    assert_eq!(bot.answered_share(is_over).await, 100);
}
