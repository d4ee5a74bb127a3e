//! The greeting, the bot's output, and logs that fail or block.

use std::os::{fd::OwnedFd, unix::net::UnixStream};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn run_greets_with_the_name_the_shards_and_the_dashboard() {
    let bot = BotFolder::new().await;

    let _line = bot.start("$APOLO run --intents GUILDS -- cat");

    bot.says("dashboard  http://127.").await;
    let said = bot.said();
    assert!(said.contains("\nshards     1\n") && bot.reported("bot").len() == 1);
    assert!(!said.contains("INFO") && !said.contains("openraft"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_short_log_says_who_has_asked_for_a_change() {
    let bot = BotFolder::new().await;
    let _line = bot.start("$APOLO run --intents GUILDS -- cat");
    bot.says("dashboard  http://127.").await;

    bot.start("$APOLO respawn 0").status().await;

    bot.says("apolo::audit: asked for a change").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_has_no_reader_any_more_shows_in_the_status() {
    let bot = BotFolder::new().await;
    let (_, log) = std::io::pipe().unwrap();
    let mut command = bot.command("$APOLO run --log-level info -- sh bot.sh");

    let _line = ShellLine::start(command.envs(free_ports()).stderr(log));

    bot.pid("pid", 0).await;
    bot.start("$APOLO status").status().await;
    assert!(bot.said().contains("lines were dropped"));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_line_of_the_bot_that_cannot_be_written_is_counted() {
    let bot = BotFolder::new().await;
    let (_, unread) = std::io::pipe().unwrap();
    let ports = free_ports();
    bot.write("bot.sh", "seq 3; exec cat");
    let http = ports[0].1.parse().unwrap();

    let _line = ShellLine::start(bot.command("$APOLO run -- sh bot.sh").envs(ports).stdout(unread));

    until("three dropped lines", async || {
        let metrics = harness::http::get(http, "/metrics").await.unwrap_or_default().1;
        metrics.lines().any(|line| line == "apolo_log_lines_dropped_total 3")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_blocked_log_starts_serves_and_stops() {
    let bot = BotFolder::new().await;
    let (_unread, mut log) = UnixStream::pair().unwrap();
    log.set_nonblocking(true).unwrap();
    while log.write(&[0; 1024]).is_ok() {}
    log.set_nonblocking(false).unwrap();
    let mut command = bot.command("$APOLO run --wait-for none");

    let mut line = ShellLine::start(command.envs(free_ports()).stderr(OwnedFd::from(log)));

    until("a session", async || bot.discord.truth().identifies_accepted == 1).await;
    line.signal(Signal::TERM);
    assert_eq!(line.status().await, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_value_is_escaped_in_a_terminal_and_a_pipe_gets_its_bytes() {
    const VALUE: &str = "\u{1b}[2Jred\u{202e}";
    if !works("script -V") {
        return;
    }
    let bot = BotFolder::new().await;
    let _line = bot.start(&format!("{RUN} sh bot.sh"));
    bot.pid("pid", 0).await;
    let printed = |line: &str| {
        let output = bot.command(line).stdout(Stdio::piped()).spawn().unwrap();
        String::from_utf8(output.wait_with_output().unwrap().stdout).unwrap()
    };
    let in_terminal = |words: &str| printed(&format!("script -qec '$APOLO {words}' /dev/null"));

    printed(&format!("$APOLO kv put key '{VALUE}'"));
    printed("$APOLO jobs add mail '\u{9b}2J' '\"\u{202e}\"'");

    assert_eq!(printed("$APOLO kv get key"), VALUE);
    assert_eq!(in_terminal("kv get key").trim_end(), r"\u{1b}[2Jred\u{202e}");
    assert!(printed("$APOLO jobs list --json").contains("\"\u{9b}2J\""));
    assert!(in_terminal("jobs list --json").contains(r#""\u009b2J""#));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_keeps_its_terminal_and_every_byte_that_it_writes() {
    const SCRIPT: &str = r#"test -t 1 && test -t 2 && printf '<%s \033[31mred\033[0m\n\377' "$(stty size <&2)"
        printf 'error\n>' >&2"#;
    for way in BOTH_WAYS.into_iter().filter(|_| works("script -V")) {
        let bot = BotFolder::new().await;
        bot.write("bot.sh", SCRIPT);
        let terminal =
            format!("script -qec 'stty rows 31 cols 97; exec {way} sh bot.sh' /dev/null");

        bot.start(&format!("{terminal} >screen")).status().await;

        let screen = fs::read(bot.folder.path().join("screen")).unwrap();
        let expected = b"<31 97 \x1b[31mred\x1b[0m\r\n\xfferror\r\n>";
        assert!(
            screen.windows(expected.len()).any(|window| window == expected),
            "{}",
            screen.escape_ascii()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_line_about_a_bots_end_follows_its_last_lines() {
    let bot = BotFolder::new().await;

    bot.start("$APOLO run -- seq 2000 2>&1 | cat >printed").status().await;

    let printed = fs::read_to_string(bot.folder.path().join("printed")).unwrap();
    let (before, _) = printed.split_once("the bot has exited").unwrap();
    assert!(before.lines().any(|line| line == "2000"), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn output_and_errors_stay_apart_and_whole_at_an_exit() {
    for way in BOTH_WAYS.into_iter().filter(|_| works("node -v")) {
        let bot = BotFolder::new().await;
        bot.write(
            "bot.js",
            "console.log('x'.repeat(1e6)); console.error('an error'); process.exit();",
        );

        bot.start(&format!("{way} node bot.js >printed")).status().await;

        assert_eq!(fs::read(bot.folder.path().join("printed")).unwrap().len(), 1_000_001);
        assert!(bot.said().contains("an error\n"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_stream_is_of_the_kind_that_the_bot_would_have_alone() {
    for kinds in [["f", "S"], ["S", "p"], ["p", "f"]] {
        let bot = BotFolder::new().await;
        bot.write(
            "bot.sh",
            "test -$1 /dev/stdout && test -$2 /dev/stderr; echo status $? >>output",
        );
        let (_reader, pipe) = std::io::pipe().unwrap();
        let (_peer, socket) = UnixStream::pair().unwrap();
        let [output, errors] = kinds.map(|kind| match kind {
            "f" => OwnedFd::from(tempfile::tempfile().unwrap()),
            "p" => pipe.try_clone().unwrap().into(),
            _ => socket.try_clone().unwrap().into(),
        });
        let mut command = bot.command(&format!("{RUN} sh bot.sh {}", kinds.join(" ")));

        ShellLine::start(command.envs(free_ports()).stdout(output).stderr(errors)).status().await;

        assert_eq!(bot.reported("status"), ["0"], "{kinds:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_child_whose_output_is_never_read_goes_on() {
    const SCRIPT: &str = "if (process.send) { console.log('x'.repeat(2e6)); process.exit(); }
        require('child_process').fork(__filename, { silent: true });";
    for way in BOTH_WAYS.into_iter().filter(|_| works("node -v")) {
        let bot = BotFolder::new().await;
        bot.write("bot.js", SCRIPT);

        assert_eq!(bot.start(&format!("{way} node bot.js")).status().await, Some(0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_logs_have_only_the_bots_lines_of_a_shared_file_even_after_it_was_emptied() {
    let bot = BotFolder::new().await;
    let line = bot.start("$APOLO run --log-level info -- cat >log 2>&1");
    let logs = || {
        let mut command = bot.command("$APOLO logs");
        let text =
            String::from_utf8(command.stdout(Stdio::piped()).output().unwrap().stdout).unwrap();
        text.lines()
            .filter_map(|line| Some(line.split_once("] ")?.1.to_owned()))
            .collect::<Vec<_>>()
    };
    line.type_in("one\n");
    until("the first line", async || logs() == ["one"]).await;

    bot.write("log", "");
    line.type_in("two\n");

    until("the second line", async || logs() == ["one", "two"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn modes_that_are_set_through_the_output_apply_to_the_input() {
    for way in BOTH_WAYS.into_iter().filter(|_| works("script -V")) {
        let bot = BotFolder::new().await;
        bot.write("bot.sh", "stty -icanon <&1; echo waits >>output; echo key $(head -c1) >>output");
        let line = bot.start(&format!("script -qec 'exec {way} sh bot.sh' /dev/null >screen"));
        bot.says("waits").await;

        line.type_in("q");

        bot.says("key q").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_process_finds_the_terminal_as_it_was_and_so_does_the_shell() {
    if !works("script -V") {
        return;
    }
    let bot = BotFolder::new().await;
    bot.write("modes.sh", "echo modes $(stty -g) >>output");
    bot.write("bot.sh", "sh modes.sh; stty raw; test -e crashed || { touch crashed; exit 1; }");

    bot.start(&format!("script -qec '{RUN} sh bot.sh; sh modes.sh' /dev/null >screen"))
        .status()
        .await;

    let modes = bot.reported("modes");
    assert_eq!(modes, [modes[0].as_str(); 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_that_only_dot_env_has_is_named_by_the_start_and_by_doctor() {
    for command in ["run -- true", "doctor"] {
        let bot = BotFolder::new().await;
        bot.write(".env", "APOLO_BOT_MOVES=never\nAPOLO_HTTP_ADDR=set\nTOTAL_SHARDS=2\n");

        let _line = bot.start(&format!("$APOLO {command}"));

        bot.says("there: APOLO_BOT_MOVES").await;
        assert!(!bot.said().contains("APOLO_BOT_MOVES,"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_names_a_node_that_was_started_with_new_sessions() {
    let bot = BotFolder::new().await;

    let _line = bot.start("$APOLO run --name one --new-sessions");

    until("the warning", async || {
        bot.start("$APOLO status").status().await;
        bot.said().contains("one was started with --new-sessions")
    })
    .await;
}
