//! Jobs of a bot that apolo runs.

use serde_json::Value;

use super::*;

/// Takes jobs, finishes none, and handles no signal.
const WORKER: &str = r#"
import { readFileSync } from "node:fs";
const authorization = `Bearer ${readFileSync("apolo-data/bot.token", "utf8").trim()}`;
const socket = new WebSocket(process.env.APOLO_BOT_URL, { headers: { authorization } });
socket.onopen = () => socket.send(JSON.stringify({ type: "work", queue: "mail", slots: 2 }));
socket.onmessage = ({ data }) => {
  const { type, name } = JSON.parse(data);
  if (type === "job") console.log(name, process.pid);
};
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_returns_a_long_job_without_counting_and_a_crash_counts() {
    if !works("node -v") {
        return;
    }
    let bot = BotFolder::new().await;
    bot.write("worker.mjs", WORKER);
    let line = bot.start(&format!("{RUN} sh -c 'echo pid $$; exec node worker.mjs'"));
    let jobs = |words: &str| {
        let mut command = bot.command(&format!("$APOLO jobs {words} --json"));
        let output = command.stdout(Stdio::piped()).output().unwrap();
        serde_json::from_slice::<Value>(&output.stdout).unwrap()
    };
    bot.pid("pid", 0).await;
    jobs("add mail crashed");
    kill_process(bot.pid("crashed", 0).await, Signal::KILL).unwrap();
    bot.pid("pid", 1).await;
    jobs("add mail deployed");
    bot.pid("deployed", 0).await;
    let counts = |name: &str| {
        let list = jobs("list");
        let job = list.as_array().unwrap().iter().find(|job| job["name"] == name).unwrap();
        ["losses", "attempts"].map(|count| job[count].as_u64().unwrap_or_default())
    };

    line.signal(Signal::HUP);

    bot.pid("crashed", 1).await;
    bot.pid("deployed", 1).await;
    assert_eq!([counts("crashed"), counts("deployed")], [[1, 0], [0, 0]]);
}
