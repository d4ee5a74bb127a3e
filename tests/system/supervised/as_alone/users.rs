//! The bot's users. They write in the simulator's chat, and read there what the bot posts.

use std::time::Duration;

use apolo::{GuildId, ShardId, ShardTotal, simulator::Simulator};
use reqwest::Client;
use serde_json::{Value, json};
use tokio::{sync::watch, task::JoinHandle, time::sleep};

/// The guild of the simulator's chat. `Simulator::interact` does not work there.
const HOME: GuildId = GuildId(214_169_155_200 << 22);

/// Each look at the chat costs as much as several events, so one look should find several.
const READ_EVERY: Duration = Duration::from_millis(200);

/// A message or a slash command, which the bot answers with its number.
pub(super) struct Question {
    pub(super) act: &'static str,
    pub(super) kind: &'static str,
    /// Whether the bot was being replaced.
    pub(super) is_in_gap: bool,
}

pub(super) struct Users {
    client: Client,
    url: String,
    pub(super) questions: Vec<Question>,
    pub(super) posts: watch::Receiver<Vec<String>>,
    reader: JoinHandle<()>,
}

impl Users {
    pub(super) fn new(discord: &Simulator) -> Self {
        let client = Client::builder().no_proxy().build().expect("it needs no TLS");
        let url = format!("http://{}/simulator", discord.addr());
        let (sender, posts) = watch::channel(Vec::new());
        let reader = tokio::spawn(read_chat(client.clone(), url.clone(), sender));
        Self { client, url, questions: Vec::new(), posts, reader }
    }

    /// Sends a message and a slash command.
    pub(super) async fn ask(&mut self, discord: &Simulator, act: &'static str, is_in_gap: bool) {
        let number = self.questions.len();
        self.questions.extend(["message", "command"].map(|kind| Question { act, kind, is_in_gap }));
        self.say(&format!("pay {number}")).await;
        let command = json!({ "id": "77", "type": 1, "name": (number + 1).to_string() });
        let guilds = discord.guild_ids(ShardId(0), ShardTotal::ONE);
        let guild = guilds.into_iter().find(|guild| *guild != HOME).expect("another guild");
        // While one command of a user is held, their next ones do not run.
        let user = (1 << 40) + number as u64;
        discord.interact(guild, user, &command, None).expect("the bot is in the guild");
    }

    /// Returns false while the bot has no session, which closes the chat.
    pub(super) async fn say(&self, text: &str) -> bool {
        let body = json!({ "content": text, "wait_ms": 0 });
        let sent = self.client.post(format!("{}/say", self.url)).json(&body).send().await;
        sent.expect("the simulator runs").status().is_success()
    }

    /// Keeps Discord's limit of one IDENTIFY in 5 s from slowing the test down.
    pub(super) async fn allow_identify(&self) {
        let request = self.client.patch(format!("{}/settings", self.url));
        request.json(&json!({ "max_concurrency": 16 })).send().await.expect("the simulator runs");
    }

    pub(super) fn have_all_answers(&self, act: &str) -> bool {
        let mut questions =
            self.questions.iter().enumerate().filter(|(_, question)| question.act == act);
        questions.all(|(number, _)| self.have_seen(&format!("answer {number}")))
    }

    pub(super) fn have_seen(&self, post: &str) -> bool {
        self.posts.borrow().iter().any(|seen| seen == post)
    }
}

impl Drop for Users {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

/// Each request waits for the next change.
async fn read_chat(client: Client, url: String, posts: watch::Sender<Vec<String>>) {
    let mut revision = 0;
    loop {
        let request = client.get(format!("{url}/chat/state?revision={revision}"));
        let Ok(answer) = request.send().await else { return };
        let Ok(state) = answer.json::<Value>().await else { return };
        revision = state["revision"].as_u64().expect("a number");
        let entries = state["entries"].as_array().expect("a list").iter();
        let new = entries.filter(|entry| entry["kind"] == "message");
        let texts = new.filter_map(|entry| entry["data"]["content"].as_str()).map(str::to_owned);
        posts.send_modify(|all| all.extend(texts));
        sleep(READ_EVERY).await;
    }
}
