//! What the owner does with a real bot.

use super::*;

/// Stops discord.js on three machines while this many messages are written.
async fn is_stopped_for(messages: usize) {
    let Some(machines) = cluster(Library::DiscordJs, PATIENT).await else { return };
    let at = machines.places(0).await[0];
    machines.answers().await;

    let stop = machines.succeed((at + 1) % 3, "apolo stop");
    let written = machines.written_after(0).len();
    until("the messages", async || {
        assert!((0..3).all(|nth| machines.bots(nth).is_empty()));
        machines.written_after(written).len() >= messages
    })
    .await;
    until("the status", async || machines.succeed(at, "apolo status").contains("`apolo start`"))
        .await;
    machines.succeed(at, "apolo health");
    assert!(said(&machines.run(at, "apolo deploy")).contains("the bot is stopped"));
    let start = machines.succeed((at + 2) % 3, "apolo start");

    assert!(stop.contains("10 minutes") && start.contains("1 of 1 ready"), "{stop}{start}");
    machines.assert_nothing_lost().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_bot_answers_every_message_after_its_start() {
    is_stopped_for(8).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_bot_that_is_stopped_for_a_minute_answers_every_message() {
    is_stopped_for(240).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_restart_always_a_bot_that_exits_with_zero_is_started_again() {
    let Some(mut machines) = Machines::allowing_all(Library::DiscordJs).await else { return };

    machines.start(0, "apolo run --restart always -- echo done once");

    until("the third start", async || machines.reported(0, "done ").len() >= 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_names_a_childs_lost_port_and_shows_a_syntax_error() {
    let Some(mut machines) = Machines::allowing_all(Library::DiscordJs).await else { return };
    let script = machines.folder(0).join("start.sh");
    // Without apolo's script, the child is like one in Java.
    let child = "env -u APOLO_GATEWAY_URL node -e 'net.createServer().listen(2333, () => console.log(`child up`)).on(`error`, () => console.log(`child down`))' &";
    fs::write(&script, format!("{child}\nexec node answers.mjs")).unwrap();
    machines.start(0, "apolo run -- sh start.sh");
    machines.places(0).await;
    until("the child", async || machines.reported(0, "child ") == ["up"]).await;

    let passed = machines.succeed(0, "apolo deploy");
    fs::write(&script, "exec node -e '}'").unwrap();
    let failed = said(&machines.run(0, "apolo deploy"));

    assert!(passed.contains("port 2333") && passed.contains("stop-first"), "{passed}");
    assert!(failed.contains("SyntaxError") && !failed.contains("stop-first"), "{failed}");
    assert!(machines.succeed(0, "apolo status").contains("would run that code"));
}
