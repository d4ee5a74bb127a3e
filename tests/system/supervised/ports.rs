//! Default ports, each test in a network of its own.

use super::*;

/// Listens on the ports in its arguments, and asks for the health of the node at `$NODE_PORT`.
const NODE_BOT: &str = r"
const { once } = require('events');
(async () => {
  for (const port of process.argv.slice(2)) await once(require('http').createServer().listen(port), 'listening');
  console.log('listens', process.env.APOLO_BOT_URL);
  if (process.env.NODE_PORT) console.log('health', (await fetch(`http://127.0.0.1:${process.env.NODE_PORT}/health`)).status);
})().catch((error) => console.log('listens', error.code));
";

const PYTHON_BOT: &str = r"
import socket
socket.create_server(('', 3000), backlog=1)
print('listens in Python', flush=True)
";

/// Runs a script beside a simulated Discord.
async fn isolated(script: &str) -> Option<(BotFolder, ShellLine)> {
    works("unshare --net ip link set lo up && command -v node python3").then_some(())?;
    let bot = BotFolder::new().await;
    bot.write("bot.cjs", NODE_BOT);
    bot.write("bot.py", PYTHON_BOT);
    let setup = "ip link set lo up; export DISCORD_API=http://127.0.0.1:9900/api/v10
        $APOLO simulate --port 9900 >/dev/null &";
    bot.write("script", &format!("{setup}\n{script}\nwait"));
    let line = ShellLine::start(&mut bot.command("unshare --net sh script"));
    Some((bot, line))
}

#[tokio::test(flavor = "multi_thread")]
async fn default_ports_give_way_to_the_bot() {
    let script = format!("NODE_PORT=7430 {RUN} node bot.cjs 3000 3001");

    let Some((bot, _line)) = isolated(&script).await else { return };

    bot.says("listens ").await;
    let url = &bot.reported("listens")[0];
    assert!(url.starts_with("ws://127.0.0.1:7431/bot/v1?apolo_start="), "{url}");
    bot.says("health 200").await;
    bot.says("a bot wants port 3000, so the dashboard is on port 7430").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_that_was_set_never_moves() {
    let script = "$APOLO run --http-addr 0.0.0.0:3000 -- node bot.cjs 3000";

    let Some((bot, _line)) = isolated(script).await else { return };

    bot.says("listens ").await;
    assert_eq!(bot.reported("listens"), ["EADDRINUSE"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_bot_needs_no_flag_and_gets_its_port_from_the_first_node() {
    let script = format!(
        "NODE_PORT=3000 {RUN} node bot.cjs 8080 &
        until grep -q 'health 200' output; do sleep 0.1; done
        mkdir second; cd second; {RUN} python3 ../bot.py"
    );

    let Some((bot, _line)) = isolated(&script).await else { return };

    bot.says("listens in Python").await;
    bot.says("another process has port 7420, so the gateway is on port").await;
    assert!(!bot.said().contains("crashed"));
}
