//! Tests that a handler gets the same typed events as twilight's own decoding gives.

use apolo::twilight_model::gateway::event::DispatchEventWithTypeDeserializer;
use harness::until;
use serde::de::DeserializeSeed as _;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn messages_and_guilds_are_decoded_as_twilight_decodes_them() {
    let discord = discord(1).await;
    let directory = TempDir::new().expect("a directory");
    let events = Arc::new(Mutex::new(Vec::new()));
    let handled = Arc::clone(&events);
    let bot = ClosureBot::default().on_event(move |_, event| {
        if matches!(event.name(), "MESSAGE_CREATE" | "GUILD_CREATE") {
            handled.lock().expect("no panic").push(event);
        }
        async {}
    });
    let count =
        |name| events.lock().expect("no panic").iter().filter(|event| event.name() == name).count();

    let node = start(&discord, directory.path(), bot).await.expect("it starts");
    until("events", async || count("MESSAGE_CREATE") >= 100 && count("GUILD_CREATE") >= 3).await;
    node.shutdown().await;

    for event in events.lock().expect("no panic").iter() {
        let mut json = serde_json::Deserializer::from_str(event.data().expect("it has data"));
        let twilights = DispatchEventWithTypeDeserializer::new(event.name()).deserialize(&mut json);
        assert_eq!(event.typed(), twilights.ok().as_ref(), "{}", event.raw());
    }
}
