//! The order of events. A play has five acts: `begin`, `crash`, `deploy`, `failure` and `restart`.
//!
//! The bot hears of each moment of an act by a message, its **cue**. `plain.mjs` lists the moments. The **gap** of an act
//! lasts from its trouble until a good process is ready. Files in the bot's folder make both plays meet the same moments,
//! however busy the machine is:
//!
//! | file | meaning |
//! |---|---|
//! | `hold` | while it exists, a new process does not log in |
//! | `clock` | the bot's timers fire once for each new line |
//! | `version` | the bot's code: `1`, `2` or `broken` |

use std::{fs, time::Duration};

use harness::{DEADLINE, holds_within};
use rustix::process::{Signal, kill_process};
use tokio::time::{Instant, sleep};

use super::{
    host::{Host, Way},
    row::Row,
    users::Users,
    verdict::Outcome,
};
use crate::supervised::{ShellLine, is_running};

const LOOK_EVERY: Duration = Duration::from_millis(100);

/// How often the users ask, from an act's trouble to its end.
const ASK_EVERY: Duration = Duration::from_millis(700);

pub(super) struct Play<'a> {
    row: &'a Row,
    /// A command of apolo that may be under way.
    command: Option<ShellLine>,
    host: Host,
    users: Users,
    act: &'static str,
    is_in_gap: bool,
    is_asking: bool,
    next_question: Instant,
    clock: Vec<String>,
    outcome: Outcome,
}

impl<'a> Play<'a> {
    pub(super) async fn run(row: &'a Row, way: Way) -> Outcome {
        let host = Host::new(row, way).await;
        let mut play = Self {
            row,
            command: None,
            users: Users::new(&host.bot.discord),
            host,
            act: "begin",
            is_in_gap: false,
            is_asking: false,
            next_question: Instant::now(),
            clock: Vec::new(),
            outcome: Outcome::default(),
        };
        Box::pin(play.begin()).await;
        Box::pin(play.crash()).await;
        Box::pin(play.deploy()).await;
        Box::pin(play.failure()).await;
        Box::pin(play.restart()).await;
        if way == Way::Apolo && row.values("flags").any(|flag| flag.contains("--hold-commands")) {
            // Held commands may run after the last cue. The verdict names those that never do.
            let _ = holds_within(DEADLINE, async || play.users.have_all_answers("restart")).await;
        }
        if play.host.bot.discord.presence_updates() > 0 {
            play.outcome.count("all acts", "due presence");
        }
        play.outcome.count_answers(&play.users.questions, &play.users.posts.borrow());
        play.outcome.output = play.host.bot.said();
        play.outcome
    }

    async fn begin(&mut self) {
        self.host.bot.write("version", "1");
        self.host.bot.write("clock", "");
        self.host.start();
        self.until("the first start", async |play| play.host.good_process().is_some()).await;
        self.until("the chat opens", async |play| play.users.say("hello").await).await;
        self.end_act().await;
    }

    async fn crash(&mut self) {
        let starts = self.begin_act("crash").await;
        self.until("all events are handled", async |play| play.host.is_idle().await).await;
        if self.row.has("crash", "by itself") {
            self.users.say("cue crash end").await;
        } else {
            kill_process(self.host.good_process().expect("it runs"), Signal::KILL)
                .expect("it runs");
        }
        self.start_next_process(starts).await;
        self.end_act().await;
    }

    async fn deploy(&mut self) {
        let starts = self.begin_act("deploy").await;
        self.replace_with("2").await;
        self.start_next_process(starts).await;
        if self.command_result().await == Some(false) {
            self.outcome.count(self.act, "fault good version is refused");
        }
        self.end_act().await;
    }

    /// The owner restores the code once the broken version is ready.
    async fn failure(&mut self) {
        let starts = self.begin_act("failure").await;
        self.replace_with("broken").await;
        self.start_next_process(starts).await;
        self.host.bot.write("version", "2");
        let is_deployed = self.command_result().await;
        if is_deployed == Some(true) {
            self.outcome.count(self.act, "aside broken version is deployed");
        }
        // Without an old process, a failed deploy leaves the broken one running.
        let starts_first = self.row.values("flags").any(|flags| flags.contains("start-first"));
        if is_deployed != Some(false) || !starts_first {
            self.replace_with("2").await;
            self.command_result().await;
        }
        self.end_act().await;
    }

    async fn restart(&mut self) {
        let starts = self.begin_act("restart").await;
        if self.host.way == Way::Alone || self.row.has("restart", "the node too") {
            self.host.stop().await;
            self.host.start();
        } else {
            self.command = Some(self.host.apolo("stop"));
            assert_eq!(self.command_result().await, Some(true), "`apolo stop` has failed");
            self.command = Some(self.host.apolo("start"));
        }
        self.start_next_process(starts).await;
        self.end_act().await;
    }

    /// Returns how many processes have come to their login so far.
    async fn begin_act(&mut self, act: &'static str) -> usize {
        self.act = act;
        self.cue_and_wait("before").await;
        self.host.bot.write("hold", "");
        self.is_in_gap = true;
        self.host.bot.reported("started").len()
    }

    async fn replace_with(&mut self, version: &str) {
        self.host.bot.write("version", version);
        if self.host.way == Way::Alone {
            self.host.stop().await;
            self.users.allow_identify().await;
            self.host.start();
        } else {
            self.command = Some(self.host.apolo("deploy"));
        }
    }

    /// Lets things happen before the next process logs in, and when it is ready. A failed deploy may end this early.
    async fn start_next_process(&mut self, starts: usize) {
        let is_deploy = matches!(self.act, "deploy" | "failure");
        let readies = self.host.bot.reported("ready").len();
        // A bot that ends by itself would get these questions together with its cue.
        self.is_asking = self.act != "crash";
        self.until("the next process starts", async |play| {
            play.host.bot.reported("started").len() > starts
                || is_deploy && play.has_command_ended()
        })
        .await;
        self.is_asking = true;
        self.host.bot.discord.grow(1);
        let done = self.cue("gap").await;
        if let Some(old) = self.host.good_process().filter(|_| is_deploy) {
            let is_over = async |play: &mut Self| play.users.have_seen(&done) || !is_running(old);
            self.until("the old process answers", is_over).await;
        }
        self.users.allow_identify().await;
        fs::remove_file(self.host.bot.folder.path().join("hold")).expect("a file");
        self.until("the next process is ready", async |play| {
            play.host.bot.reported("ready").len() > readies || is_deploy && play.has_command_ended()
        })
        .await;
        self.is_in_gap = self.act == "failure";
        self.strike("ready");
        self.cue("ready").await;
    }

    async fn end_act(&mut self) {
        self.until("a good process is ready", async |play| play.host.good_process().is_some())
            .await;
        (self.is_in_gap, self.is_asking) = (false, false);
        self.host.bot.discord.grow(1);
        self.host.type_in(&format!("{}\n", self.act));
        self.strike("after");
        self.cue_and_wait("after").await;
        self.cue_and_wait("check").await;
        self.outcome.count_posts(self.act, &self.users.questions, &self.users.posts.borrow());
    }

    fn strike(&mut self, moment: &str) {
        self.clock.push(format!("{} {moment}\n", self.act));
        self.host.bot.write("clock", &self.clock.concat());
    }

    /// Returns what the bot posts when it has handled the cue, and all messages before it.
    async fn cue(&mut self, moment: &str) -> String {
        self.users.ask(&self.host.bot.discord, self.act, self.is_in_gap).await;
        self.users.say(&format!("cue {} {moment}", self.act)).await;
        format!("done {} {moment}", self.act)
    }

    async fn cue_and_wait(&mut self, moment: &str) {
        let done = self.cue(moment).await;
        self.until(&format!("the bot posts `{done}`"), async |play| play.users.have_seen(&done))
            .await;
    }

    fn has_command_ended(&mut self) -> bool {
        self.command
            .as_mut()
            .is_some_and(|command| command.0.try_wait().expect("it is a child").is_some())
    }

    /// Waits for apolo's command, and returns whether it has succeeded. `None` if there is none.
    async fn command_result(&mut self) -> Option<bool> {
        self.command.as_ref()?;
        self.until("apolo's command ends", async |play| play.has_command_ended()).await;
        Some(self.command.take()?.0.wait().expect("it is a child").success())
    }

    /// Waits for a condition. Meanwhile the users ask, and the process manager works.
    async fn until(&mut self, what: &str, mut holds: impl AsyncFnMut(&mut Self) -> bool) {
        let deadline = Instant::now() + DEADLINE;
        while !holds(self).await {
            let way = self.host.way;
            let act = self.act;
            let now = Instant::now();
            assert!(now < deadline, "{way:?}, in the act `{act}`, not in time: {what}");
            if self.host.revive().await {
                self.outcome.count(act, "aside service has ended");
            }
            if now >= self.next_question {
                self.next_question = now + ASK_EVERY;
                if way == Way::Alone {
                    self.users.allow_identify().await;
                }
                if self.is_asking {
                    self.users.ask(&self.host.bot.discord, act, self.is_in_gap).await;
                }
            }
            sleep(LOOK_EVERY).await;
        }
    }
}
