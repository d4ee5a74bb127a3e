//! JSON that is only parsed where something changes. The rest keeps its original bytes.

use serde::de::IgnoredAny;

pub(in crate::guilds) use apolo_base::model::object_fields as fields;
use apolo_base::model::visit_parts;

/// A value: either text, or an object or list that was parsed because something in it changes.
#[derive(Clone, Debug)]
pub(in crate::guilds) enum JsonNode<'a> {
    /// The original text.
    Raw(&'a str),
    /// New text.
    Made(String),
    /// The names have no quotes, but are still escaped as in the original.
    Object(Vec<(&'a str, Self)>),
    List(Vec<Self>),
}

/// Returns the value of an object's field, as text. What follows it is not read.
pub(in crate::guilds) fn field<'a>(object: &'a str, name: &str) -> Option<&'a str> {
    let [value] = fields(object, [name]);
    value
}

/// The `d` of a payload, if it is JSON. The other functions here do not check that, so all that is stored passes this one.
pub(in crate::guilds) fn checked_data(payload: &str) -> Option<&str> {
    field(payload, "d").filter(|data| serde_json::from_str::<IgnoredAny>(data).is_ok())
}

/// Returns the elements of a list, as text.
pub(in crate::guilds) fn elements(list: &str) -> Option<Vec<&str>> {
    parts(list, *b"[]", |_, element| element)
}

fn parts<'a, T>(
    json: &'a str,
    brackets: [u8; 2],
    make: impl Fn(&'a str, &'a str) -> T,
) -> Option<Vec<T>> {
    // Room for the fields of a channel or a member.
    let mut parts = Vec::with_capacity(16);
    visit_parts(json, brackets, |name, value| {
        parts.push(make(name, value));
        true
    })?;
    Some(parts)
}

impl<'a> JsonNode<'a> {
    /// Returns the text at the end of a path of field names. A parsed value has no text.
    pub(in crate::guilds) fn at(&self, path: &[&str]) -> Option<&str> {
        match self {
            Self::Raw(text) => path.iter().try_fold(*text, |text, name| field(text, name)),
            Self::Made(text) => path.is_empty().then_some(text),
            Self::Object(members) => {
                let (first, rest) = path.split_first()?;
                members.iter().find(|(name, _)| name == first)?.1.at(rest)
            }
            Self::List(_) => None,
        }
    }

    /// Whether `value` is the text at the end of a path of field names.
    pub(in crate::guilds) fn has_at(&self, path: &[&str], value: &str) -> bool {
        // Searching the text is much faster than parsing it, and rules out most elements of a list.
        !matches!(self, Self::Raw(text) if !text.contains(value)) && self.at(path) == Some(value)
    }

    /// Parses an object.
    fn members(&mut self) -> Option<&mut Vec<(&'a str, Self)>> {
        if let Self::Raw(text) = self {
            *self = Self::Object(parts(text, *b"{}", |name, value| (name, Self::Raw(value)))?);
        }
        match self {
            Self::Object(members) => Some(members),
            _ => None,
        }
    }

    /// Returns a field of an object, so that it can be changed.
    pub(in crate::guilds) fn member(&mut self, name: &str) -> Option<&mut Self> {
        self.members()?.iter_mut().find(|(other, _)| *other == name).map(|(_, value)| value)
    }

    /// Returns a list in an object, so that it can be changed.
    pub(in crate::guilds) fn list(&mut self, name: &str) -> Option<&mut Vec<Self>> {
        let value = self.member(name)?;
        if let Self::Raw(text) = value {
            *value = Self::List(parts(text, *b"[]", |_, element| Self::Raw(element))?);
        }
        match value {
            Self::List(elements) => Some(elements),
            _ => None,
        }
    }

    /// Appends an element to a list in an object. Creates the list if it is missing.
    pub(in crate::guilds) fn push(&mut self, name: &'a str, element: Self) {
        match self.list(name) {
            Some(elements) => elements.push(element),
            None => self.set(name, Self::List(vec![element])),
        }
    }

    /// Sets a field of an object, or adds it at the end.
    pub(in crate::guilds) fn set(&mut self, name: &'a str, value: Self) {
        let Some(members) = self.members() else { return };
        match members.iter_mut().find(|(other, _)| *other == name) {
            Some((_, old)) => *old = value,
            None => members.push((name, value)),
        }
    }

    /// Removes a field from an object.
    pub(in crate::guilds) fn remove(&mut self, name: &str) {
        if let Some(members) = self.members() {
            members.retain(|(other, _)| *other != name);
        }
    }

    /// Sets all fields of `other` in this object. Other fields keep their values.
    pub(in crate::guilds) fn merge(&mut self, mut other: Self) {
        let Some(members) = other.members() else { return };
        for (name, value) in members.drain(..) {
            self.set(name, value);
        }
    }

    /// The same, but only for fields that the object already has.
    pub(in crate::guilds) fn merge_known(&mut self, other: &'a str) {
        for (name, value) in self.members().into_iter().flatten() {
            if let Some(new) = field(other, name) {
                *value = Self::Raw(new);
            }
        }
    }

    /// Appends the value's text to `out`.
    pub(in crate::guilds) fn write(&self, out: &mut String) {
        match self {
            Self::Raw(text) => out.push_str(text),
            Self::Made(text) => out.push_str(text),
            Self::Object(members) => {
                for (nth, (name, value)) in members.iter().enumerate() {
                    out.push_str(if nth == 0 { "{\"" } else { ",\"" });
                    out.push_str(name);
                    out.push_str("\":");
                    value.write(out);
                }
                out.push_str(if members.is_empty() { "{}" } else { "}" });
            }
            Self::List(elements) => {
                out.push('[');
                for (nth, element) in elements.iter().enumerate() {
                    if nth > 0 {
                        out.push(',');
                    }
                    element.write(out);
                }
                out.push(']');
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unchanged_fields_keep_their_bytes() {
        let text = r#"{"a":1.50,"b\u0041\"":"\u00e9 {[,","c":{"x" : [1, 2]},"d":[]}"#;
        let mut node = JsonNode::Raw(text);

        node.set("a", JsonNode::Raw("2"));
        let mut out = String::new();
        node.write(&mut out);

        assert_eq!(out, text.replace("1.50", "2"));
    }

    #[test]
    fn a_member_is_found_by_its_own_name_and_depth() {
        let text = r#"{"x":{"id":"1"},"y":"\"id\":2","id":"3","broken"#;

        assert_eq!(field(text, "id"), Some(r#""3""#));
        assert_eq!(field(text, "z"), None);
        assert_eq!(field("[]", "id"), None);
        assert_eq!(JsonNode::Raw(text).at(&["x", "id"]), Some(r#""1""#));
    }

    #[test]
    fn data_that_is_no_json_is_not_stored() {
        assert_eq!(checked_data(r#"{"d":{"a":[1]}}"#), Some(r#"{"a":[1]}"#));
        assert_eq!(checked_data(r#"{"d":{"a":[1 2]}}"#), None);
    }

    #[test]
    fn a_missing_or_unusable_list_begins_empty() {
        for text in ["{}", r#"{"l":null}"#, r#"{"l":[]}"#] {
            let mut node = JsonNode::Raw(text);
            node.push("l", JsonNode::Raw("1"));
            let mut out = String::new();
            node.write(&mut out);

            assert_eq!(out, r#"{"l":[1]}"#);
        }
    }
}
