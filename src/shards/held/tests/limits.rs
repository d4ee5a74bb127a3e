//! The limits of a channel's follow-ups, and requests that are repeated.

use super::*;

/// Begins to hold a click of a user of its own.
fn click(held: &HeldCommands, id: u64, channel: u64) -> notes::NoteTask {
    let data = format!(r#""channel_id":"{channel}","data""#);
    let raw = Arc::new(payload(id, id, BUTTON).replace(r#""data""#, &data));
    held.keep(Interaction::read(&raw).unwrap(), raw, Instant::now()).unwrap()
}

fn notes(discord: &FakeDiscord) -> usize {
    discord.shown().iter().filter(|shown| *shown == NOTE).count()
}

#[tokio::test(start_paused = true)]
async fn each_of_forty_clicks_in_a_channel_gets_its_note_or_is_not_acknowledged() {
    for (apart_ms, acknowledged) in [(0, 30), (100, 40), (1_000, 31)] {
        let discord = FakeDiscord::default();
        let held = discord.node();
        discord.world().follow_ups = Some(Vec::new());

        let mut clicks = Vec::new();
        for id in 1..=40 {
            clicks.push(click(&held, id, 1));
            if apart_ms > 0 {
                sleep(Duration::from_millis(apart_ms)).await;
            }
        }
        sleep(Duration::from_secs(90)).await;

        assert_eq!([notes(&discord), discord.world().acknowledged()], [acknowledged; 2]);
        assert_eq!(held.waiting(), acknowledged as u64);
        assert_eq!(held.total(HoldOutcome::Failed), 40 - acknowledged as u64);
        assert!(discord.world().shared_429s <= 7, "one for each time that a limit is reached");
    }
}

#[tokio::test(start_paused = true)]
async fn a_shared_429_pauses_only_the_follow_ups_of_its_channel() {
    let discord = FakeDiscord::default();
    let held = discord.node();
    discord.world().faults = [Fault::None, Fault::Shared(30)].into();
    let _first = click(&held, 1, 1);
    sleep(Duration::from_secs(1)).await;

    let _later = [click(&held, 2, 1), click(&held, 3, 2)];
    marked(&held, payload(4, 4, COMMAND)).await;
    sleep(Duration::from_secs(1)).await;

    assert_eq!((notes(&discord), held.total(HoldOutcome::Failed)), (2, 1));
    sleep(Duration::from_secs(30)).await;
    assert_eq!([notes(&discord), discord.world().acknowledged()], [3; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_click_gets_a_note_after_a_fault_exactly_if_it_is_acknowledged() {
    for (faults, shown) in [
        ([Fault::None, Fault::Refused(502)], 1),
        ([Fault::None, Fault::Refused(429)], 1),
        ([Fault::Lost, Fault::None], 1),
        ([Fault::Refused(502), Fault::None], 0),
    ] {
        let discord = FakeDiscord::default();
        let held = discord.node();
        discord.world().faults = faults.into();

        let _click = click(&held, 1, 1);
        sleep(Duration::from_secs(15)).await;

        assert_eq!([notes(&discord), discord.world().acknowledged()], [shown; 2], "{faults:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_edit_to_done_is_repeated() {
    for fault in [Fault::Refused(502), Fault::Refused(429), Fault::Shared(3)] {
        let bot = LateBot::new(BUTTON).await;
        bot.discord.world().faults = [Fault::None, fault].into();

        bot.call_back(7, json!({ "content": "hi" })).await;
        sleep(Duration::from_secs(15)).await;

        assert_eq!(bot.discord.shown(), ["hi", "(Done)"], "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_edit_is_given_up_after_five_minutes_or_a_refusal() {
    for (status, attempts) in [(502, 9), (404, 1)] {
        let bot = LateBot::new(COMMAND).await;
        bot.discord.world().faults = [Fault::Refused(status); 20].into();

        let answer = bot.call_back(9, json!({})).await;
        sleep(Duration::from_mins(15)).await;

        assert_eq!(answer["resource"]["type"], 9, "the bot gets no error for apolo's message");
        assert_eq!(bot.discord.world().faults.len(), 20 - attempts);
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeated_edit_does_not_overwrite_a_late_answer() {
    let bot = LateBot::new(COMMAND).await;
    bot.discord.world().faults = [Fault::Refused(502), Fault::Shared(60)].into();
    sleep(Duration::from_millis(10_500)).await;

    bot.call_back(4, json!({ "content": "hi", "flags": 64 })).await;
    sleep(Duration::from_secs(60)).await;

    assert_eq!(bot.discord.shown(), ["(hi)"]);
}

#[tokio::test(start_paused = true)]
async fn a_private_answer_edits_the_note_only_while_a_limit_holds_follow_ups_back() {
    let cases: [(u64, &[&str]); 2] = [(2, &["(Done)", "(hi)"]), (60, &["(hi)"])];
    for (seconds, shown) in cases {
        for kind in [4, 5] {
            let bot = LateBot::new(COMMAND).await;
            bot.discord.world().faults.push_back(Fault::Shared(seconds));

            bot.call_back(kind, json!({ "content": "hi", "flags": 64 })).await;
            if kind == 5 {
                bot.call(EDIT, json!({ "content": "hi" })).await;
            }
            sleep(Duration::from_secs(90)).await;

            assert_eq!(bot.discord.shown(), shown);
            assert_eq!(bot.call(READ, Value::Null).await["content"], "hi");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_answer_that_no_note_can_take_gets_the_wait_of_a_long_limit() {
    for (flags, shown) in [(0, "hi"), (64, "(hi)")] {
        let bot = LateBot::new(COMMAND).await;
        bot.discord.world().messages.clear();
        bot.discord.world().faults.push_back(Fault::Shared(60));
        let data = json!({ "content": "hi", "flags": flags });

        let refused = bot.call_back(4, data.clone()).await;
        assert_eq!(refused["retry_after"], 60.0);
        sleep(Duration::from_secs(60)).await;
        bot.call_back(4, data).await;

        assert_eq!(bot.discord.shown(), [shown]);
    }
}
