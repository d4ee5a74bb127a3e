//! A bot that must not handle an event twice, under `--repeats off`.

use std::collections::BTreeSet;

use super::*;

const DROPPED: &str = r#"apolo_backlog_events_dropped_total{reason="repeat"}"#;

/// The ids of the messages for which the bot has paid, with repeats.
fn payments(machines: &Machines) -> Vec<String> {
    (0..3).flat_map(|nth| machines.reported(nth, "paid ")).collect()
}

/// Waits until the bot has paid for two more seconds of messages.
async fn pays(machines: &Machines) {
    machines.answers().await;
    let enough = payments(machines).len() + 20;
    until("more payments", async || payments(machines).len() >= enough).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_is_paid_twice_when_the_bot_crashes_or_its_machine_is_lost() {
    let Some(mut machines) = Machines::allowing_all(Library::DiscordJs).await else { return };
    (0..3).for_each(|nth| fs::write(machines.folder(nth).join("pays"), "").unwrap());
    machines.form("--repeats off").await;
    machines.keep_writing(Duration::from_millis(100));
    pays(&machines).await;
    let at = machines.places(0).await[0];
    // The counts of the machine that will be lost.
    let mut counted = 0.0;

    for trouble in [Trouble::BotCrashes, Trouble::PowerOff(at)] {
        assert!(machines.nodes.has_shards(at).await && machines.bots(at).len() == 1);
        let before = machines.nodes.metric(DROPPED).await;
        machines.suffer(&[(0, trouble)]).await;
        counted += before - machines.nodes.metric(DROPPED).await;

        pays(&machines).await;
        let sent = machines.written_after(0);
        let is_accounted_for = async || {
            let paid = payments(&machines);
            let unpaid = sent.iter().filter(|id| !paid.contains(id)).count();
            let dropped = counted + machines.nodes.metric(DROPPED).await;
            dropped > before && unpaid as f64 <= dropped
        };
        until("each message is paid or counted", is_accounted_for).await;
        let paid = payments(&machines);
        assert_eq!(paid.len(), BTreeSet::from_iter(&paid).len(), "{trouble:?}");
    }
    let survivor = machines.nodes.running().next().unwrap();
    assert!(!said(&machines.run(survivor, "apolo status")).contains("may have read"));
    assert!((0..3).any(|nth| machines.nodes.log(nth).contains("may have read these events")));
}
