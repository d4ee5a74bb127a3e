//! The contract of a connection. Each test runs on twilight, and on the twin that replaces it in the simulation.

use std::{future::poll_fn, time::Duration};

use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tokio::{net::TcpListener, sync::mpsc, time::timeout};
use tokio_websockets::{CloseCode, Message, ServerBuilder};
use twilight_gateway::{Session, ShardId};

use super::fixed_heartbeat;
use crate::gateway::{
    IdentifyProfile, Intents,
    identify_gate::IdentifyGate,
    link::{GatewayLink, SocketRead},
    twin::TwinLink,
};
use apolo_base::hooks::{DiscordFrame, DiscordSocket};
use apolo_base::model::Token;

const DEADLINE: Duration = Duration::from_secs(60);

/// A heartbeat interval that no test reaches.
const RARE_MS: u64 = 3_600_000;

/// A connection, and Discord's end of it.
struct Connection {
    link: GatewayLink,
    gate: IdentifyGate,
    to_shard: mpsc::UnboundedSender<DiscordFrame>,
    from_shard: mpsc::UnboundedReceiver<DiscordFrame>,
}

/// A connection of each kind for shard 1 of 4, which has read HELLO.
async fn both(session: Option<Session>, heartbeat_ms: u64) -> [Connection; 2] {
    apolo_base::crypto::install_provider();
    let profile = IdentifyProfile::new(&Token::parse("secret").unwrap(), Intents::GUILDS);
    let open = async |is_twin: bool| {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("ws://{}", listener.local_addr().unwrap());
        let gate = IdentifyGate::default();
        let mut config = profile.connection(&url, gate.clone());
        if let Some(session) = session.clone() {
            config = config.session(session);
        }
        let mut link = GatewayLink::new(ShardId::new(1, 4), config.build());
        let (to_shard, received) = mpsc::unbounded_channel();
        let (sent, from_shard) = mpsc::unbounded_channel();
        let socket =
            DiscordSocket { send: Box::new(move |frame| drop(sent.send(frame))), received };
        if is_twin {
            link = link.with_twin(TwinLink::new(socket));
        } else {
            tokio::spawn(pass_on(listener, socket));
        }
        let mut connection = Connection { link, gate, to_shard, from_shard };
        connection.deliver(json!({ "op": 10, "d": { "heartbeat_interval": heartbeat_ms } })).await;
        connection
    };
    [open(false).await, open(true).await]
}

/// Passes frames between a real WebSocket and the channels that the twin would use.
async fn pass_on(listener: TcpListener, mut channels: DiscordSocket) {
    let (_, mut socket) =
        ServerBuilder::new().accept(listener.accept().await.unwrap().0).await.unwrap();
    loop {
        tokio::select! {
            frame = channels.received.recv() => drop(socket.send(match frame {
                Some(DiscordFrame::Text(json)) => Message::text(json),
                Some(DiscordFrame::Close(code)) => Message::close(CloseCode::try_from(code).ok(), ""),
                None => return,
            }).await),
            Some(Ok(message)) = socket.next() => (channels.send)(match message.as_close() {
                Some((code, _)) => DiscordFrame::Close(code.into()),
                None => DiscordFrame::Text(message.as_text().unwrap().to_owned()),
            }),
        }
    }
}

async fn read(link: &mut GatewayLink) -> SocketRead {
    timeout(DEADLINE, poll_fn(|cx| link.poll_read(cx, &mut fixed_heartbeat))).await.unwrap()
}

impl Connection {
    /// Sends a payload to the shard, which must pass it on unchanged.
    async fn deliver(&mut self, payload: Value) {
        let sent = payload.to_string();
        self.to_shard.send(DiscordFrame::Text(sent.clone())).unwrap();
        let read = read(&mut self.link).await;
        assert!(matches!(&read, SocketRead::Text(json) if *json == sent), "{read:?}");
    }

    /// Polls the shard until it sends a payload.
    async fn sent(&mut self) -> Value {
        tokio::select! {
            biased;
            Some(DiscordFrame::Text(json)) = self.from_shard.recv() => serde_json::from_str(&json).unwrap(),
            read = read(&mut self.link) => panic!("{read:?}"),
        }
    }

    /// Polls the shard until it sends a payload that is no heartbeat.
    async fn request(&mut self) -> Value {
        loop {
            let payload = self.sent().await;
            if payload["op"] != 1 {
                return payload;
            }
        }
    }

    async fn resumed(&mut self, sequence: u64) {
        self.deliver(json!({ "op": 0, "t": "RESUMED", "s": sequence, "d": {} })).await;
    }
}

fn session() -> Option<Session> {
    Some(Session::new(7, "abc".to_owned()))
}

#[tokio::test]
async fn without_a_session_it_asks_the_gate_until_it_may_identify() {
    for mut connection in both(None, RARE_MS).await {
        drop(connection.gate.asked().expect("HELLO makes it ask"));
        connection.deliver(json!({ "op": 11 })).await;

        connection.gate.asked().expect("it asks again").send(()).unwrap();

        let identify = connection.request().await;
        assert_eq!((&identify["op"], &identify["d"]["shard"]), (&json!(2), &json!([1, 4])));
    }
}

#[tokio::test]
async fn with_a_session_it_resumes_without_a_permit() {
    for mut connection in both(session(), RARE_MS).await {
        let resume = connection.request().await;

        let data = &resume["d"];
        assert_eq!(json!([resume["op"], data["session_id"], data["seq"]]), json!([6, "abc", 7]));
        assert!(connection.gate.asked().is_none());
    }
}

#[tokio::test]
async fn a_regular_heartbeat_has_the_shards_own_number() {
    for is_twin in [false, true] {
        let [twilight, twin] = both(session(), 1_000).await;
        let mut connection = if is_twin { twin } else { twilight };

        assert_eq!(connection.request().await["op"], 6);

        assert_eq!(connection.sent().await, json!({ "op": 1, "d": 5 }));
    }
}

#[tokio::test]
async fn an_answer_to_op_1_and_an_extra_heartbeat_have_the_shards_own_number() {
    for mut connection in both(session(), RARE_MS).await {
        connection.request().await;
        connection.resumed(9).await;

        connection.deliver(json!({ "op": 1 })).await;
        connection.link.send(json!({ "op": 1, "d": null }).to_string());

        for _ in 0..2 {
            assert_eq!(connection.sent().await, json!({ "op": 1, "d": 5 }));
        }
    }
}

#[tokio::test]
async fn a_command_is_sent_unchanged() {
    for mut connection in both(session(), RARE_MS).await {
        connection.request().await;
        connection.resumed(8).await;
        let command = json!({ "op": 4, "d": { "guild_id": "1" } });

        connection.link.send(command.to_string());

        assert_eq!(connection.request().await, command);
    }
}

#[tokio::test]
async fn it_closes_with_4000_to_keep_the_session_and_with_1000_to_end_it() {
    for (ends_session, code) in [(false, 4000), (true, 1000)] {
        for mut connection in both(session(), RARE_MS).await {
            connection.request().await;

            connection.link.close(Duration::from_millis(100), ends_session, fixed_heartbeat).await;

            let is_closed = async {
                while connection.from_shard.recv().await.unwrap() != DiscordFrame::Close(code) {}
            };
            timeout(DEADLINE, is_closed).await.unwrap();
        }
    }
}

#[tokio::test]
async fn it_reports_the_code_with_which_discord_closes() {
    for mut connection in both(session(), RARE_MS).await {
        connection.to_shard.send(DiscordFrame::Close(4009)).unwrap();

        let read = read(&mut connection.link).await;

        assert!(matches!(read, SocketRead::Closed(Some(4009))), "{read:?}");
    }
}

#[tokio::test]
async fn it_reports_a_connection_that_is_cut() {
    for mut connection in both(session(), RARE_MS).await {
        connection.request().await;

        drop(connection.to_shard);

        let read = read(&mut connection.link).await;
        assert!(matches!(read, SocketRead::Closed(None | Some(1006))), "{read:?}");
    }
}
