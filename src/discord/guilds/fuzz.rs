//! Gives any text to the JSON scanners and to the folding of guilds, and any records to the readers of files.

use std::{fs, io};

use serde_json::Value;

use super::{
    change::{
        fold::{fold, recounted, show, text, trim},
        json::{JsonNode, elements, field},
        table::Change,
    },
    file::{
        pack::{pack, unpack},
        record::{self, READY, RecordHead, RecordKind, SessionRecord},
    },
    lend::first_record,
    members,
    shard::ShardCopy,
    volatile::VolatileParts,
};
use apolo_base::model::{
    GuildId, Sequence, ShardId,
    fuzz::{joined, parsed, parts, reference},
};

/// The kinds of records, by the number that an input has for them.
const KINDS: [RecordKind; 6] = [
    RecordKind::Session,
    RecordKind::Guild,
    RecordKind::Folded,
    RecordKind::Change,
    RecordKind::Gone,
    RecordKind::Position,
];

/// Compares the fields and elements that the scanners find with those that `serde_json` finds, at every depth.
pub fn json(json: &str) {
    let _ = (field(json, "d"), elements(json), JsonNode::Raw(json).list("d"));
    if let Some(value) = reference(json) {
        compare(json, &value);
    }
}

fn compare(json: &str, value: &Value) {
    let found = elements(json);
    assert_eq!(found.as_ref().map(Vec::len), value.as_array().map(Vec::len));
    for (nth, element) in found.into_iter().flatten().enumerate() {
        compare(element, &value[nth]);
    }
    let Some(fields) = value.as_object() else { return assert_eq!(&parsed(json), value) };
    let is_plain =
        |name: &&String| name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    let mut node = JsonNode::Raw(json);
    let mut expected = fields.clone();
    for name in fields.keys().filter(is_plain) {
        compare(field(json, name).expect("the field is there"), &fields[name]);
        let _ = node.list(name);
    }
    assert_eq!(field(json, "id").is_some(), fields.contains_key("id"));
    node.remove("id");
    expected.remove("id");
    node.set("name", JsonNode::Raw("[]"));
    expected.insert("name".to_owned(), Value::Array(Vec::new()));
    assert_eq!(parsed(&text(&node)), Value::Object(expected));
}

/// Takes lines: the bot's id, a guild, and events, each as its name, a space and its data.
///
/// If they are JSON, so is the guild after them. It is the same whether they are folded at once or one by one, because
/// a copy folds them at any time.
pub fn events(lines: &str) {
    let mut lines = lines.lines();
    let (Some(own), Some(guild)) = (lines.next(), lines.next()) else { return };
    let own = own.parse().ok();
    let events = lines.filter_map(|line| line.split_once(' '));
    let changes: Vec<_> =
        events.filter_map(|(name, data)| Some((Change::new(name)?, data.to_owned()))).collect();

    let trimmed = trim(guild, own).into_owned();
    let at_once = fold(trimmed.clone(), &changes, own, |_| {});
    let shown = fold(recounted(&at_once, -1), &[], own, show);
    let shown = VolatileParts::default().with_presences(READY, &shown, own.unwrap_or(1), "{}");

    let is_object = |text: &str| reference(text).is_some_and(|value| value.is_object());
    if is_object(guild) && changes.iter().all(|(_, data)| is_object(data)) {
        let one_by_one =
            changes.chunks(1).fold(trimmed, |guild, one| fold(guild, one, own, |_| {}));
        assert_eq!(at_once, one_by_one);
        serde_json::from_str::<serde::de::IgnoredAny>(&shown).expect("a guild is JSON");
    }
}

/// Makes a file of records with right checksums, and reads it as a file of guilds and as one of members.
///
/// Each part of the input is a record: kind, sequence, guild, the offset from which its body is compressed, and the
/// body. The input itself follows, as a damaged end.
pub fn files(input: &[u8]) {
    let mut bytes = Vec::new();
    for part in parts(input) {
        let Some((&[kind, sequence, guild, plain], body)) = part.split_first_chunk() else { break };
        let head = RecordHead {
            kind: KINDS[usize::from(kind / 2) % KINDS.len()],
            is_last: kind % 2 == 1,
            sequence: Sequence(sequence.into()),
            guild: GuildId(guild.into()),
        };
        let (plain, text) = body.split_at(usize::from(plain).min(body.len()));
        let packed = (!text.is_empty()).then(|| pack(&String::from_utf8_lossy(text)));
        let packed = packed.transpose().expect("any text can be compressed").unwrap_or_default();
        record::encode(&mut bytes, head, &[plain, &packed]);
    }
    bytes.extend_from_slice(input);
    let _ = (first_record(input), first_record(&bytes), unpack(input));

    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("0");
    fs::write(&path, &bytes).expect("a temporary file");
    let _ = ShardCopy::open(&path, ShardId(0)).and_then(use_copy);
    fs::write(&path, &bytes).expect("a temporary file");
    let _ = members::fuzz::file(&path);
}

fn use_copy(mut copy: ShardCopy) -> io::Result<()> {
    for checkpoint in [Sequence(3), copy.position()] {
        for guild in copy.ids(checkpoint.next()).into_iter().chain([READY]) {
            copy.guild(guild, checkpoint.next())?;
            copy.records(guild)?;
        }
        copy.commit(checkpoint);
        while copy.fold_some()? {}
        copy.rewrite()?;
    }
    Ok(())
}

/// A file of guilds and one of members, as [`files`] takes them.
pub fn file_seeds() -> Vec<Vec<u8>> {
    let record = |kind, sequence, plain: &[u8], text: &str| {
        let kind = KINDS.iter().position(|other| *other == kind).unwrap_or_default() as u8;
        [&[kind * 2 + 1, sequence, 1, plain.len() as u8], plain, text.as_bytes()].concat()
    };
    let member = r#"{"user":{"id":"7","username":"ada"},"roles":["2"]}"#;
    let guild = format!(r#"{{"id":"1","roles":[{{"id":"2"}}],"members":[{member}]}}"#);
    let session = SessionRecord { id: "s".to_owned(), complete: true, own: Some(7) };
    let guilds = [
        record(RecordKind::Session, 0, &session.encode(), ""),
        record(RecordKind::Guild, 1, &[], &guild),
        record(RecordKind::Change, 2, b"\x11GUILD_ROLE_DELETE{\"role_id\":\"2\"}", ""),
        record(RecordKind::Folded, 2, &[], &guild),
        record(RecordKind::Gone, 5, &[], ""),
        record(RecordKind::Position, 6, &[], ""),
    ];
    let members = [
        record(RecordKind::Session, 0, b"\x01s", ""),
        record(RecordKind::Guild, 1, &[1, 0, 0, 0, 1], ""),
        record(RecordKind::Folded, 1, &[0; 4], &format!("[{member}]")),
        record(RecordKind::Change, 2, &[0, 0, 0, 0, 3], member),
        record(RecordKind::Change, 3, &[0, 0, 0, 0, 5], r#"{"role_id":"2"}"#),
        record(RecordKind::Change, 4, &[0, 0, 0, 0, 6], r#"{"id":"7","username":"b"}"#),
        record(RecordKind::Position, 6, &[], ""),
    ];
    vec![joined(&guilds), joined(&members)]
}
