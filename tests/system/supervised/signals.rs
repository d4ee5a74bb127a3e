//! Signals, terminals, standard input, and the bot's child processes.

use super::*;

/// What the log says when a bot is killed after its time.
const TOO_LATE: &str = "has not ended in time";

/// A folder whose `bots` are those in `tests/libraries/signals`, with Python in `.venv`.
async fn with_bots() -> BotFolder {
    let bot = BotFolder::new().await;
    for (link, target) in [("bots", "signals"), (".venv", ".venv")] {
        std::os::unix::fs::symlink(place(target), bot.folder.path().join(link)).expect("a link");
    }
    bot
}

/// Runs apolo with these arguments, and sends it a signal once the bot is ready. Returns the steps of the bot's end.
async fn steps_of_end(bot: &BotFolder, arguments: &str, signal: Signal) -> Vec<String> {
    let mut line = bot.start(&format!("$APOLO run {arguments}"));
    bot.pid("ready", 0).await;

    line.signal(signal);

    assert_eq!(line.status().await, Some(0));
    assert!(!bot.said().contains(TOO_LATE));
    bot.reported("step")
}

fn has_discord_py() -> bool {
    Script("signals/bot.py").can_run()
}

#[tokio::test(flavor = "multi_thread")]
async fn behind_npm_start_a_bot_gets_once_the_signal_that_has_more_listeners() {
    if !has_discord_js() {
        return;
    }
    // With `exec`, npm's signal would reach the bot. Without it, dash passes none on.
    for start in ["exec node", "node"] {
        let bot = with_bots().await;
        let script = format!("{start} bots/bot.mjs SIGINT SIGTERM SIGINT");
        bot.write("package.json", &serde_json::json!({"scripts": {"start": script}}).to_string());

        let steps = steps_of_end(&bot, "-- npm start --no-update-notifier", Signal::TERM).await;

        assert_eq!(steps, ["SIGINT", "saved"], "{start}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_script_and_its_database_get_their_signal_after_the_bots_end() {
    const START: &str = r#"
        sh -c 'trap "echo step database; exit" TERM; sleep 90 & wait' &
        node bots/bot.mjs SIGTERM &
        trap "kill $!" TERM
        wait; wait"#;
    if !has_discord_js() {
        return;
    }
    let bot = with_bots().await;
    bot.write("start.sh", START);

    let steps = steps_of_end(&bot, "-- sh start.sh", Signal::TERM).await;

    assert_eq!(steps, ["SIGTERM", "saved", "database"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sharding_manager_ends_with_its_child_which_saves_at_sigterm_after_ctrl_c() {
    if !has_discord_js() {
        return;
    }
    let bot = with_bots().await;

    let steps = steps_of_end(&bot, "-- node bots/manager.mjs SIGTERM", Signal::INT).await;

    assert_eq!(steps, ["SIGTERM", "saved"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stop_signal_wins_over_the_bots_listeners() {
    if !has_discord_js() {
        return;
    }
    let bot = with_bots().await;
    let arguments = "--stop-signal SIGUSR2 -- node bots/bot.mjs SIGINT SIGUSR2";

    let steps = steps_of_end(&bot, arguments, Signal::TERM).await;

    assert_eq!(steps, ["SIGUSR2", "saved"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_that_saves_at_sigint_does_so_although_it_listens_for_sigterm_too() {
    if !has_discord_js() || !has_discord_py() {
        return;
    }
    let bots = [
        ("env ONLY_LOGS=SIGTERM node bots/bot.mjs SIGINT", ["logged", "SIGINT", "saved"]),
        (".venv/bin/python bots/bot.py logs-sigterm", ["logged", "unload", "saved"]),
    ];
    for (command, expected) in bots {
        let bot = with_bots().await;
        let mut line = bot.start(&format!("$APOLO run --stop-timeout 1s -- {command}"));
        bot.pid("ready", 0).await;

        line.signal(Signal::TERM);

        line.status().await;
        assert_eq!(bot.reported("step"), expected);
        // The second signal may also have cut a slow save short.
        assert!(bot.said().contains("set --stop-signal") && bot.said().contains(TOO_LATE));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_save_does_not_begin_again_at_a_second_signal() {
    if !has_discord_js() {
        return;
    }
    let bot = with_bots().await;
    let run = "env SAVE_MS=30000 $APOLO run --stop-timeout 1s -- node bots/bot.mjs SIGINT SIGTERM";
    let mut line = bot.start(run);
    bot.pid("ready", 0).await;

    line.signal(Signal::TERM);

    line.status().await;
    assert_eq!(bot.reported("step"), ["SIGTERM"]);
    assert!(bot.said().contains(TOO_LATE));
}

#[tokio::test(flavor = "multi_thread")]
async fn behind_uv_run_a_cog_is_unloaded_once_with_or_without_a_handler_of_sigterm() {
    if !has_discord_py() || !skips::installs("pip", "tests/libraries/signals") {
        return;
    }
    let uv = "-- bots/.venv/bin/uv run --offline --no-project .venv/bin/python bots/bot.py";
    let habits =
        [("", &["unload", "saved"][..]), ("handles-sigterm", &["SIGTERM", "unload", "saved"])];
    for (habit, expected) in habits {
        let bot = with_bots().await;

        let steps = steps_of_end(&bot, &format!("{uv} {habit}"), Signal::TERM).await;

        assert_eq!(steps, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_web_server_that_takes_both_signals_does_not_keep_a_python_bot_from_saving() {
    if !has_discord_py() {
        return;
    }
    let habits =
        [("", &["unload", "saved"][..]), ("sets-sigterm", &["SIGTERM", "unload", "saved"])];
    for (habit, expected) in habits {
        let bot = with_bots().await;
        let arguments = format!("-- .venv/bin/python bots/bot.py web-server {habit}");

        let steps = steps_of_end(&bot, &arguments, Signal::TERM).await;

        assert_eq!(steps, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_parent_that_never_logs_in_and_saves_at_sigint_gets_that_signal() {
    const PARENT: &str = r#"
        require("node:child_process").fork("bots/bot.mjs");
        process.on("SIGINT", () => (console.log("step parent saved"), process.exit()));"#;
    if !has_discord_js() {
        return;
    }
    let bot = with_bots().await;
    bot.write("parent.cjs", PARENT);

    let steps = steps_of_end(&bot, "-- node parent.cjs", Signal::TERM).await;

    assert_eq!(steps, ["parent saved"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_python_bot_saves_and_ends_in_time_despite_its_keep_alive_thread() {
    if !has_discord_py() {
        return;
    }
    let bot = with_bots().await;
    let arguments = "-- .venv/bin/python bots/bot.py keep-alive-thread";

    let steps = steps_of_end(&bot, arguments, Signal::TERM).await;

    assert_eq!(steps, ["unload", "saved"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_python_bot_that_waits_for_its_child_finishes_a_slow_atexit_function() {
    if !has_discord_py() {
        return;
    }
    let bot = with_bots().await;
    let arguments = "-- .venv/bin/python bots/bot.py keep-alive-process slow-atexit";

    let steps = steps_of_end(&bot, arguments, Signal::TERM).await;

    assert_eq!(steps, ["unload", "saved", "atexit"]);
    assert_eq!(bot.reported("flushed"), ["at SIGINT"], "its child gets the same signal");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kill_after_the_stop_timeout_is_in_the_log_the_status_and_a_metric() {
    if !has_discord_js() {
        return;
    }
    let bot = with_bots().await;
    let ports = free_ports();
    let run = "env SAVE_MS=5000 $APOLO run --stop-timeout 1s -- node bots/bot.mjs SIGTERM";
    let line = ShellLine::start(bot.command(run).envs(ports.clone()));
    bot.pid("ready", 0).await;

    line.signal(Signal::HUP);

    bot.pid("ready", 1).await;
    assert_eq!(bot.reported("step"), ["SIGTERM"]);
    assert_eq!(bot.said().matches(TOO_LATE).count(), 1);
    ShellLine::start(&mut bot.command("$APOLO status")).status().await;
    assert!(bot.said().contains("the bot did not end in time and was ended by force"));
    let metrics = format!("fetch('http://{}/metrics').then((r) => r.text())", ports[0].1);
    let mut ask = bot.command(&format!(r#"node -e "{metrics}.then(console.log)""#));
    ShellLine::start(&mut ask).status().await;
    assert_eq!(bot.reported("apolo_bot_stop_timeouts_total"), ["1"]);
}

/// This bot never logs in, so the node's stop begins first, and has to wait for it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_stopping_node_serves_requests_for_as_long_as_the_stop_timeout_allows() {
    const SLOW_BOT: &str = "
        const ask = () => fetch(process.env.APOLO_GATEWAY_URL + '/api/v10/gateway');
        const end = () => ask().then(({ status }) => console.log('step ' + status)).finally(process.exit);
        process.on('SIGTERM', () => setTimeout(end, 25000));
        setTimeout(() => {}, 90000);
        console.log('ready ' + process.pid);";
    if !works("node -v") {
        return;
    }
    let bot = BotFolder::new().await;
    bot.write("bot.js", SLOW_BOT);

    let steps = steps_of_end(&bot, "--stop-timeout 40s -- node bot.js", Signal::TERM).await;

    assert_eq!(steps, ["200"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_gets_its_own_signal_and_has_rest_until_it_has_ended() {
    for way in BOTH_WAYS.into_iter().filter(|_| has_discord_js()) {
        let bot = BotFolder::new().await;
        let mut line = bot.start(&format!("{way} node $BOT"));
        bot.message_reaches(bot.pid("ready", 0).await).await;

        line.signal(Signal::INT);

        assert_eq!(line.status().await, Some(0));
        assert_eq!(bot.reported("posted"), ["SIGINT"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stop_signal_ends_the_bot_in_a_deploy_and_when_apolo_ends() {
    let bot = BotFolder::new().await;
    let mut line = bot.start("$APOLO run --stop-signal int --deploy stop-first -- sh bot.sh");
    bot.pid("pid", 0).await;

    line.signal(Signal::HUP);
    bot.pid("pid", 1).await;
    line.signal(Signal::TERM);

    assert_eq!(line.status().await, Some(0));
    assert_eq!(bot.reported("signal"), ["INT", "INT"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_without_a_signal_handler_gets_no_event_twice_over_a_restart() {
    if !has_discord_js() {
        return;
    }
    let bot = BotFolder::new().await;
    bot.write("version", "careless");

    for nth in 0..2 {
        let mut line = bot.start(&format!("{RUN} node $BOT"));
        bot.message_reaches(bot.pid("ready", nth).await).await;
        line.signal(Signal::TERM);
        assert_eq!(line.status().await, Some(0));
    }

    assert_eq!(bot.reported("message").len(), 2);
    assert!(!bot.said().contains("has broken"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_under_nohup_ignores_sighup_and_reads_its_input() {
    for way in ["", RUN, "$APOLO exec --"] {
        let bot = BotFolder::new().await;
        let mut line = bot.start(&format!("nohup {way} sh bot.sh"));
        let pid = bot.pid("pid", 0).await;

        kill_process(pid, Signal::HUP).unwrap();
        line.type_in("hello\n");

        bot.says("typed hello").await;
        line.signal(Signal::TERM);
        line.status().await;
        assert_eq!(bot.reported("signal"), ["TERM"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn under_nohup_sighup_deploys_or_is_passed_on_but_a_logout_does_nothing() {
    const NODE_BOT: &str = "
        process.on('SIGHUP', () => console.log('signal HUP'));
        process.on('SIGUSR2', () => console.log('signal USR2'));
        console.log('pid ' + process.pid + '\\napolo ' + process.ppid);
        setTimeout(() => {}, 90000);";
    let ways = [(RUN, "deploying a new process"), ("$APOLO exec --", "signal HUP")];
    for (way, effect) in ways.into_iter().filter(|_| works("script -V") && works("node -v")) {
        let bot = BotFolder::new().await;
        bot.write("bot.js", NODE_BOT);
        let nohup = format!("exec nohup {way} node bot.js >>output 2>&1");
        let terminal = bot.start(&format!("script -qec '{nohup}' /dev/null >screen"));
        let apolo = KilledAtEnd(bot.pid("apolo", 0).await);

        terminal.signal(Signal::KILL);
        let has_no_terminal =
            format!("test $(cut -d' ' -f7 /proc/{}/stat) = 0", apolo.0.as_raw_pid());
        until("the logout", async || bot.command(&has_no_terminal).status().unwrap().success())
            .await;
        kill_process(apolo.0, Signal::USR2).unwrap();
        bot.says("signal USR2").await;
        assert!(!bot.said().contains(effect));

        until(effect, async || {
            kill_process(apolo.0, Signal::HUP).unwrap();
            bot.said().contains(effect)
        })
        .await;
    }
}

/// A process that has left its terminal.
struct KilledAtEnd(Pid);

impl Drop for KilledAtEnd {
    fn drop(&mut self) {
        let _ = kill_process(self.0, Signal::KILL);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_reads_from_a_terminal_and_gets_its_ctrl_c_once() {
    for way in BOTH_WAYS.into_iter().filter(|_| works("script -V")) {
        let bot = BotFolder::new().await;
        // Tests that a shell has started in the background ignore SIGINT, unlike a user's terminal.
        let terminal = "env --default-signal=INT script -qec";
        let mut line = bot.start(&format!("{terminal} 'exec {way} sh bot.sh' /dev/null >screen"));
        bot.pid("pid", 0).await;

        line.type_in("hello\n");
        bot.says("typed hello").await;
        line.type_in("\x03");

        line.status().await;
        assert_eq!(bot.reported("signal"), ["INT"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_terminal_ends_the_bot_and_deploys_nothing() {
    for way in BOTH_WAYS.into_iter().filter(|_| works("script -V")) {
        let bot = BotFolder::new().await;
        bot.write("bot.sh", &format!("{SHELL_BOT}sleep 90 & wait"));
        let line = bot.start(&format!("script -qec 'exec {way} sh bot.sh' /dev/null >screen"));
        let pid = bot.pid("pid", 0).await;

        line.signal(Signal::KILL);

        has_ended(pid).await;
        assert_eq!(bot.reported("signal"), ["HUP"]);
        assert_eq!(bot.reported("pid").len(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_bot_behind_npm_start_ends_when_apolo_is_killed() {
    for way in [RUN, "$APOLO exec --"].into_iter().filter(|_| works("command -v npm")) {
        let bot = BotFolder::new().await;
        bot.write("package.json", r#"{"scripts": {"start": "sh bot.sh"}}"#);
        let line = bot.start(&format!("{way} npm start --no-update-notifier"));
        let pid = bot.pid("pid", 0).await;

        line.signal(Signal::KILL);

        has_ended(pid).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn as_the_first_process_of_a_container_apolo_reaps_orphans_and_passes_signals_on() {
    const CONTAINER: &str = "unshare --pid --kill-child --mount-proc";
    if !works(&format!("{CONTAINER} true")) {
        return;
    }
    let bot = BotFolder::new().await;
    let script = "orphan=$(sleep 0.1 & echo $!); while [ -e /proc/$orphan ]; do sleep 0.05; done
        trap 'echo signal TERM; exit' TERM; kill 1; read -r line";
    bot.write("bot.sh", script);

    let mut line = bot.start(&format!("{CONTAINER} {RUN} sh bot.sh"));

    assert_eq!(line.status().await, Some(0));
    assert_eq!(bot.reported("signal"), ["TERM"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_child_with_its_own_session_ends_when_the_bot_has_to_be_killed() {
    let bot = BotFolder::new().await;
    bot.write("bot.sh", "trap '' TERM; setsid sh -c 'echo browser $$; exec sleep 300' & wait");
    let line = bot.start(&format!("{RUN} sh bot.sh"));
    let browser = bot.pid("browser", 0).await;

    line.signal(Signal::TERM);

    has_ended(browser).await;
}

/// A child that reports SIGTERM, and then ends.
const DETACHED_CHILD: &str =
    "trap 'echo signal TERM >>output; exit' TERM; echo child $$ >>output; sleep 90 & wait";

#[tokio::test(flavor = "multi_thread")]
async fn a_detached_child_gets_sigterm_before_its_bot_is_killed() {
    let bot = BotFolder::new().await;
    bot.write("child.sh", DETACHED_CHILD);
    bot.write("bot.sh", "setsid sh child.sh & trap '' TERM; echo pid $$; wait; read -r line");
    let mut line = bot.start(&format!("{RUN} sh bot.sh"));
    bot.pid("pid", 0).await;
    bot.pid("child", 0).await;

    line.signal(Signal::TERM);

    assert_eq!(line.status().await, Some(0));
    assert_eq!(bot.reported("signal"), ["TERM"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_detached_child_of_a_busy_bot_gets_sigterm_in_a_deploy() {
    if !has_discord_js() {
        return;
    }
    let bot = BotFolder::new().await;
    bot.write("child.sh", DETACHED_CHILD);
    bot.write("version", "careless");
    bot.write("bot.sh", "[ -e started ] || setsid sh child.sh & exec node $BOT");
    let line = bot.start(&format!("{RUN} sh bot.sh"));
    let busy = bot.pid("ready", 0).await;
    let child = bot.pid("child", 0).await;
    bot.message_reaches(busy).await;
    bot.write("started", "");

    kill_process(busy, Signal::STOP).unwrap();
    line.signal(Signal::HUP);

    has_ended(child).await;
    assert_eq!(bot.reported("signal"), ["TERM"]);
}
