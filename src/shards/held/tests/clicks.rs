//! Held clicks of several users on one message.

use super::{discord::SOURCE, *};

const CHANGED: &str = "(The message has changed since you clicked)";

struct Clicks {
    bot: LateBot,
    queue: CommandQueue<u64>,
}

fn row(component: &Value) -> Value {
    json!([{ "type": 1, "components": [component] }])
}

fn message() -> Value {
    let menu = json!({ "custom_id": "join", "options": [{ "value": "a" }] });
    json!({ "id": "1", "content": "list", "components": row(&menu) })
}

fn click(made_ms: u64) -> Arc<String> {
    let mut click: Value = serde_json::from_str(&payload(made_ms << 22, made_ms, BUTTON)).unwrap();
    click["d"]["message"] = message();
    click["d"]["data"] = json!({ "custom_id": "join", "values": ["a"] });
    Arc::new(click.to_string())
}

impl Clicks {
    /// Holds a click from each of these times.
    async fn new(made_ms: &[u64]) -> Self {
        let discord = FakeDiscord::default();
        let mut queue = CommandQueue::default();
        let held = discord.node();
        discord.world().messages.insert(SOURCE, message());
        for made in made_ms {
            queue.push(*made, marked(&held, click(*made)).await, Duration::ZERO, Instant::now());
        }
        Self { bot: LateBot { discord, held, token: String::new() }, queue }
    }

    /// The text of the message in the next command that the bot gets within this time.
    async fn next(&mut self, millis: u64) -> Option<String> {
        for _ in 0..millis / 100 {
            self.queue.take_finished(&self.bot.held, Instant::now());
            if let Some(raw) = self.queue.write_next(&self.bot.held, Instant::now()) {
                self.bot.token = HeldInteraction::read(&raw).unwrap().marked_token();
                let payload: Value = serde_json::from_str(&raw).unwrap();
                return Some(payload["d"]["message"]["content"].as_str().unwrap_or("").to_owned());
            }
            sleep(Duration::from_millis(100)).await;
        }
        None
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_first_click_runs_if_it_takes_the_choice_away() {
    let disabled = row(&json!({ "custom_id": "join", "disabled": true }));
    let other = row(&json!({ "custom_id": "join", "options": [{ "value": "b" }] }));
    for (line, left) in [(EDIT, json!([])), (EDIT, disabled), (EDIT, other), (DELETE, json!([]))] {
        let mut clicks = Clicks::new(&[1, 2, 3, 4, 5]).await;
        clicks.next(500).await.unwrap();

        clicks.bot.call_back(6, json!({})).await;
        assert_eq!(clicks.next(2_500).await, None);
        clicks.bot.call(line, json!({ "components": left })).await;

        assert_eq!(clicks.next(5_000).await, None);
        assert_eq!(clicks.bot.discord.shown().iter().filter(|text| *text == CHANGED).count(), 4);
        assert!(clicks.queue.is_empty() && clicks.bot.held.total(HoldOutcome::Refused) == 4);
    }
}

#[tokio::test(start_paused = true)]
async fn a_list_keeps_the_names_of_all_who_have_signed_up() {
    let mut clicks = Clicks::new(&[1, 2, 3, 4, 5]).await;

    for name in 1..=5 {
        let list = format!("{} {name}", clicks.next(1_500).await.unwrap());
        let components = row(&json!({ "custom_id": "join", "placeholder": list }));
        clicks.bot.call_back(7, json!({ "content": list, "components": components })).await;
    }

    assert_eq!(clicks.bot.discord.shown()[0], "list 1 2 3 4 5");
}

#[tokio::test(start_paused = true)]
async fn a_handler_has_as_long_before_the_next_click_as_it_would_have_had() {
    let mut clicks = Clicks::new(&[1, 6_000]).await;
    clicks.next(500).await.unwrap();

    clicks.bot.call_back(4, json!({ "content": "wait" })).await;
    assert_eq!(clicks.next(5_000).await, None);
    clicks.bot.discord.world().edit(SOURCE, &json!({ "content": "late" }));

    assert_eq!(clicks.next(1_500).await.as_deref(), Some("late"));
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_click_holds_up_only_its_message_and_for_ten_seconds() {
    let mut clicks = Clicks::new(&[1, 2]).await;
    let command = marked(&clicks.bot.held, payload(3 << 22, 3, COMMAND)).await;
    clicks.queue.push(3, command, Duration::ZERO, Instant::now());

    for (millis, text) in
        [(500, Some("list")), (100, Some("")), (9_500, None), (1_000, Some("list"))]
    {
        assert_eq!(clicks.next(millis).await.as_deref(), text);
    }
}

#[tokio::test(start_paused = true)]
async fn a_held_click_waits_for_a_live_one_and_for_those_from_before_a_stall() {
    let mut clicks = Clicks::new(&[1]).await;
    assert_eq!(clicks.next(100).await, None);

    clicks.queue.note_live(&click(2), Instant::now());
    assert_eq!(clicks.next(900).await, None);
    clicks.queue.close(Instant::now());
    clicks.queue.push(3, marked(&clicks.bot.held, click(3)).await, Duration::ZERO, Instant::now());

    assert_eq!(clicks.next(2_500).await, None);
    assert!(clicks.next(1_000).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_click_whose_message_cannot_be_read_does_not_run() {
    let mut clicks = Clicks::new(&[1]).await;

    clicks.bot.discord.world().faults.push_back(Fault::Refused(500));

    assert_eq!(clicks.next(2_000).await, None);
    assert_eq!(clicks.bot.discord.shown(), ["list", "(The bot is back)"]);
}
