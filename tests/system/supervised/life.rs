//! What a bot's exit means, how its memory is counted, and the loss of the data directory.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn the_memory_that_forked_workers_share_counts_once() {
    const FORKS: &str = "
import os, sys
cache = b'x' * (64 << 20)
all(os.fork() for _ in range(4))
os.write(1, b'worker %d\\n' % os.getpid())
sys.stdin.read()";
    if !works("test -e /proc/self/smaps_rollup && command -v python3") {
        return;
    }
    let bot = BotFolder::new().await;
    bot.write("bot.py", FORKS);
    let http = free_address();
    let _line = bot.start(&format!("$APOLO run --http-addr {http} -- python3 bot.py"));
    bot.pid("worker", 4).await;

    // The second new measurement has begun after the forks.
    let (mut uptimes, mut bytes) = (Vec::new(), 0);
    until("two new measurements", async || {
        let answer = reqwest::get(format!("http://{http}/api/v1/status")).await.unwrap();
        let answer: serde_json::Value =
            serde_json::from_str(&answer.text().await.unwrap()).unwrap();
        let usage = &answer["gateway"]["copies"]["rows"][0]["usage"];
        bytes = usage["memoryBytes"].as_u64().unwrap_or(0);
        uptimes.extend(usage["uptimeMs"].as_u64());
        uptimes.dedup();
        uptimes.len() > 2
    })
    .await;

    assert!((64..128).contains(&(bytes >> 20)), "{bytes}");
}
