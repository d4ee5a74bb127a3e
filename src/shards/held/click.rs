//! Gives a held click its message as it is now. Handlers read the message in the payload, and rely on Discord to send no
//! click on a button that they have removed.

use std::sync::Arc;

use http::{Method, StatusCode};
use serde_json::Value;

use super::{
    HeldCommands, HoldOutcome, body,
    interaction::Interaction,
    json::{read_object, write_value},
    notes::webhook,
};
use apolo_base::config::Note;

/// The payload with the present message, or what becomes of a click that must not run.
pub(super) type PresentClick = Result<Arc<String>, (HoldOutcome, Note)>;

const CHANGED: (HoldOutcome, Note) = (HoldOutcome::Refused, Note::Changed);
const UNREADABLE: (HoldOutcome, Note) = (HoldOutcome::Failed, Note::Retry);

impl HeldCommands {
    /// Reads the message of a click. After the acknowledgement, that is its token's `@original`.
    pub(super) async fn refresh(&self, click: &Interaction, raw: &str) -> PresentClick {
        let path = format!("{}/messages/@original", webhook(click));
        let answer = self.ask(body::request(Method::GET, &path, &Value::Null, &[])).await;
        match (answer.status(), read_object(answer.body())) {
            (StatusCode::OK, Some(message)) => with_message(raw, &message).ok_or(CHANGED),
            (StatusCode::NOT_FOUND, _) => Err(CHANGED),
            _ => Err(UNREADABLE),
        }
    }
}

/// `None` if the user could not make this click on the `present` message.
fn with_message(raw: &str, present: &Value) -> Option<Arc<String>> {
    let mut payload = read_object(raw.as_bytes())?;
    let click = payload.get_mut("d")?;
    let components = &present["components"];
    // The simulator does not keep the messages of the clicks that it invents.
    if click["message"]["id"] == present["id"] {
        let is_same = click["message"]["components"] == *components;
        if !is_same && !offers(components, &click["data"]) {
            return None;
        }
        click.get_mut("message")?.as_object_mut()?.extend(present.as_object()?.clone());
    }
    Some(Arc::new(write_value(&payload)))
}

/// Whether the component that was used is among these, at any depth, is enabled, and has the chosen options.
fn offers(components: &Value, used: &Value) -> bool {
    if let Some(list) = components.as_array() {
        return list.iter().any(|component| offers(component, used));
    }
    let Some(fields) = components.as_object() else { return false };
    if components["custom_id"] != used["custom_id"] {
        return fields.values().any(|value| offers(value, used));
    }
    let mut chosen = used["values"].as_array().into_iter().flatten();
    let has_chosen = |options: &Vec<Value>| {
        chosen.all(|value| options.iter().any(|option| option["value"] == *value))
    };
    components["disabled"] != true && components["options"].as_array().is_none_or(has_chosen)
}
