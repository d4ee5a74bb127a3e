//! A link sends only while it is polled, although a bridge lies between twilight and Discord.

use std::{future::poll_fn, time::Duration};

use futures_util::{FutureExt as _, SinkExt as _, StreamExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_websockets::{ClientBuilder, Message, ServerBuilder, WebSocketStream};
use twilight_gateway::{Session, ShardId};

use super::fixed_heartbeat;
use crate::gateway::{
    IdentifyProfile, Intents,
    bridge::Bridge,
    identify_gate::IdentifyGate,
    link::{GatewayLink, SocketRead},
};
use apolo_base::model::Token;

/// A link that has read HELLO, so that its RESUME is due, and Discord's end of it.
async fn greeted() -> (GatewayLink, WebSocketStream<TcpStream>) {
    apolo_base::crypto::install_provider();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("ws://localhost:{}/resume", listener.local_addr().unwrap().port());
    let config = IdentifyProfile::new(&Token::parse("secret").unwrap(), Intents::GUILDS)
        .connection(&url, IdentifyGate::default())
        .session(Session::new(7, "session".to_owned()));
    let mut link = GatewayLink::new(ShardId::ONE, config.build());
    let greets = async {
        let stream = listener.accept().await.unwrap().0;
        let (request, mut discord) = ServerBuilder::new().accept(stream).await.unwrap();
        assert_eq!(request.uri(), "/resume/?v=10&encoding=json&compress=zstd-stream");
        let hello = r#"{"op":10,"d":{"heartbeat_interval":4000000000}}"#;
        discord.send(Message::text(hello)).await.unwrap();
        discord
    };
    let (_, discord) = tokio::join!(poll_fn(|cx| link.poll_read(cx, &mut fixed_heartbeat)), greets);
    (link, discord)
}

#[tokio::test]
async fn a_resume_leaves_with_the_flush_and_never_behind_the_links_back() {
    // Other systems deliver on the loopback interface a moment later.
    for flushes in [false, std::env::consts::OS == "linux"] {
        let (mut link, mut discord) = greeted().await;

        let polled = poll_fn(|cx| {
            let read = link.poll_read(cx, &mut fixed_heartbeat);
            if flushes {
                link.flush(cx, &mut fixed_heartbeat);
            }
            read
        });
        assert!(polled.now_or_never().is_none());
        drop(link);

        assert_eq!(matches!(discord.next().await, Some(Ok(it)) if it.is_text()), flushes);
    }
}

#[tokio::test]
async fn a_close_frame_reaches_discord() {
    let (link, discord) = greeted().await;

    let (_, got) = tokio::join!(
        link.close(Duration::from_secs(60), true, fixed_heartbeat),
        discord.collect::<Vec<_>>()
    );

    let code = got.iter().flatten().find_map(|message| Some(u16::from(message.as_close()?.0)));
    assert_eq!(code, Some(1000));
}

#[tokio::test]
async fn a_payload_larger_than_all_buffers_arrives_before_the_end_of_the_stream() {
    let (mut link, mut discord) = greeted().await;
    let event = format!(r#"{{"op":0,"s":8,"t":"LARGE","d":"{}"}}"#, "0123456".repeat(1 << 20));
    let message = Message::text(event.clone());

    tokio::spawn(async move {
        let _resume = discord.next().await;
        discord.send(message).await.unwrap();
    });

    assert!(
        matches!(poll_fn(|cx| link.poll_read(cx, &mut fixed_heartbeat)).await, SocketRead::Text(it) if it == event)
    );
    assert!(matches!(
        poll_fn(|cx| link.poll_read(cx, &mut fixed_heartbeat)).await,
        SocketRead::Closed(None)
    ));
}

#[tokio::test]
async fn a_client_without_the_path_gets_no_connection() {
    let discord = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("ws://localhost:{}", discord.local_addr().unwrap().port());
    let (Bridge::Opening(opening), local) = Bridge::to(&url) else { panic!("it is open") };
    let other = ClientBuilder::new().uri(&format!("{local}0/")).unwrap();

    let (opened, _) = tokio::join!(opening, other.connect());

    assert!(opened.is_err_and(|error| error.contains("another process")));
}
