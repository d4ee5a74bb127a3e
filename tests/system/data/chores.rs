//! Plays a case: what the owner types, and what happens to the machines.

use std::{fs, time::Duration};

use harness::{
    DEADLINE, holds_within, machines::Trouble, nodes::name, send_signal, until, until_within,
};

use super::{case::Chore, rig::Rig};

/// Neither language accepts this line.
const SYNTAX_ERROR: &str = ")(\n";

/// How long the cluster gets to start the bot on a wrong machine.
const MOVES_WITHIN: Duration = Duration::from_secs(6);

/// The bot leaks 37 s after it is ready, and apolo waits for 10 s more.
const RENEWED_WITHIN: Duration = DEADLINE.saturating_add(Duration::from_secs(47));

impl Rig {
    /// Takes the bot through its case's chore, until it earns coins afterwards.
    pub(super) async fn play(&mut self) {
        if self.case.chore == Chore::Rollback {
            self.commit("");
            self.ship("", 0).await;
        }
        self.begins_to_earn().await;
        self.do_chore().await;
        self.is_whole().await;
        self.earns_coins().await;
    }

    /// Users begin to write, and get their first coins.
    pub(super) async fn begins_to_earn(&mut self) {
        self.start_users();
        self.earns_coins().await;
    }

    async fn do_chore(&mut self) {
        let home = self.home;
        match self.case.chore {
            Chore::GoodDeploy => _ = self.deploy("", 0).await,
            Chore::BrokenDeploy => {
                self.deploy(SYNTAX_ERROR, 1).await;
                self.leave_time_to_move().await;
                self.deploy("", 0).await;
            }
            Chore::GoodShip => {
                self.commit("");
                self.ship("", 0).await;
            }
            Chore::BrokenShip => {
                self.commit(SYNTAX_ERROR);
                self.ship("", 1).await;
            }
            Chore::Rollback => self.ship("--rollback", 0).await,
            Chore::Renewal => {
                let old = self.machines.bots(home);
                assert!(send_signal(old[0].parse().expect("a process id"), "HUP"));
                let is_renewed =
                    async || matches!(&self.machines.bots(home)[..], [new] if *new != old[0]);
                until_within(RENEWED_WITHIN, "the bot is renewed", is_renewed).await;
            }
            Chore::Crash => {
                let readies = self.count("ready");
                self.between_saves(Trouble::BotCrashes).await;
                until("the bot is back", async || self.count("ready") > readies).await;
            }
            Chore::Poison => {
                let readies = self.count("ready");
                fs::write(self.poison(), "").expect("a file");
                until("the bot crashes", async || self.count("poisoned") > 0).await;
                until("the bot is back", async || self.count("ready") > readies).await;
            }
            Chore::Restarts => {
                for nth in 0..self.case.nodes {
                    self.restart(nth).await;
                    self.is_whole().await;
                }
            }
            Chore::Drain => self.drain_and_reboot().await,
            Chore::PowerOff => {
                self.power_off().await;
                self.leave_time_to_move().await;
                self.power_on().await;
            }
        }
    }

    /// Puts a version with this last line on every machine, and returns what `apolo deploy` has said.
    pub(super) async fn deploy(&mut self, line: &str, status: i32) -> String {
        self.commit(line);
        self.everywhere("git pull -q --ff-only");
        self.apolo(0, "apolo deploy", status).await
    }

    async fn ship(&self, flags: &str, status: i32) {
        let mut words = vec!["apolo ship --build=true".to_owned(), flags.to_owned()];
        if self.case.nodes > 1 {
            let machine = |nth| format!("{}:{}", name(nth), self.machines.folder(nth).display());
            words.extend((0..self.case.nodes).map(machine));
        }
        self.apolo(0, &words.join(" "), status).await;
    }

    pub(super) async fn restart(&mut self, nth: usize) {
        self.machines.stop(nth, "TERM").await;
        self.start_node(nth);
    }

    async fn drain_and_reboot(&mut self) {
        let home = self.home;
        let node = name(self.home);
        self.apolo(home, &format!("apolo drain {node}"), 0).await;
        self.leave_time_to_move().await;
        self.machines.stop(home, "TERM").await;
        self.leave_time_to_move().await;
        self.start_node(home);
        let is_back = async || self.machines.nodes.view(home).await.is_some_and(|view| view.lease);
        until("the node is back", is_back).await;
        self.apolo(home, &format!("apolo undrain {node}"), 0).await;
    }

    /// Switches the bot's first machine off, and waits until the others count it as lost.
    pub(super) async fn power_off(&mut self) {
        self.between_saves(Trouble::PowerOff(self.home)).await;
        if self.case.nodes > 1 {
            let other = (self.home + 1) % self.case.nodes;
            let is_lost = async || {
                let view = self.machines.nodes.view(other).await;
                view.is_some_and(|view| {
                    view.nodes.iter().any(|node| node.lost && node.name == name(self.home))
                })
            };
            until("the machine counts as lost", is_lost).await;
        }
    }

    pub(super) async fn power_on(&mut self) {
        self.start_node(self.home);
        self.machines.suffer(&[(0, Trouble::Return(self.home))]).await;
    }

    /// A SIGKILL in the middle of a save would tear the file without apolo too. So this blocks the bot first.
    async fn between_saves(&mut self, trouble: Trouble) {
        let blocks = self.count("blocked");
        self.machines.suffer(&[(0, Trouble::BotHangs)]).await;
        until("the bot is blocked", async || self.count("blocked") > blocks).await;
        self.machines.suffer(&[(0, trouble)]).await;
    }

    pub(super) async fn leave_time_to_move(&self) {
        if self.case.nodes > 1 {
            let _ = holds_within(MOVES_WITHIN, async || self.has_left_home()).await;
        }
    }
}
