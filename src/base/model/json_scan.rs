//! Finds the parts of a JSON text, without decoding it or reading further than needed. It does not validate.

/// How deep nested values may be. Deeper payloads don't come from Discord, and nothing is found in them.
const DEPTH_MAX: usize = 128;

/// Returns the JSON of one field of a payload's `d`.
#[doc(hidden)]
pub fn field_of<'a>(json: &'a str, field: &str) -> Option<&'a [u8]> {
    let mut scan = JsonScan { bytes: json.as_bytes(), at: 0 };
    scan.enter("d")?;
    scan.member(field)
}

/// Returns the JSON of several fields of a payload's `d`, in one pass.
#[doc(hidden)]
pub fn fields_of<'a, const N: usize>(json: &'a str, fields: [&str; N]) -> [Option<&'a str>; N] {
    let mut scan = JsonScan { bytes: json.as_bytes(), at: 0 };
    object_fields(scan.enter("d").and_then(|()| json.get(scan.at..)).unwrap_or_default(), fields)
}

/// Returns the JSON of some fields of an object. What follows the last one is not read.
#[doc(hidden)]
pub fn object_fields<'a, const N: usize>(
    object: &'a str,
    names: [&str; N],
) -> [Option<&'a str>; N] {
    let mut found = [None; N];
    visit_parts(object, *b"{}", |name, value| {
        if let Some(at) = names.iter().position(|wanted| *wanted == name) {
            found[at] = Some(value);
        }
        found.iter().any(Option::is_none)
    });
    found
}

/// Passes on each member of an object or each element of a list, until `visit` returns false. A name has no quotes, but is
/// still escaped; an element has an empty one. Returns `None` unless it has reached the closing bracket.
#[doc(hidden)]
pub fn visit_parts<'a>(
    json: &'a str,
    [open, close]: [u8; 2],
    mut visit: impl FnMut(&'a str, &'a str) -> bool,
) -> Option<()> {
    let mut scan = JsonScan { bytes: json.as_bytes(), at: 0 };
    scan.expect(open)?;
    while scan.expect(close).is_none() {
        let name =
            if open == b'{' { json.get(scan.at + 1..)?.get(..scan.key()?.len())? } else { "" };
        let start = scan.at;
        scan.value()?;
        if !visit(name, json.get(start..scan.at)?) {
            return None;
        }
        if scan.expect(b',').is_none() {
            return scan.expect(close);
        }
    }
    Some(())
}

/// Returns the `d` of a payload, in any layout.
#[doc(hidden)]
pub fn data_within(json: &str) -> Option<&str> {
    let data = JsonScan { bytes: json.as_bytes(), at: 0 }.member("d")?;
    str::from_utf8(data).ok()
}

struct JsonScan<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> JsonScan<'a> {
    /// Returns the value of the object's member `wanted`, as bytes.
    fn member(&mut self, wanted: &str) -> Option<&'a [u8]> {
        self.enter(wanted)?;
        let start = self.at;
        self.value()?;
        self.bytes.get(start..self.at)
    }

    /// Moves to the value of the object's member `wanted`.
    fn enter(&mut self, wanted: &str) -> Option<()> {
        self.expect(b'{')?;
        loop {
            if self.key()? == wanted.as_bytes() {
                return Some(());
            }
            self.value()?;
            self.expect(b',')?;
        }
    }

    /// Reads a member's name, and moves to its value.
    fn key(&mut self) -> Option<&'a [u8]> {
        let key = self.string()?;
        self.expect(b':')?;
        self.space();
        Some(key)
    }

    fn value(&mut self) -> Option<()> {
        match self.peek()? {
            b'"' => self.string().map(drop),
            b'{' => self.nested(*b"{}"),
            b'[' => self.nested(*b"[]"),
            _ => self.scalar(),
        }
    }

    /// Jumps from bracket to bracket. The number of quotes between them says whether a bracket is part of a string.
    fn nested(&mut self, [open, close]: [u8; 2]) -> Option<()> {
        let mut depth = 1;
        let mut quotes = 0;
        self.at += 1;
        while (1..=DEPTH_MAX).contains(&depth) {
            let rest = self.bytes.get(self.at..)?;
            let next = memchr::memchr3(open, close, b'\\', rest)?;
            quotes += memchr::memchr_iter(b'"', &rest[..next]).count();
            self.at += next + 1;
            match rest[next] {
                b'\\' => self.at += 1,
                _ if quotes % 2 == 1 => {}
                byte if byte == open => depth += 1,
                _ => depth -= 1,
            }
        }
        (depth == 0).then_some(())
    }

    fn string(&mut self) -> Option<&'a [u8]> {
        self.expect(b'"')?;
        let start = self.at;
        loop {
            let rest = self.bytes.get(self.at..)?;
            self.at += quote_or_escape(rest)?;
            if self.peek()? == b'"' {
                let text = self.bytes.get(start..self.at)?;
                self.at += 1;
                return Some(text);
            }
            self.at += 2;
        }
    }

    /// A number, `true`, `false` or `null`.
    fn scalar(&mut self) -> Option<()> {
        let rest = self.bytes.get(self.at..)?;
        let ends = |byte: &u8| matches!(byte, b',' | b'}' | b']') || byte.is_ascii_whitespace();
        let length = rest.iter().position(ends).unwrap_or(rest.len());
        self.at += length;
        (length > 0).then_some(())
    }

    fn expect(&mut self, byte: u8) -> Option<()> {
        self.space();
        if self.peek()? != byte {
            return None;
        }
        self.at += 1;
        Some(())
    }

    fn space(&mut self) {
        while self.bytes.get(self.at).is_some_and(u8::is_ascii_whitespace) {
            self.at += 1;
        }
    }

    fn peek(&self) -> Option<u8> {
        self.bytes.get(self.at).copied()
    }
}

/// The index of the first `"` or `\`. Most strings are too short for a call of `memchr`, so this tests eight bytes at once.
fn quote_or_escape(mut bytes: &[u8]) -> Option<usize> {
    const ONES: u64 = u64::from_le_bytes([1; 8]);

    let mut passed = 0;
    while let Some((word, rest)) = bytes.split_first_chunk() {
        let word = u64::from_le_bytes(*word);
        let quotes = word ^ (ONES * b'"' as u64);
        let escapes = word ^ (ONES * b'\\' as u64);
        // The lowest bit that remains is in the first byte that has become zero.
        let zeros = (quotes.wrapping_sub(ONES) & !quotes) | (escapes.wrapping_sub(ONES) & !escapes);
        let found = zeros & (ONES << 7);
        if found != 0 {
            return Some(passed + found.trailing_zeros() as usize / 8);
        }
        passed += 8;
        bytes = rest;
    }
    memchr::memchr2(b'"', b'\\', bytes).map(|at| passed + at)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    proptest! {
        #[test]
        fn the_end_of_a_string_is_found_among_any_bytes(bytes in any::<Vec<u8>>()) {
            prop_assert_eq!(quote_or_escape(&bytes), memchr::memchr2(b'"', b'\\', &bytes));
        }

        #[test]
        fn only_the_fields_of_the_data_itself_are_found(text in r#"([\[\]{}"\\]|.){0,40}"#) {
            let payload = json!({"a": {"id": 1}, "d": {"a": [{"id": 2, "none": text}], "id": 3, "text": text}, "none": 4});
            let quoted = json!(text).to_string();

            for json in [format!("{payload}"), format!("{payload:#}")] {
                prop_assert_eq!(fields_of(&json, ["text", "none", "id"]), [Some(&*quoted), None, Some("3")]);
            }
        }
    }
}
