//! Tests of notes and late answers, on a paused clock.

mod clicks;
mod discord;
mod limits;
mod random;

use serde_json::{Value, json};
use tokio::time::sleep;

pub(crate) use discord::{FakeDiscord, Fault};

use super::{
    interaction::{HeldInteraction, Interaction},
    *,
};
use apolo_base::config::Note;

const CALLBACK: &str = "POST interactions/7/TOKEN/callback";
const FOLLOW_UP: &str = "POST webhooks/5/TOKEN";
const READ: &str = "GET webhooks/5/TOKEN/messages/@original";
const EDIT: &str = "PATCH webhooks/5/TOKEN/messages/%40original";
const DELETE: &str = "DELETE webhooks/5/TOKEN/messages/@original";

const NOTE: &str = "(The bot is restarting)";

const COMMAND: u8 = 2;
const BUTTON: u8 = 3;

/// The payload of an interaction of this type.
pub(crate) fn payload(id: u64, user: u64, kind: u8) -> Arc<String> {
    let data = json!({
        "id": id.to_string(), "application_id": "5", "type": kind, "token": format!("real-{id}"),
        "member": { "user": { "id": user.to_string() } }, "data": {},
    });
    Arc::new(json!({ "t": "INTERACTION_CREATE", "d": data }).to_string())
}

impl HeldCommands {
    pub(crate) fn clock(&self) -> &DiscordClock {
        &self.0.clock
    }
}

/// Holds an interaction, and returns its payload with the marked token.
async fn marked(held: &HeldCommands, raw: Arc<String>) -> Arc<String> {
    let mut note = held.keep(Interaction::read(&raw).unwrap(), raw, Instant::now()).unwrap();
    note.passed_on.take().unwrap().send(()).unwrap();
    note.marked.await.unwrap()
}

/// A bot that has got one held command.
struct LateBot {
    discord: FakeDiscord,
    held: HeldCommands,
    token: String,
}

impl LateBot {
    async fn new(kind: u8) -> Self {
        let discord = FakeDiscord::default();
        let held = discord.node();
        let raw = marked(&held, payload(7, 9, kind)).await;
        let interaction = HeldInteraction::read(&raw).unwrap();
        let token = interaction.marked_token();
        held.begin_record(interaction);
        Self { discord, held, token }
    }

    fn request(&self, line: &str, json: &Value) -> Request<Bytes> {
        let (method, path) = line.split_once(' ').unwrap();
        let path = format!("{}?with_response=True", path.replace("TOKEN", &self.token));
        body::request(method.parse().unwrap(), &path, json, &[])
    }

    async fn send(&self, request: Request<Bytes>) -> Response<Bytes> {
        let (head, bytes) = request.into_parts();
        assert!(is_marked(head.uri.path()));
        let segments: Vec<_> = head.uri.path().split('/').skip(3).collect();
        let answer = HeldCommands::answer(Some(&self.held), &head, &segments, bytes.into()).await;
        // Left-over notes are edited meanwhile.
        sleep(Duration::from_millis(200)).await;
        answer
    }

    /// Returns the body of the answer.
    async fn call(&self, line: &str, json: Value) -> Value {
        let answer = self.send(self.request(line, &json)).await;
        serde_json::from_slice(answer.body()).unwrap_or_default()
    }

    /// The whole text of the note.
    fn note(&self) -> Value {
        let id = interaction::note_of(&self.token).unwrap();
        self.discord.world().messages[&id]["content"].clone()
    }

    async fn call_back(&self, kind: u64, data: Value) -> Value {
        self.call(CALLBACK, json!({ "type": kind, "data": data })).await
    }
}

#[test]
fn only_commands_and_components_can_be_held() {
    let entry_point = payload(7, 9, COMMAND).replace(r#""data":{}"#, r#""data":{"type":4}"#);
    let odd_token = payload(7, 9, COMMAND).replace("real-", "real/");

    let can_be_held = [1, 2, 3, 4, 5].map(|kind| Interaction::read(&payload(7, 9, kind)).is_some());

    assert_eq!(can_be_held, [false, true, true, false, false]);
    assert!(Interaction::read(&entry_point).or_else(|| Interaction::read(&odd_token)).is_none());
}

#[test]
fn a_click_on_a_follow_up_names_the_user_of_its_command() {
    let about = json!({ "id": "7", "type": 2, "name": "ping", "user": { "id": "9" } });
    let click = json!({ "message": { "interaction_metadata": about } }).to_string();

    let mended = with_interaction(&click).unwrap();

    assert_eq!(serde_json::from_str::<Value>(&mended).unwrap()["message"]["interaction"], about);
    assert_eq!(with_interaction(&mended), None);
}

#[tokio::test(start_paused = true)]
async fn each_first_answer_is_shown_as_privately_as_the_bot_wants() {
    let text = |flags: u64| json!({ "content": "hi", "flags": flags });
    let poll = json!({ "content": "hi", "flags": 64, "poll": {} });
    let cases: [(u8, u64, Value, &[&str]); 9] = [
        (COMMAND, 4, text(0), &["(Done)", "hi"]),
        (COMMAND, 4, text(64), &["(Done)", "(hi)"]),
        (COMMAND, 4, poll, &["(Done)", "(hi)"]),
        (COMMAND, 5, text(0), &[NOTE, "The bot is thinking…"]),
        (COMMAND, 5, text(64), &[NOTE, "(The bot is thinking…)"]),
        (COMMAND, 9, text(0), &["(The bot is back)"]),
        (BUTTON, 4, text(64), &["menu", "(Done)", "(hi)"]),
        (BUTTON, 6, text(0), &["menu", NOTE]),
        (BUTTON, 7, text(0), &["hi", "(Done)"]),
    ];
    for (interaction, kind, data, shown) in cases {
        let bot = LateBot::new(interaction).await;

        let answer = bot.call_back(kind, data).await;

        assert_eq!(bot.discord.shown(), shown);
        assert_eq!(answer["resource"]["type"], kind, "{answer}");
        let has_message = answer["interaction"].get("response_message_id").is_some();
        assert_eq!(has_message, [4, 5, 7].contains(&kind), "{answer}");
        assert_eq!(bot.call_back(4, text(0)).await["code"], 40_060);
        assert_eq!(bot.held.total(HoldOutcome::Answered), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_message_after_a_deferral_replaces_all_of_its_placeholder() {
    for line in [EDIT, FOLLOW_UP] {
        let bot = LateBot::new(BUTTON).await;
        let deferred = bot.call_back(5, json!({ "flags": 64 })).await;

        bot.call(line, json!({ "embeds": [{}], "tts": true })).await;
        bot.call(FOLLOW_UP, json!({ "content": "second" })).await;

        assert_eq!(deferred["interaction"]["response_message_loading"], true);
        assert_eq!(bot.discord.shown(), ["menu", "(Done)", "()", "second"]);
        assert_eq!(bot.call(READ, Value::Null).await["id"], deferred["resource"]["message"]["id"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_poll_after_a_private_deferral_is_private_and_becomes_the_original() {
    let bot = LateBot::new(COMMAND).await;
    bot.call_back(5, json!({ "flags": 64 })).await;

    bot.call(EDIT, json!({ "content": "vote", "poll": {} })).await;

    assert_eq!(bot.discord.shown(), ["(Done)", "(Done)", "(vote)"]);
    let original = bot.call(READ, Value::Null).await;
    assert!(original["content"] == "vote" && original["interaction"]["user"]["id"] == "9");
}

#[tokio::test(start_paused = true)]
async fn a_token_does_nothing_before_its_callback_or_without_its_record() {
    let bot = LateBot::new(BUTTON).await;
    let requests = bot.discord.world().requests;

    let early = bot.call(EDIT, json!({ "content": "secret" })).await;
    bot.held.0.records.lock().unwrap().clear();
    let lost = bot.call_back(4, json!({ "content": "hi" })).await;

    assert!(early["code"] == 10_015 && lost["code"] == 10_015, "{early} {lost}");
    assert_eq!(bot.discord.world().requests, requests);
}

#[tokio::test(start_paused = true)]
async fn a_callback_that_discord_refuses_can_be_repeated() {
    let bot = LateBot::new(COMMAND).await;
    bot.discord.world().faults.push_back(Fault::Refused(429));
    let json = json!({ "type": 4, "data": { "content": "hi" } });

    let refused = bot.send(bot.request(CALLBACK, &json)).await;
    let taken = bot.send(bot.request(CALLBACK, &json)).await;

    assert_eq!([refused.status().as_u16(), taken.status().as_u16()], [429, 200]);
    assert_eq!(
        taken.headers().keys().map(|name| name.as_str()).collect::<Vec<_>>(),
        ["content-type"]
    );
}

#[tokio::test(start_paused = true)]
async fn files_that_come_before_their_json_are_passed_on() {
    let bot = LateBot::new(COMMAND).await;
    let form = concat!(
        "--x\r\nContent-Disposition: form-data; name=\"files[0]\"; filename=\"a.txt\"\r\n\r\na\r\nb\r\n",
        "--x\r\nContent-Disposition: form-data; name=\"payload_json\"\r\n\r\n",
        "{\"type\":4,\"data\":{\"content\":\"hi\",\"flags\":64}}\r\n--x--\r\n"
    );
    let mut request = bot.request(CALLBACK, &Value::Null).map(|_| Bytes::from(form));
    request
        .headers_mut()
        .insert("content-type", "multipart/form-data; boundary=x".parse().unwrap());

    bot.send(request).await;

    assert_eq!(bot.discord.shown(), ["(Done)", "(hi)"]);
    assert_eq!(bot.call(READ, Value::Null).await["files"], json!(["a\r\nb"]));
}

#[tokio::test(start_paused = true)]
async fn the_note_says_after_ten_seconds_that_the_command_may_have_run() {
    let silent = LateBot::new(COMMAND).await;
    let in_doubt = LateBot::new(COMMAND).await;
    in_doubt.discord.world().faults = [Fault::Shared(60), Fault::Lost].into();
    in_doubt.call_back(4, json!({ "content": "hi", "flags": 64 })).await;

    sleep(Duration::from_secs(11)).await;

    assert_eq!(silent.discord.shown(), ["(The bot is back)"]);
    assert_eq!(in_doubt.discord.shown(), ["(hi)"], "the note may be the answer");
    assert_eq!(silent.held.total(HoldOutcome::Unanswered), 1);
    sleep(Duration::from_mins(15)).await;
    assert!(silent.held.0.records.lock().unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn after_a_deferral_the_note_says_done_only_when_an_answer_has_reached_the_node() {
    for (kind, flags) in [(5, 0), (5, 64), (6, 0)] {
        let bot = LateBot::new(BUTTON).await;
        bot.call_back(kind, json!({ "flags": flags })).await;
        bot.call(READ, Value::Null).await;

        sleep(Duration::from_secs(11)).await;
        assert_eq!(bot.note(), HoldNotes::default().text(Note::Unanswered));
        bot.call(EDIT, json!({ "content": "hi" })).await;

        assert_eq!(bot.note(), "Done.");
    }
}

#[tokio::test(start_paused = true)]
async fn a_process_has_four_unanswered_commands_in_their_order_and_none_after_its_deadline() {
    let discord = FakeDiscord::default();
    let mut queue = CommandQueue::<u64>::default();
    let held = discord.node();
    for id in (1..=10).rev() {
        let waited = Duration::from_secs(if id > 8 { 57 } else { 5 });
        let raw = marked(&held, payload(id, id, COMMAND)).await;
        queue.push(id, raw, waited, Instant::now());
    }

    for written in [[1, 2, 3, 4], [5, 6, 7, 8]] {
        while queue.write_next(&held, Instant::now()).is_some() {}
        queue.place_freed().await;

        assert_eq!(queue.take_finished(&held, Instant::now()), written);
    }
    sleep(Duration::from_secs(1)).await;
    assert_eq!(queue.write_next(&held, Instant::now()), None);
    assert_eq!(queue.take_finished(&held, Instant::now()), [9, 10]);
    held.finish().await;
    assert_eq!(discord.shown()[..2], ["(The bot was not back in time)"; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_command_that_is_withheld_fails_and_its_user_is_asked_to_try_again() {
    let discord = FakeDiscord::default();
    let mut queue = CommandQueue::<u64>::default();
    let held = discord.node();
    queue.push(1, marked(&held, payload(1, 1, COMMAND)).await, Duration::ZERO, Instant::now());

    let withheld = queue.withhold(&held);

    held.finish().await;
    assert_eq!((withheld, queue.write_next(&held, Instant::now())), (vec![1], None));
    assert_eq!(held.total(HoldOutcome::Failed), 1);
    assert_eq!(discord.shown(), ["(The bot is back)"]);
}

#[tokio::test(start_paused = true)]
async fn after_a_429_no_note_is_sent_for_ten_seconds() {
    let discord = FakeDiscord::default();
    let held = discord.node();
    discord.world().faults.push_back(Fault::Refused(429));

    for id in 1..=12 {
        held.refuse(Interaction::read(&payload(id, 9, COMMAND)).unwrap(), Instant::now());
        sleep(Duration::from_secs(1)).await;
    }

    assert_eq!((discord.world().requests, held.total(HoldOutcome::Failed)), (2, 11));
}

#[tokio::test(start_paused = true)]
async fn half_an_emoji_reaches_discord_unchanged_and_stays_private() {
    let bot = LateBot::new(COMMAND).await;
    let json = r#"{"type":4,"data":{"content":"cut \ud83d","flags":64}}"#;

    let answer = bot.send(bot.request(CALLBACK, &json!({})).map(|_| Bytes::from(json))).await;

    let answer = String::from_utf8_lossy(answer.body());
    assert!(answer.contains(r#""content":"cut \ud83d""#), "{answer}");
    assert!(bot.discord.world().published.is_empty());
}

#[tokio::test(start_paused = true)]
async fn four_files_of_nine_mebibytes_are_passed_on() {
    let bot = LateBot::new(COMMAND).await;
    let name = r#"form-data; name="files[0]"; filename="a.txt""#.parse().unwrap();
    let headers = http::HeaderMap::from_iter([(http::header::CONTENT_DISPOSITION, name)]);
    let files = vec![(headers, Bytes::from(vec![b'.'; 9 << 20])); 4];
    let path = format!("interactions/7/{}/callback", bot.token);

    bot.send(body::request(http::Method::POST, &path, &json!({ "type": 4 }), &files)).await;

    assert_eq!(bot.call(READ, Value::Null).await["files"].as_array().map(Vec::len), Some(4));
}

#[tokio::test(start_paused = true)]
async fn a_poll_after_a_public_deferral_is_the_only_public_message_and_has_its_id() {
    for line in [EDIT, FOLLOW_UP] {
        let bot = LateBot::new(COMMAND).await;
        let deferred = bot.call_back(5, json!({})).await;

        bot.call(line, json!({ "content": "vote", "poll": {} })).await;

        assert_eq!(bot.discord.shown(), ["(Done)", "vote"]);
        let id = deferred["resource"]["message"]["id"].as_str().unwrap();
        assert_eq!(bot.call(&READ.replace("@original", id), Value::Null).await["content"], "vote");
    }
}
