//! Compares the scanners of payloads with `serde_json`.

use serde_json::Value;

use super::{
    EventName, PayloadLimits,
    payload::{PayloadEnvelope, PayloadExcess},
};
use apolo_base::model::fuzz::reference;

/// Reads the envelope and the depth of a payload.
pub fn payload(text: &str) {
    let envelope = PayloadEnvelope::of(text);
    if let Some(name) = envelope.and_then(|envelope| envelope.name) {
        assert_eq!(EventName::new(name).as_str(), name);
    }
    let check = |depth| PayloadLimits { depth, ..PayloadLimits::default() }.check(text);
    let _ = check(1);

    let Some(value) = reference(text) else { return };
    let depth = depth_of(&value);
    assert_eq!(check(depth), Ok(()));
    // A closing bracket in a string may hide depth from the estimates.
    if depth > 0 && text.matches(['}', ']']).count() == containers(&value) {
        assert_eq!(check(depth - 1), Err(PayloadExcess::Depth));
    }
    if let (Some(name), Some(sequence)) = (value["t"].as_str(), value["s"].as_u64())
        && name.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_')
        && text.starts_with(&format!(r#"{{"t":"{name}","s":{sequence},"op":0,"#))
    {
        let expected = PayloadEnvelope { op: 0, sequence: Some(sequence), name: Some(name) };
        assert_eq!(envelope, Some(expected));
    }
}

fn children(value: &Value) -> Option<Vec<&Value>> {
    match value {
        Value::Array(elements) => Some(elements.iter().collect()),
        Value::Object(fields) => Some(fields.values().collect()),
        _ => None,
    }
}

fn depth_of(value: &Value) -> usize {
    children(value).map_or(0, |all| 1 + all.into_iter().map(depth_of).max().unwrap_or(0))
}

fn containers(value: &Value) -> usize {
    children(value).map_or(0, |all| 1 + all.into_iter().map(containers).sum::<usize>())
}
