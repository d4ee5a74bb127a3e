//! Measures how many commands get their answer when the bot's machine is switched off. `TRIAL_ROUNDS` changes the ten
//! rounds.

use harness::{
    machines::{Library, Machines, Trouble},
    until,
};

use super::*;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
#[expect(clippy::print_stderr, reason = "it measures, too")]
async fn most_commands_outlive_the_machine_of_a_bot_that_needs_twenty_seconds() {
    let Some(mut machines) = Machines::new(Library::DiscordJs).await else { return };
    let rounds: usize = env::var("TRIAL_ROUNDS").map_or(10, |text| text.parse().expect("a number"));
    for folder in (0..3).map(|nth| machines.folder(nth)) {
        fs::copy(place("held.mjs"), folder.join("answers.mjs")).expect("a file");
    }
    machines.form("--hold-commands 60s --bot-moves always --repeats on").await;
    (0..3).for_each(|nth| fs::write(machines.folder(nth).join("slow"), "20").expect("a file"));
    let guilds = machines.nodes.guilds();
    let mut answered = 0_usize;
    let mut sent = 0_usize;

    for round in 1..=rounds {
        let lost = machines.places(0).await[0];
        let starts = |machines: &Machines| {
            (0..3).map(|nth| machines.reported(nth, "ready ").len()).sum::<usize>()
        };
        let before = starts(&machines);
        let mut ids = Vec::new();
        let mut pace = interval(Duration::from_millis(100));
        machines.suffer(&[(0, Trouble::PowerOff(lost))]).await;
        while starts(&machines) == before {
            assert!(ids.len() < 900, "the bot is not back: {}", machines.nodes.last_lines());
            // The step visits all shards within a second.
            let guild = guilds[ids.len() * 11 % guilds.len()];
            let user = (1 << 40) + sent + ids.len();
            ids.push(command(&machines.nodes.discord, guild, user as u64, "public"));
            pace.tick().await;
        }
        let nodes = &machines.nodes;
        until("no command waits", async || {
            nodes.metric("apolo_held_commands_waiting").await == 0.0
        })
        .await;
        machines.suffer(&[(1, Trouble::Return(lost))]).await;
        let has_answer = |id: &&u64| {
            let seen = machines.nodes.discord.seen(**id).unwrap_or_default();
            seen.iter().filter(|message| message["content"] == "hello").count() == 1
        };
        let count = ids.iter().filter(has_answer).count();
        eprintln!("round {round}: {count} of {} commands got their answer", ids.len());
        (answered, sent) = (answered + count, sent + ids.len());
        machines.are_whole().await;
        until("the machine has shards again", async || machines.nodes.has_shards(lost).await).await;
    }

    eprintln!("{answered} of {sent}: {:.1} %", 100.0 * answered as f64 / sent as f64);
    let mut began: Vec<_> = (0..3).flat_map(|nth| machines.reported(nth, "began ")).collect();
    began.sort_unstable();
    assert!(began.windows(2).all(|pair| pair[0] != pair[1]), "a handler has run twice");
    assert!(100 * answered >= 85 * sent);
}
