//! Checks a payload's size and depth, and reads its envelope, without decoding the event itself.

use serde::Deserialize;
use twilight_model::gateway::event::GatewayEventDeserializer;

/// The limits on a payload.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct PayloadLimits {
    /// Bytes after decompression. With presences, a GUILD_CREATE lists up to 75,000 members. The default, 120 MiB, allows
    /// 1.6 kB for each with its presence, and fits into one message between nodes.
    pub bytes: usize,
    /// How deep objects and arrays may be nested. The default, 128, is `serde_json`'s own limit.
    pub depth: usize,
}

impl Default for PayloadLimits {
    fn default() -> Self {
        Self { bytes: 120 * 1_024 * 1_024, depth: 128 }
    }
}

/// Which limit a payload exceeds.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum PayloadExcess {
    Bytes,
    Depth,
}

impl PayloadLimits {
    /// Checks a payload against the limits.
    ///
    /// The exact depth needs a scan of every character, so two quick estimates come first. They also count brackets
    /// within strings, which can hide some depth from the second one. A payload that passes for this reason is stopped
    /// by the limit of the JSON parser that decodes it.
    pub(super) fn check(self, json: &str) -> Result<(), PayloadExcess> {
        if json.len() > self.bytes {
            return Err(PayloadExcess::Bytes);
        }
        let json = json.as_bytes();
        if openings(json) > self.depth
            && may_be_deeper(json, self.depth)
            && is_deeper(json, self.depth)
        {
            return Err(PayloadExcess::Depth);
        }
        Ok(())
    }
}

/// At most 255, so that a count fits into one byte.
const CHUNK: usize = 128;

/// Counts the brackets and braces in `bytes` that open (`wanted` is `{`) or close (`wanted` is `}`). `bytes` must be no
/// longer than [`CHUNK`]. There is no check for an overflow, because the compiler could not vectorise the loop with
/// one.
fn count(bytes: &[u8], wanted: u8) -> usize {
    /// The bit that differs between `[` and `{`, and between `]` and `}`.
    const CASE: u8 = b'[' ^ b'{';

    let add = |sum: u8, byte: &u8| sum.wrapping_add(u8::from(byte | CASE == wanted));
    usize::from(bytes.iter().fold(0, add))
}

/// Counts the opening brackets and braces.
fn openings(json: &[u8]) -> usize {
    let (chunks, rest) = json.as_chunks::<CHUNK>();
    chunks.iter().map(|chunk| count(chunk, b'{')).sum::<usize>() + count(rest, b'{')
}

/// Whether the nesting may be deeper than `depth`. Fast, because it only looks at the balance of each chunk.
fn may_be_deeper(json: &[u8], depth: usize) -> bool {
    let (chunks, rest) = json.as_chunks::<CHUNK>();
    let mut open = 0_usize;
    for chunk in chunks {
        let opened = count(chunk, b'{');
        if open + opened > depth {
            return true;
        }
        open = (open + opened).saturating_sub(count(chunk, b'}'));
    }
    open + count(rest, b'{') > depth
}

/// Whether objects and arrays are nested deeper than `depth`. Exact.
fn is_deeper(json: &[u8], depth: usize) -> bool {
    let mut now = 0_usize;
    let mut in_string = false;
    let mut escaped = false;
    for &byte in json {
        if in_string {
            match byte {
                _ if escaped => escaped = false,
                b'\\' => escaped = true,
                b'"' => in_string = false,
                _ => {}
            }
            continue;
        }
        match byte {
            b'"' => in_string = true,
            b'{' | b'[' => {
                now += 1;
                if now > depth {
                    return true;
                }
            }
            b'}' | b']' => now = now.saturating_sub(1),
            _ => {}
        }
    }
    false
}

/// A payload's opcode, sequence and event name.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct PayloadEnvelope<'a> {
    pub(super) op: u8,
    pub(super) sequence: Option<u64>,
    pub(super) name: Option<&'a str>,
}

impl<'a> PayloadEnvelope<'a> {
    /// Reads the envelope without decoding the event. It first tries the layout that Discord uses for events, then
    /// twilight's scan. Both give the same result: the scan returns the first occurrence of each key, and in Discord's
    /// layout these keys come before the content.
    pub(super) fn of(json: &'a str) -> Option<Self> {
        Self::of_dispatch(json).or_else(|| Self::scan(json))
    }

    /// Reads the layout that Discord uses for events: `{"t":"NAME","s":7,"op":0,"d":…`.
    fn of_dispatch(json: &'a str) -> Option<Self> {
        let in_name = |byte: &u8| byte.is_ascii_uppercase() || *byte == b'_';
        let rest = json.strip_prefix(r#"{"t":""#)?;
        let (name, rest) = rest.split_at(rest.bytes().take_while(in_name).count());
        let rest = rest.strip_prefix(r#"","s":"#)?;
        let (sequence, rest) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
        if !rest.starts_with(r#","op":0,"d":"#) {
            return None;
        }
        Some(Self { op: 0, sequence: Some(sequence.parse().ok()?), name: Some(name) })
    }

    fn scan(json: &'a str) -> Option<Self> {
        let (op, sequence, name) = GatewayEventDeserializer::from_json(json)?.into_parts();
        let name = name.and_then(|name| match name {
            std::borrow::Cow::Borrowed(name) => Some(name),
            std::borrow::Cow::Owned(_) => None,
        });
        Some(Self { op, sequence, name })
    }
}

/// Decodes the `d` field of a payload.
pub(super) fn data<'a, T: Deserialize<'a>>(json: &'a str) -> Option<T> {
    #[derive(Deserialize)]
    struct Payload<T> {
        d: T,
    }

    serde_json::from_str::<Payload<T>>(json).ok().map(|payload| payload.d)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nested(depth: usize) -> String {
        format!("{}{}", "[".repeat(depth), "]".repeat(depth))
    }

    #[test]
    fn a_payload_at_the_bounds_is_kept_and_one_beyond_is_not() {
        let limits = PayloadLimits { bytes: 1_000, depth: 8 };

        assert_eq!(limits.check(&"x".repeat(1_000)), Ok(()));
        assert_eq!(limits.check(&"x".repeat(1_001)), Err(PayloadExcess::Bytes));
        assert_eq!(limits.check(&nested(8)), Ok(()));
        assert_eq!(limits.check(&nested(9)), Err(PayloadExcess::Depth));
        assert_eq!(limits.check(&"[".repeat(9)), Err(PayloadExcess::Depth));
    }

    #[test]
    fn brackets_in_strings_and_side_by_side_are_no_depth() {
        let limits = PayloadLimits { bytes: 100_000, depth: 8 };
        let wide = format!("[{}]", "{},".repeat(1_000));
        let text = format!(r#"{{"content":"\"{}"}}"#, "[".repeat(1_000));

        assert_eq!(limits.check(&wide), Ok(()));
        assert_eq!(limits.check(&text), Ok(()));
    }

    #[test]
    fn depth_is_found_wherever_it_lies() {
        let limits = PayloadLimits { bytes: 100_000, depth: 200 };
        let wide = "{},".repeat(500);

        for deep in [nested(201), format!("[{wide}{}]", nested(200)), "[".repeat(201)] {
            assert_eq!(limits.check(&deep), Err(PayloadExcess::Depth), "{deep}");
        }
        assert_eq!(limits.check(&format!("[{wide}{}]", nested(199))), Ok(()));
    }

    #[test]
    fn both_ways_to_the_envelope_of_a_dispatch_agree() {
        for name in ["READY", "GUILD_MEMBER_ADD", "X"] {
            for data in ["{}", r#"{"op":9,"t":"OTHER","s":1}"#, "null"] {
                let json =
                    format!(r#"{{"t":"{name}","s":18446744073709551615,"op":0,"d":{data}}}"#);

                let envelope = PayloadEnvelope::of_dispatch(&json).unwrap();

                let expected =
                    PayloadEnvelope { op: 0, sequence: Some(u64::MAX), name: Some(name) };
                assert_eq!((envelope, PayloadEnvelope::scan(&json)), (expected, Some(expected)));
            }
        }
    }

    #[test]
    fn a_dispatch_in_any_other_form_is_left_to_the_scan() {
        for json in [
            r#"{"t":"A\"B","s":1,"op":0,"d":{}}"#,
            r#"{"t":"AB","s":-1,"op":0,"d":{}}"#,
            r#"{"t":"AB","s":1,"op":10,"d":{}}"#,
            r#"{"t":"AB","s":null,"op":0,"d":{}}"#,
            r#"{"t":null,"s":null,"op":11,"d":null}"#,
            r#"{"op":0,"t":"AB","s":1,"d":{}}"#,
            r#"{"t":"AB"#,
        ] {
            assert_eq!(PayloadEnvelope::of_dispatch(json), None, "{json}");
        }
    }

    #[test]
    fn the_envelope_is_found_without_reading_the_content() {
        let json = r#"{"t":"TYPING_START","s":7,"op":0,"d":{"broken"#;

        let envelope = PayloadEnvelope::of(json).unwrap();

        assert_eq!(
            envelope,
            PayloadEnvelope { op: 0, sequence: Some(7), name: Some("TYPING_START") }
        );
        assert_eq!(PayloadEnvelope::of("{}"), None);
        assert_eq!(data::<bool>(r#"{"op":9,"d":true}"#), Some(true));
    }
}
