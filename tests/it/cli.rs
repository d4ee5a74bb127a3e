//! Runs the binary as a user types it, and checks exit codes, output and error messages.

use std::{
    path::Path,
    process::{Command, Output},
};

/// Runs `apolo` with only `variables` in its environment.
fn apolo(words: &[&str], variables: &[(&str, &str)]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_apolo"))
        .args(words)
        .env_clear()
        .envs(variables.iter().copied())
        .output()
        .expect("the binary was built for this test")
}

fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).expect("stdout is text")
}

fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).expect("stderr is text")
}

#[test]
fn help_shows_examples_and_is_no_failure() {
    let output = apolo(&["--help"], &[]);

    assert_eq!(output.status.code(), Some(0));
    assert!(stdout(&output).contains("Examples:"));
}

#[test]
fn help_lists_every_command_once_with_the_everyday_ones_first() {
    let help = stdout(&apolo(&["--help"], &[]));

    assert!(help.contains("Run the bot:\n  dev "), "{help}");
    for command in
        apolo::cli::definition().get_subcommands().filter(|command| !command.is_hide_set())
    {
        assert_eq!(help.matches(&format!("\n  {} ", command.get_name())).count(), 1, "{help}");
    }
}

#[test]
fn short_help_has_a_dozen_flags_and_long_help_has_every_setting_in_a_group() {
    let flags = |help: &str| help.lines().filter(|line| line.starts_with("      --")).count();
    for name in ["run", "join", "dev", "doctor"] {
        let [short, long] = ["-h", "--help"].map(|flag| stdout(&apolo(&[name, flag], &[])));

        assert!((8..=12).contains(&flags(&short)) && short.contains("'--help'"), "{short}");
        let (_, grouped) = long.split_once("\nThe node:\n").expect("the first group");
        for setting in apolo::config::SETTINGS.iter().filter(|setting| setting.key != "endpoint") {
            let is_it =
                |line: &str| line.split_whitespace().next() == Some(&format!("--{}", setting.key));
            assert!(grouped.lines().any(is_it), "{name}: {} is in no group", setting.key);
        }
    }
}

#[test]
fn usage_errors_end_with_64() {
    for words in
        [&["stat"][..], &[], &["status", "--nonsense"], &["bench", "distribution", "--shards", "0"]]
    {
        let output = apolo(words, &[]);

        assert_eq!(output.status.code(), Some(64), "{words:?}: {}", stderr(&output));
    }
}

#[test]
fn the_short_help_of_run_fits_a_screen() {
    let [short, long] = ["-h", "--help"].map(|flag| stdout(&apolo(&["run", flag], &[])));

    assert!(short.lines().count() <= 40 && !short.contains("--new-sessions"), "{short}");
    assert!(long.contains("apolo reshard"), "{long}");
}

#[test]
fn a_mistyped_command_gets_the_right_suggestion() {
    for (line, status, meant) in [
        ("reload", 64, "`apolo deploy`"),
        ("ls", 64, "`apolo status`"),
        ("list", 64, "`apolo status`"),
        ("rollback", 64, "`apolo ship --rollback`"),
        ("run node bot.js", 64, "`--` is missing"),
        ("startup run npm start", 64, "`--` is missing"),
        ("ship node-1", 64, "node-1:/srv/bot"),
        ("ship --rollback --ref main", 64, "cannot be used with"),
        ("logs --lines 50 --data-dir /does/not/exist", 1, "no node is running"),
    ] {
        let output = apolo(&line.split(' ').collect::<Vec<_>>(), &[]);

        let said = stderr(&output);
        assert_eq!(output.status.code(), Some(status), "{said}");
        assert!(said.contains(meant) && !said.contains("similar"), "{said}");
    }
}

#[test]
fn a_size_may_have_a_fraction() {
    let output = apolo(&["config", "--bot-memory", "1.5G"], &[]);

    assert!(stdout(&output).contains("1536MiB"), "{}", stderr(&output));
    assert_eq!(apolo(&["config", "--bot-memory", "1.5.0G"], &[]).status.code(), Some(64));
}

#[test]
fn a_tilde_is_the_home_directory_in_a_flag_a_variable_and_the_settings_file() {
    let home = tempfile::tempdir().unwrap();
    std::fs::write(home.path().join("apolo.toml"), "data-dir = '~/data'").unwrap();
    std::fs::write(home.path().join("token"), "a.b.c").unwrap();
    let variables =
        [("HOME", text(home.path())), ("APOLO_CA_DIR", "~/ca"), ("DISCORD_TOKEN_FILE", "~/token")];

    let output =
        apolo(&["config", "--config=~/apolo.toml", "--join-token-file=~/join"], &variables);

    for name in ["data", "ca", "join", "token"] {
        let said = stdout(&output) + &stderr(&output);
        assert!(said.contains(text(&home.path().join(name))), "{name}: {said}");
    }
}

#[test]
fn a_unit_has_the_whole_line_and_no_secret() {
    const TOKEN: &str = "a.token.of-the-bot";
    let folder = tempfile::tempdir().expect("a temporary directory");
    let startup = |words: &[&str]| {
        let mut startup = Command::new(env!("CARGO_BIN_EXE_apolo"));
        startup
            .args(["startup", "run", "--bot-memory", "1G", "--"])
            .args(words)
            .current_dir(&folder);
        let variables =
            [("DISCORD_TOKEN", TOKEN), ("APOLO_LOG", "debug"), ("PATH", "/nvm:/usr/bin")];
        startup.env_clear().envs(variables).output().expect("it was built for this test")
    };

    let output = startup(&["npm", "start", "--", "--help"]);

    let unit = stdout(&output);
    let said = stderr(&output);
    assert!(unit.contains(" run --bot-memory 1G -- npm start -- --help\n"), "{unit}{said}");
    assert!(unit.contains("\nEnvironment=PATH=/nvm:/usr/bin\n") && !unit.contains(TOKEN), "{unit}");
    for part in ["the token is only in this shell", "APOLO_LOG", "systemctl enable --now apolo-"] {
        assert!(said.contains(part) && !said.contains(TOKEN), "{part} in {said}");
    }

    std::fs::write(folder.path().join(".env"), format!("TOKEN={TOKEN}")).expect("a file");
    assert!(!stderr(&startup(&["npm", "start"])).contains(".env"));
    for (program, is_missing) in [("sh", false), ("/bin/sh", false), ("nod", true), ("./sh", true)]
    {
        let said = stderr(&startup(&[program]));
        assert_eq!(said.contains(&format!("will not find {program}:")), is_missing, "{said}");
    }
    let refused = startup(&["node", "bot.js", &format!("--login={TOKEN}")]);
    assert_eq!((refused.status.code(), &*stdout(&refused)), (Some(64), ""));
}

/// What `apolo startup` says in `folder`, if the shell names the file `name` there for the token.
fn startup_with_token_file(folder: &Path, name: &str, token: &str) -> String {
    std::fs::write(folder.join(name), token).expect("a file");
    let mut startup = Command::new(env!("CARGO_BIN_EXE_apolo"));
    startup.args(["startup", "run", "--", "sh"]).current_dir(folder);
    startup.env_clear().env("DISCORD_TOKEN_FILE", name);
    stderr(&startup.output().expect("it was built for this test"))
}

#[test]
fn the_advice_for_a_unit_keeps_a_token_in_its_own_file() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let path = folder.path().canonicalize().expect("it exists");

    let said = startup_with_token_file(&path, "my token", "a.token.of-the-bot");

    let line = format!("Environment=\"DISCORD_TOKEN_FILE={}/my token\"", path.display());
    for part in ["[Service]", &line, "systemctl edit apolo-"] {
        assert!(said.contains(part) && !said.contains("into .env"), "{part} in {said}");
    }
}

#[test]
fn the_advice_for_a_token_file_says_if_dot_env_has_another_token() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    std::fs::write(folder.path().join(".env"), "TOKEN=a.token.of-the-bot").expect("a file");

    let same = startup_with_token_file(folder.path(), "token", "a.token.of-the-bot\n");
    let other = startup_with_token_file(folder.path(), "token", "another.token.of-it\n");

    assert!(same.contains("DISCORD_TOKEN_FILE") && !same.contains("other token"), "{same}");
    assert!(other.contains("would use the other token in .env"), "{other}");
}

#[test]
fn a_unit_gets_no_webhooks_url() {
    const OWN: &str = "https://example.test/s3cret";
    let startup = |word| {
        apolo(&["startup", "run", "--", "node", "bot.js", word], &[("APOLO_NOTIFY_URL", OWN)])
    };

    for url in [OWN, "https://discord.com/api/webhooks/12/s3cret"] {
        let refused = startup(url);

        let said = stderr(&refused);
        assert_eq!((refused.status.code(), &*stdout(&refused)), (Some(64), ""));
        assert!(said.contains("a webhook's URL") && !said.contains("s3cret"), "{said}");
    }
    assert!(stderr(&startup("--quiet")).contains("will not see APOLO_NOTIFY_URL"));
}

#[test]
fn a_unit_gets_the_target_of_a_link_that_ends_with_the_login() {
    let login = tempfile::tempdir().expect("a temporary directory");
    let runtime = login.path().to_str().expect("it is text");
    std::os::unix::fs::symlink("/usr", login.path().join("fnm")).expect("a link");
    let path = format!("{runtime}/fnm/bin:{runtime}:/bin");

    let variables = [("XDG_RUNTIME_DIR", runtime), ("PATH", &path)];
    let output = apolo(&["startup", "run", "--", "env"], &variables);

    let unit = stdout(&output);
    assert!(unit.contains(&format!("\nEnvironment=PATH=/usr/bin:{runtime}:/bin\n")), "{unit}");
    let said = stderr(&output);
    assert!(said.contains(runtime) && !said.contains("fnm"), "{said}");
}

#[test]
fn a_wrong_setting_ends_with_64_and_names_value_origin_and_remedy() {
    let output = apolo(&["status"], &[("APOLO_ENDPOINT", "ftp://10.0.0.7")]);

    let said = stderr(&output);
    assert_eq!(output.status.code(), Some(64), "{said}");
    for word in ["ftp://10.0.0.7", "APOLO_ENDPOINT", "http://127.0.0.1:3000"] {
        assert!(said.contains(word), "{word} in {said}");
    }
}

#[test]
fn warnings_before_a_nodes_log_begins_are_json_where_the_log_is() {
    let variables = [("APOLO_LOG_FORMAT", "json"), ("DISCORD_INTENTS", "GUILD_MEMBERS")];
    let output = apolo(&["run"], &variables);

    let said = stderr(&output);
    let first = said.lines().next().expect("a warning");
    let line: serde_json::Value = serde_json::from_str(first).expect("JSON");
    assert_eq!(line["level"], "WARN", "{said}");
    assert!(line["message"].as_str().is_some_and(|text| text.contains("GUILD_MEMBERS")), "{said}");
}

#[test]
fn a_token_in_the_arguments_ends_with_64_and_is_not_repeated() {
    let output = apolo(&["status", "--api-token", "s3cret"], &[]);

    let said = stderr(&output);
    assert_eq!(output.status.code(), Some(64), "{said}");
    assert!(said.contains("APOLO_API_TOKEN_FILE"), "{said}");
    assert!(!said.contains("s3cret"), "{said}");
}

#[test]
fn asking_where_no_node_runs_fails_with_1_and_says_where_it_looked() {
    let output = apolo(&["status", "--data-dir", "/does/not/exist"], &[]);

    let said = stderr(&output);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains("/does/not/exist") && said.contains("--endpoint"), "{said}");
}

#[test]
fn asking_a_socket_that_a_dead_node_left_fails_with_1() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    drop(std::os::unix::net::UnixListener::bind(dir.path().join("apolo.sock")).expect("a socket"));

    let output = apolo(&["shards", "--data-dir", text(dir.path())], &[]);

    assert_eq!(output.status.code(), Some(1));
    assert!(stderr(&output).contains("The node is not running."), "{}", stderr(&output));
}

#[test]
fn the_seeds_analysis_is_balanced_at_the_seeds_ten_shards() {
    let output = apolo(&["bench", "distribution", "--guilds", "1000000", "--json"], &[]);

    assert_eq!(output.status.code(), Some(0));
    let found: serde_json::Value = serde_json::from_str(&stdout(&output)).expect("JSON");
    assert_eq!(found["shards"], 10);
    assert_eq!(found["counts"].as_array().map(Vec::len), Some(10));
    assert!(found["imbalancePercent"].as_f64().is_some_and(|percent| percent < 5.0), "{found}");
}

#[test]
fn every_shell_gets_a_script() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let output = apolo(&["completions", shell], &[]);

        assert_eq!(output.status.code(), Some(0), "{shell}");
        assert!(stdout(&output).contains("unhalt"), "{shell}");
    }
}

#[test]
fn the_version_is_the_packages() {
    let output = apolo(&["version"], &[]);

    assert!(stdout(&output).starts_with(concat!("apolo ", env!("CARGO_PKG_VERSION"))));
}

#[test]
fn a_low_soft_limit_on_open_files_is_raised() {
    let folder = tempfile::tempdir().expect("a directory");
    let script = r#"ulimit -Sn 256; ulimit -Hn 1000; "$0" doctor --discord-api http://127.0.0.1:1"#;

    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", script, env!("CARGO_BIN_EXE_apolo")]).env_clear().current_dir(&folder);

    let said = stdout(&shell.output().expect("there is a shell"));
    assert!(said.contains("1000 open files"), "{said}");
}

#[test]
fn a_reader_that_hangs_up_is_no_failure() {
    let script = format!("{} completions zsh | head -1", env!("CARGO_BIN_EXE_apolo"));

    let output = Command::new("bash")
        .args(["-c", &format!("set -o pipefail; {script}")])
        .output()
        .expect("bash is there");

    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
}

#[test]
fn the_simulator_listens_only_where_bots_can_be_told_to_connect() {
    let output = apolo(&["simulate", "--port", "0", "--host", "0.0.0.0", "--for", "1s"], &[]);

    assert_eq!(output.status.code(), Some(64));
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains("no bot can connect to that address"), "{said}");
}

#[test]
fn the_simulator_says_where_it_is_and_what_happened() {
    let output = apolo(&["simulate", "--port", "0", "--guilds", "10", "--for", "300ms"], &[]);

    let said = stdout(&output);
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    assert!(said.starts_with("DISCORD_API=http://127.0.0.1:"), "{said}");
    assert!(said.ends_with("no rule was broken\n"), "{said}");
}

#[test]
fn the_simulator_plays_a_scenario() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("storm.toml");
    let steps = "[[steps]]\nat_ms = 0\nkind = \"burst\"\nevents_per_second = 10.0\n";
    std::fs::write(&file, steps).expect("a file");

    let words = ["simulate", "--port", "0", "--guilds", "10", "--for", "2s", "--json"];
    let output = apolo(&[&words[..], &["--scenario", text(&file)]].concat(), &[]);

    let said = stdout(&output);
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    let (_, truth) = said.split_once('\n').expect("a line, then JSON");
    let truth: serde_json::Value = serde_json::from_str(truth).expect("JSON");
    assert_eq!(truth["faults"]["burst"], 1, "{truth}");
}

#[test]
fn a_scenario_that_makes_no_sense_ends_with_64_and_names_the_line_and_what_would_be_right() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("storm.toml");
    let step = |rest: &str| format!("# a storm\n[[steps]]\nat_ms = 5\n{rest}");
    let cases = [
        (step("kind = \"reconect\""), ["line 2", "`reconnect`"]),
        (step("kind = \"reconnect\"\nshard = 3"), ["line 2", "`shards`"]),
        (step("code = 4009"), ["line 2", "`event_rate`"]),
        (step("kind = "), ["line 4", "--help"]),
    ];

    for (text_of_file, words) in cases {
        std::fs::write(&file, text_of_file).expect("a file");
        let output = apolo(&["simulate", "--port", "0", "--scenario", text(&file)], &[]);

        // The CLI wraps the report at the terminal's width.
        let said = stderr(&output).split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(output.status.code(), Some(64), "{said}");
        assert!(words.iter().all(|word| said.contains(word)), "{said}");
    }
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a temporary directory's name is text")
}

#[test]
fn a_ca_is_rotated_in_three_steps_that_wait_for_the_nodes() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let ca = dir.path().join("ca");
    let run = |words: &[&str]| apolo(&[&["ca"], words, &["--ca-dir", text(&ca)]].concat(), &[]);
    let certificates = || {
        let bundle = std::fs::read_to_string(ca.join("ca.crt")).expect("a bundle");
        bundle.matches("BEGIN CERTIFICATE").count()
    };
    let key = || std::fs::read_to_string(ca.join("ca.key")).expect("a key");
    assert_eq!(run(&["create"]).status.code(), Some(0));
    let old = key();

    let first = run(&["rotate"]);
    assert!(stdout(&first).contains("step 1 of 3"), "{}", stderr(&first));
    assert_eq!((certificates(), key() == old), (2, true));
    let early = run(&["rotate"]);
    assert_eq!(early.status.code(), Some(1));
    assert!(stderr(&early).contains("--now"), "{}", stderr(&early));
    assert_eq!((certificates(), key() == old), (2, true), "a refused step changes nothing");
    assert!(stdout(&run(&["status"])).contains("step 1 of 3"));

    let second = run(&["rotate", "--now"]);
    assert!(stdout(&second).contains("step 2 of 3"), "{}", stderr(&second));
    assert_eq!((certificates(), key() == old), (2, false));
    assert!(!ca.join("ca.next.key").exists());
    assert_eq!(run(&["rotate"]).status.code(), Some(1));

    let third = run(&["rotate", "--now"]);
    assert!(stdout(&third).contains("one certificate authority"), "{}", stderr(&third));
    assert_eq!(certificates(), 1);
}

#[test]
fn joining_with_nothing_to_prove_itself_by_ends_with_64_and_names_both_ways() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let words = ["join", "127.0.0.1", "--data-dir", text(dir.path())];

    let output = apolo(&words, &[("DISCORD_TOKEN", "any")]);

    let said = stderr(&output).split_whitespace().collect::<Vec<_>>().join(" ");
    assert_eq!(output.status.code(), Some(64), "{said}");
    assert!(said.contains("--ca-dir") && said.contains("--join-token-file"), "{said}");
    assert!(said.contains("apolo token create"), "{said}");
}

#[test]
fn a_join_token_in_the_arguments_ends_with_64_and_is_not_repeated() {
    let output = apolo(&["join", "127.0.0.1", "--join-token", "apolo1.s3cret"], &[]);

    let said = stderr(&output);
    assert_eq!(output.status.code(), Some(64), "{said}");
    assert!(said.contains("--join-token-file") && !said.contains("s3cret"), "{said}");
}

#[test]
fn a_file_that_holds_no_join_token_ends_with_64_and_says_why() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("join.token");
    std::fs::write(&file, "apolo1.0000beef.s3cret").expect("a file");
    let data = dir.path().join("data");
    let words = ["join", "127.0.0.1", "--data-dir", text(&data), "--join-token-file", text(&file)];

    let free = ["--http-addr", "127.0.0.1:0", "--quic-addr", "127.0.0.1:0", "--bot-addr", "none"];
    let output = apolo(&[&words[..], &free].concat(), &[("DISCORD_TOKEN", "any")]);

    let said = stderr(&output).split_whitespace().collect::<Vec<_>>().join(" ");
    assert_eq!(output.status.code(), Some(64), "{said}");
    assert!(said.contains("this one has 3") && !said.contains("s3cret"), "{said}");
}

#[test]
fn a_debug_build_says_so_once_before_it_runs_a_real_bot() {
    // The node ends at its data directory, before it asks Discord.
    let words = ["run", "--data-dir", "/dev/null/data", "--http-addr", "127.0.0.1:0"];

    let said = stderr(&apolo(&words, &[("DISCORD_TOKEN", "any")]));

    assert_eq!(said.matches("debug build").count(), usize::from(cfg!(debug_assertions)), "{said}");
}

#[test]
fn a_join_token_without_a_peer_ends_with_64() {
    let output =
        apolo(&["join", "--join-token-file", "/does/not/exist"], &[("DISCORD_TOKEN", "any")]);

    let said = stderr(&output);
    assert_eq!(output.status.code(), Some(64), "{said}");
    assert!(said.contains("apolo join node-1"), "{said}");
}

#[test]
fn the_doctor_says_what_to_mend_and_fails_where_no_node_could_run() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let at = dir.path().display().to_string();
    let words = ["doctor", "--data-dir", &at, "--http-addr", "127.0.0.1:0"];
    let words =
        [&words[..], &["--bot-addr", "none", "--discord-api", "http://127.0.0.1:9/api"]].concat();

    let output = apolo(&words, &[]);

    let said = stdout(&output);
    assert_eq!(output.status.code(), Some(1), "{said}{}", stderr(&output));
    assert!(said.contains("ok    disk"), "{said}");
    assert!(said.contains("FAIL  token") && said.contains("fix: "), "{said}");
    assert!(said.contains("DISCORD_TOKEN_FILE"), "{said}");

    let output = apolo(&[&words[..], &["--json"]].concat(), &[("DISCORD_TOKEN", "s3cret")]);
    let found: Vec<serde_json::Value> = serde_json::from_str(&stdout(&output)).expect("JSON");
    let token = found.iter().find(|found| found["check"] == "token").expect("a finding");
    assert_eq!(token["verdict"], "failure", "nobody listens there");
    assert!(!stdout(&output).contains("s3cret") && !stderr(&output).contains("s3cret"));
}

#[test]
fn the_manual_is_printed_or_written_for_every_command() {
    let page = apolo(&["man"], &[]);
    assert_eq!(page.status.code(), Some(0));
    assert!(stdout(&page).contains(".TH apolo 1"), "{}", stdout(&page));

    let dir = tempfile::tempdir().expect("a temporary directory");
    let at = dir.path().join("man1");
    let written = apolo(&["man", "--dir", &at.display().to_string()], &[]);

    assert_eq!(written.status.code(), Some(0), "{}", stderr(&written));
    for name in ["apolo.1", "apolo-join.1", "apolo-status.1"] {
        assert!(at.join(name).exists(), "{name}");
    }
}

#[test]
fn without_a_node_the_health_check_fails_and_says_so() {
    let dir = tempfile::tempdir().expect("a temporary directory");

    let at = dir.path().display().to_string();
    let output = apolo(&["health", "--data-dir", &at], &[("APOLO_HTTP_ADDR", "127.0.0.1:9")]);

    assert_eq!(output.status.code(), Some(1));
    let said = stderr(&output);
    assert!(said.contains("127.0.0.1:9") && said.contains("The node is not running"), "{said}");
}

#[test]
fn only_the_version_command_adds_the_commit() {
    let command = apolo(&["version"], &[]);
    let flag = apolo(&["--version"], &[]);

    let shown = stdout(&command);
    let commit = shown.split_once(", commit ").map_or("", |(_, rest)| rest);
    assert_eq!(commit.trim_end_matches([')', '\n']), env!("COMMIT_OF_APOLO"));
    assert_eq!(stdout(&flag), concat!("apolo ", env!("CARGO_PKG_VERSION"), "\n"));
}
