//! Puts the shard's own number into each heartbeat that twilight has written. Pure.
//!
//! twilight always names the last event that it has read, and has no setting for that.

use bytes::{BufMut as _, BytesMut};

use super::payload::PayloadEnvelope;

/// The first byte of a text frame that is a whole message (RFC 6455, 5.2).
const WHOLE_TEXT: u8 = 0x81;

/// The bit of the second byte that announces a mask. The other bits are the length, or say how long that is.
const MASKED: u8 = 0x80;

/// The longest payload whose length fits into those bits. A heartbeat has a quarter of it.
const SHORT_MAX: u8 = 125;

const MASK_BYTES: usize = 4;

/// Returns the heartbeat to send now.
pub(super) type NextHeartbeat<'a> = &'a mut dyn FnMut() -> String;

/// Moves the complete frames of `written` to `sent`, and replaces each heartbeat. An incomplete frame stays.
pub(super) fn pass_on(written: &mut BytesMut, sent: &mut BytesMut, next: NextHeartbeat<'_>) {
    while let Some(bytes) = frame_bytes(written).filter(|bytes| *bytes <= written.len()) {
        let frame = written.split_to(bytes);
        match mask_of_heartbeat(&frame) {
            Some(mask) => {
                let payload = next();
                let length = u8::try_from(payload.len()).expect("a heartbeat has some 30 bytes");
                sent.put_slice(&[WHOLE_TEXT, MASKED | length]);
                sent.put_slice(&mask);
                sent.extend(masked(payload.as_bytes(), mask));
            }
            None => sent.put_slice(&frame),
        }
    }
}

/// Whether a payload that the shard sends is a heartbeat.
pub(super) fn is_heartbeat(json: &str) -> bool {
    PayloadEnvelope::of(json).is_some_and(|envelope| envelope.op == 1)
}

/// The size of the first frame, once its length has been written.
fn frame_bytes(bytes: &[u8]) -> Option<usize> {
    let [_, second, rest @ ..] = bytes else { return None };
    let (length_bytes, payload) = match second & !MASKED {
        short @ ..=SHORT_MAX => (0, usize::from(short)),
        126 => (2, usize::from(u16::from_be_bytes(*rest.first_chunk()?))),
        _ => (8, usize::try_from(u64::from_be_bytes(*rest.first_chunk()?)).ok()?),
    };
    payload.checked_add(2 + length_bytes + if second & MASKED == 0 { 0 } else { MASK_BYTES })
}

fn mask_of_heartbeat(frame: &[u8]) -> Option<[u8; MASK_BYTES]> {
    let [WHOLE_TEXT, second, rest @ ..] = frame else { return None };
    let is_short = (MASKED..=MASKED | SHORT_MAX).contains(second);
    if !is_short {
        return None;
    }
    let (mask, payload) = rest.split_first_chunk()?;
    let payload = String::from_utf8(masked(payload, *mask).collect()).ok()?;
    is_heartbeat(&payload).then_some(*mask)
}

/// Applies a mask, or removes it.
fn masked(payload: &[u8], mask: [u8; MASK_BYTES]) -> impl Iterator<Item = u8> {
    payload.iter().zip(mask.into_iter().cycle()).map(|(byte, key)| byte ^ key)
}

#[cfg(test)]
mod tests {
    use futures_util::SinkExt as _;
    use futures_util::StreamExt as _;
    use tokio_websockets::{ClientBuilder, Message, ServerBuilder};

    use super::*;

    /// The bytes that a client writes for these messages.
    async fn written(messages: &[Message]) -> Vec<u8> {
        let stream = tokio::io::join(tokio::io::empty(), Vec::new());
        let mut client = ClientBuilder::new().take_over(stream);
        for message in messages {
            client.send(message.clone()).await.unwrap();
        }
        client.into_inner().into_inner().1
    }

    /// The payloads that a server reads in these bytes.
    async fn read(bytes: &[u8]) -> Vec<Vec<u8>> {
        let server = ServerBuilder::new().serve(tokio::io::join(bytes, tokio::io::sink()));
        server.map(|message| message.unwrap().as_payload().to_vec()).collect().await
    }

    #[tokio::test]
    async fn only_heartbeats_change_wherever_the_frames_are_split() {
        let command = |bytes| format!(r#"{{"op":3,"d":"{}"}}"#, "x".repeat(bytes));
        let messages = |first: &'static str, second: &'static str| {
            let [short, medium, long] = [1, 200, 70_000].map(command).map(Message::text);
            let pong = Message::pong(r#"{"op":1}"#);
            [short, Message::text(first), medium, pong, long, Message::text(second)]
        };
        let bytes = written(&messages(r#"{"d":123456,"op":1}"#, r#"{"op":1}"#)).await;
        let numbered = [r#"{"op":1,"d":7}"#, r#"{"op":1,"d":12345678901234567890}"#];

        for part in (1..40).chain([bytes.len()]) {
            let mut waiting = BytesMut::new();
            let mut sent = BytesMut::new();
            let mut numbers = numbered.into_iter();
            for chunk in bytes.chunks(part) {
                waiting.put_slice(chunk);
                pass_on(&mut waiting, &mut sent, &mut || numbers.next().unwrap().to_owned());
            }

            let expected =
                messages(numbered[0], numbered[1]).map(|message| message.as_payload().to_vec());
            assert!(waiting.is_empty() && read(&sent).await == expected, "parts of {part}");
        }
    }
}
