//! The body of a record that changes a guild: a zero, followed by the length of the event's name, the name, and the
//! event's `d`, which are compressed with [`DICTIONARY`].
//!
//! A file of version 1 has these three parts uncompressed, and without the zero. After an upgrade, it has both forms.

use std::{io, sync::LazyLock};

use zstd_safe::CDict;

use super::pack::{LEVEL, compress, decompress};
use crate::guilds::change::table::Change;

/// The first byte of a compressed body. No name is empty.
const PACKED: u8 = 0;

/// What most changes have in common. A change is too short to be compressed alone.
///
/// Files depend on every byte of it. The most frequent events come last, where a reference costs least.
const DICTIONARY: &str = concat!(
    r#"GUILD_ROLE_UPDATE{"role":{"unicode_emoji":null,"tags":{},"position":1,"permissions":"0","name":"","#,
    r#""mentionable":false,"managed":false,"id":"","icon":null,"hoist":false,"flags":0,"description":null,"#,
    r#""colors":{"tertiary_color":null,"secondary_color":null,"primary_color":0},"color":0},"#,
    r#"THREAD_UPDATE{"type":11,"total_message_sent":0,"thread_metadata":{"locked":false,"create_timestamp":"","#,
    r#""auto_archive_duration":4320,"archived":false,"archive_timestamp":""},"owner_id":"","message_count":0,"#,
    r#""member_count":1,"newly_created":true,"added_members":[{"join_timestamp":"","removed_member_ids":[""#,
    r#"CHANNEL_UPDATE{"version":1,"type":0,"topic":null,"rate_limit_per_user":0,"position":0,"#,
    r#""permission_overwrites":[{"type":0,"id":"","deny":"1024","allow":"0"},{"type":1,"id":""}],"parent_id":"","#,
    r#""nsfw":false,"last_pin_timestamp":null,"last_message_id":"","user_limit":0,"rtc_region":null,"bitrate":64000,"#,
    r#"GUILD_MEMBER_ADDGUILD_MEMBER_REMOVEGUILD_MEMBER_UPDATE"unusual_dm_activity_until":null,"clan":null,"#,
    r#""primary_guild":{"tag":"","identity_guild_id":"","identity_enabled":true,"badge":""},"#,
    r#""avatar_decoration_data":{"sku_id":"","expires_at":null,"asset":"a_"},"self_stream":true,"channel_id":null,"#,
    r#"VOICE_STATE_UPDATE{"member":{"user":{"username":"","public_flags":0,"primary_guild":null,"id":"","#,
    r#""global_name":"","display_name_styles":null,"display_name":"","discriminator":"0","collectibles":null,"#,
    r#""bot":false,"avatar_decoration_data":null,"avatar":""},"roles":["",""],"premium_since":null,"pending":false,"#,
    r#""nick":null,"mute":false,"joined_at":"2025-01-01T00:00:00.000000+00:00","flags":0,"deaf":false,"#,
    r#""communication_disabled_until":null,"banner":null,"avatar":null},"user_id":"","suppress":false,"#,
    r#""session_id":"","self_video":false,"self_mute":false,"self_deaf":false,"request_to_speak_timestamp":null,"#,
    r#""mute":false,"guild_id":"","deaf":false,"channel_id":""}"#,
);

static PREPARED: LazyLock<CDict<'static>> =
    LazyLock::new(|| CDict::create(DICTIONARY.as_bytes(), LEVEL));

pub(in crate::guilds) fn encode_change(change: Change, data: &str) -> io::Result<Vec<u8>> {
    let name = change.name().as_bytes();
    let body = [&[name.len() as u8], name, data.as_bytes()].concat();
    let mut packed = compress(&body, Some(&PREPARED))?;
    packed.insert(0, PACKED);
    Ok(packed)
}

/// Reads a body of either form.
pub(in crate::guilds) fn decode_change(mut body: Vec<u8>) -> Option<(Change, String)> {
    if let Some((&PACKED, packed)) = body.split_first() {
        body = decompress(packed, DICTIONARY.as_bytes()).ok()?;
    }
    let length = usize::from(*body.first()?);
    let data = body.split_off(body.len().min(1 + length));
    let change = Change::new(str::from_utf8(&body[1..]).ok()?)?;
    Some((change, String::from_utf8(data).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DATA: &str = r#"{"user_id":"7","suppress":false,"session_id":"a","self_video":false,"self_mute":false,"self_deaf":false}"#;

    #[test]
    fn a_change_comes_back_from_both_forms_and_the_compressed_one_is_half_as_long() {
        let plain = format!("\x12VOICE_STATE_UPDATE{DATA}").into_bytes();
        let packed = encode_change(Change::VoiceState, DATA).unwrap();

        assert!(packed.len() < plain.len() / 2, "{} bytes", packed.len());
        for body in [plain, packed] {
            assert_eq!(decode_change(body), Some((Change::VoiceState, DATA.to_owned())));
        }
    }

    /// Files outlive the version that wrote them.
    #[test]
    fn the_stored_forms_stay_as_they_are() {
        let plain = b"\x0cGUILD_DELETE{}".to_vec();

        assert_eq!(decode_change(plain), Some((Change::Outage, "{}".to_owned())));
        assert_eq!(crc32fast::hash(DICTIONARY.as_bytes()), 0x3c69_5030);
    }
}
