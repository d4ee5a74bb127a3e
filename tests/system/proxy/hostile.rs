//! Tests input that no bot should send.

use std::time::Duration;

use harness::{
    DEADLINE,
    bot::{self, Closed},
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use super::{Beside, TOKEN, discord};

const HANDSHAKE: &str = "GET /?v=10&encoding=json HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
    Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_that_can_not_be_served_is_told_why() {
    let discord = discord(1, 0.0).await;
    let beside = Beside::start(&discord).await;
    let identify =
        |token, intents, shard: [u32; 2]| bot::identify(token, intents, &json!({ "shard": shard }));
    let cases = [
        (json!({ "op": 2, "d": {} }), 4004),
        (identify("another", 1, [0, 1]), 4004),
        (bot::resume("another", "x", 1), 4004),
        (identify(TOKEN, 1, [2, 2]), 4010),
        (identify(TOKEN, 1 << 15, [0, 1]), 4014),
        (json!({ "op": 12 }), 4001),
        (json!([]), 4002),
    ];

    for (frame, code) in cases {
        let mut bot = beside.connect().await;
        bot.say(&frame).await;

        assert_eq!(bot.hear().await, Err(Closed(code)), "{frame}");
    }
    beside.bot().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bytes_that_are_no_frames_and_half_frames_end_and_the_next_bot_is_served() {
    let discord = discord(1, 0.0).await;
    let beside = Beside::start(&discord).await;
    let address = beside.node.gateway_addr().expect("it listens");
    let mut random = StdRng::seed_from_u64(4);
    for round in 0..60 {
        let mut stream = TcpStream::connect(address).await.expect("it listens");
        let mut bytes = vec![0_u8; random.random_range(2..2_000)];
        random.fill(&mut bytes[..]);
        if round % 3 > 0 {
            stream.write_all(HANDSHAKE.as_bytes()).await.expect("it is read");
        }
        if round % 3 == 2 {
            // The header of a text frame with 100 masked bytes, most of which never come.
            bytes[..2].copy_from_slice(&[0x81, 0x80 | 100]);
            bytes.truncate(40);
        }
        let _ = stream.write_all(&bytes).await;
        let _ = stream.shutdown().await;
        let ended = timeout(DEADLINE, stream.read_to_end(&mut Vec::new())).await;
        assert!(ended.is_ok(), "it ends");
    }

    beside.bot().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_that_say_nothing_get_503_and_keep_no_bot_out() {
    // Well below the 30 s after which a silent connection times out.
    const SOON: Duration = Duration::from_secs(15);
    let discord = discord(1, 0.0).await;
    let beside = Beside::start(&discord).await;
    let address = beside.node.gateway_addr().expect("it listens");
    let mut silent = Vec::new();
    for _ in 0..2_100 {
        silent.push(TcpStream::connect(address).await.expect("it listens"));
    }

    let mut bot = timeout(SOON, beside.connect()).await.expect("it gets in");

    bot.start().await;
    let mut refusal = String::new();
    timeout(SOON, silent[0].read_to_string(&mut refusal)).await.expect("it ends").expect("a text");
    assert!(refusal.starts_with("HTTP/1.1 503 "), "{refusal}");
    assert!(refusal.contains("this node has too many connections"), "{refusal}");
}
