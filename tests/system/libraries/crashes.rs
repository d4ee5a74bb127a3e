//! Tests a bot that crashes on one event.

use std::collections::BTreeSet;

use apolo::simulator::world::EventKind;

use super::{bot::Script, stage::Stage};

/// The bot is stopped while these messages are sent, so that each new process gets all of them at once.
const MESSAGES: usize = 24;

/// The size of the groups in which the node sends suspected events. A group on which the bot crashes is skipped.
const GROUP: usize = 8;

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_that_crashes_on_a_message_does_so_three_times_and_gets_nearly_all_others() {
    let script = Script("bot_discordjs.mjs");
    if !script.can_run() {
        return;
    }
    let stage = Stage::single(&["--repeats=on"]).await;
    let mut bot = script.start(&stage.url(0));
    bot.ready().await;
    bot.kill().await;
    let guild = stage.nodes.guilds()[0];
    let happened = (0..MESSAGES).map(|_| stage.happens(guild, EventKind::MessageCreate));
    let messages: Vec<_> = happened.collect();
    let deadly = &messages[MESSAGES / 2];
    let last = &messages[MESSAGES - 1];

    let mut crashes = 0;
    let mut got = BTreeSet::new();
    let survivor = loop {
        let mut bot = script.start_mortal(&stage.url(0), deadly);
        let survives = bot.survives_until(last).await;
        if survives {
            got.extend(bot.ids("message"));
            break bot;
        }
        crashes += 1;
        // Messages that the first two processes have read are delivered again, so they do not count yet.
        if crashes > 2 {
            got.extend(bot.ids("message"));
        }
        assert!(crashes <= 3, "the bot crashes for ever");
    };

    assert_eq!(crashes, 3);
    let lost = messages.iter().filter(|message| !got.contains(*message)).count();
    assert!((1..=GROUP).contains(&lost), "{lost} of {MESSAGES} were lost");
    drop(survivor);
}
