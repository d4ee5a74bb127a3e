//! A cluster of version 0.7.0 is upgraded while its bot saves a coin for each message. `TRIAL_FROM` names that binary.

use std::{env, path::PathBuf};

use apolo::model::Format;

use super::*;

/// Version 0.7.0 sees that the bot reads and replaces this file.
const SAVES_JSON: &str = r#"
const coins = JSON.parse(read("coins.json"));
client.on("messageCreate", ({ id }) => writeFileSync("coins.json", JSON.stringify(coins.push(id) && coins)));
"#;

/// It does not take a file that only grows for data.
const APPENDS: &str = r#"
client.on("messageCreate", ({ id }) => writeFileSync("coins.json", `${id}\n`, { flag: "a" }));
"#;

struct Upgrade {
    machines: Machines,
    home: usize,
    others: [usize; 2],
}

impl Upgrade {
    /// The old version runs the bot with this code. Each later start of a node is its upgrade.
    async fn begin(code: &str, flags: &str) -> Option<Self> {
        let Some(old) = env::var_os("TRIAL_FROM").map(PathBuf::from) else {
            skips::skip("TRIAL_FROM does not name version 0.7.0");
            return None;
        };
        let mut machines = Machines::new(Library::DiscordJs).await?;
        for folder in (0..3).map(|nth| machines.folder(nth)) {
            let script = folder.join("answers.mjs");
            let login = "await client[start](token);";
            let text = fs::read_to_string(&script).expect("a file");
            fs::write(script, text.replace(login, &format!("{code}{login}"))).expect("a file");
            fs::write(folder.join("coins.json"), "[]").expect("a file");
        }
        let built = std::mem::replace(&mut machines.nodes.program, old);
        machines.form(&format!("{PATIENT} {flags}")).await;
        machines.nodes.program = built;
        machines.keep_writing(WRITE_EVERY);
        machines.answers().await;
        let home = machines.places(0).await[0];
        Some(Self { machines, home, others: [(home + 1) % 3, (home + 2) % 3] })
    }

    async fn restart(&mut self, nth: usize) {
        self.machines.stop(nth, "TERM").await;
        self.machines.nodes.run(nth);
        until("the cluster is whole", async || self.machines.nodes.is_whole().await).await;
        let is_host =
            async || self.machines.copies(nth).await.is_some_and(|view| view.hosts.len() == 3);
        until("the node offers to run the bot", is_host).await;
    }

    async fn has_homes(&self) {
        let nodes = &self.machines.nodes;
        let is_raised =
            async || nodes.view(0).await.is_some_and(|view| view.format == Format::HOMES);
        until("the format changes", is_raised).await;
    }

    /// Checks that the first machine has a coin for every message, and that a restart of its node moves nothing.
    async fn assert_keeps_all_coins(&mut self) {
        self.has_homes().await;
        self.restart(self.home).await;
        self.machines.answers().await;
        self.machines.stop_writing();
        self.machines.assert_nothing_lost().await;
        self.machines.succeed(0, "apolo stop");

        let saved = fs::read_to_string(self.machines.folder(self.home).join("coins.json"));
        let saved = saved.expect("a file");
        let mut lost = self.machines.written_after(0);
        lost.retain(|coin| !saved.contains(coin));
        assert_eq!(lost, [""; 0]);
        assert_eq!(self.machines.nodes.identifies_spent(), 0);
        assert_eq!(self.others.map(|nth| self.machines.reported(nth, "ready ").len()), [0, 0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TRIAL_FROM"]
async fn a_bot_whose_data_was_seen_is_upgraded_node_by_node() {
    let Some(mut upgrade) = Upgrade::begin(SAVES_JSON, "").await else { return };
    let is_seen = async || upgrade.machines.copies(0).await.is_some_and(|view| view.stay.is_some());
    until("the data is seen", is_seen).await;

    for nth in [upgrade.others[0], upgrade.home, upgrade.others[1]] {
        upgrade.restart(nth).await;
        upgrade.machines.answers().await;
    }

    upgrade.assert_keeps_all_coins().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TRIAL_FROM"]
async fn a_bot_whose_data_was_not_seen_is_stopped_and_started_on_its_node() {
    let Some(mut upgrade) = Upgrade::begin(APPENDS, "").await else { return };

    upgrade.machines.succeed(0, "apolo stop");
    for nth in 0..3 {
        upgrade.restart(nth).await;
    }
    upgrade.machines.succeed(1, &format!("apolo start --on {}", name(upgrade.home)));

    upgrade.assert_keeps_all_coins().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TRIAL_FROM"]
async fn an_old_leader_leaves_the_bot_on_an_upgraded_node_that_is_drained() {
    let Some(mut upgrade) = Upgrade::begin(APPENDS, "--bot-moves never").await else { return };
    let home = upgrade.home;
    let old = upgrade.others[0];
    upgrade.restart(home).await;
    upgrade.machines.answers().await;
    if upgrade.machines.nodes.leader().await != old {
        upgrade.machines.succeed(old, &format!("apolo transfer-leader {}", name(old)));
    }

    upgrade.machines.succeed(old, &format!("apolo drain {}", name(home)));
    until("the shards have left", async || !upgrade.machines.nodes.has_shards(home).await).await;
    upgrade.machines.answers().await;
    upgrade.machines.succeed(old, &format!("apolo undrain {}", name(home)));
    for nth in upgrade.others {
        upgrade.restart(nth).await;
    }

    upgrade.assert_keeps_all_coins().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TRIAL_FROM"]
async fn a_bot_that_may_always_move_keeps_its_failover() {
    let Some(mut upgrade) = Upgrade::begin("", "").await else { return };
    upgrade.machines.nodes.allow_overlap_moves_and_repeats();
    for nth in 0..3 {
        upgrade.restart(nth).await;
        upgrade.machines.are_whole().await;
    }
    upgrade.has_homes().await;
    let at = upgrade.machines.places(0).await[0];

    upgrade.machines.suffer(&[(0, Trouble::PowerOff(at))]).await;

    upgrade.machines.answers().await;
    upgrade.machines.assert_nothing_lost().await;
    assert_ne!(upgrade.machines.places((at + 1) % 3).await, [at]);
}
