//! Replaces twilight in the deterministic simulation, because twilight can only use real sockets.
//!
//! Like twilight, it sends only while it is polled: RESUME or IDENTIFY after HELLO, heartbeats, commands and the close
//! frame. It asks the same gate for permission to identify. `tests/twin.rs` runs the same tests on both.

use std::{
    pin::Pin,
    sync::Mutex,
    task::{Context, Poll},
    time::Duration,
};

use serde_json::{Value, json};
use tokio::{
    sync::oneshot,
    time::{Instant, Interval, MissedTickBehavior, interval_at},
};
use twilight_gateway::{Shard, queue::Queue as _};

use super::{
    identify_gate::IdentifyGate,
    link::SocketRead,
    payload::PayloadEnvelope,
    sent_frames::{NextHeartbeat, is_heartbeat},
};
use apolo_base::hooks::{self, DiscordFrame, DiscordSocket};
use apolo_base::model::Unpoisoned as _;

const HEARTBEAT: u8 = 1;
const HELLO: u8 = 10;

/// A connection to the simulation's Discord.
#[derive(Debug)]
pub(super) struct TwinLink {
    socket: DiscordSocket,
    /// The frames for the next poll.
    waiting: Mutex<Vec<DiscordFrame>>,
    permission: Option<oneshot::Receiver<()>>,
    heartbeats: Option<Interval>,
}

impl TwinLink {
    /// Connects, if this process is a simulation.
    pub(super) fn dial() -> Option<Self> {
        Some(Self::new(hooks::installed()?.dial_discord()))
    }

    pub(super) fn new(socket: DiscordSocket) -> Self {
        Self { socket, waiting: Mutex::default(), permission: None, heartbeats: None }
    }

    /// Sends a frame on the next poll.
    pub(super) fn send(&self, frame: DiscordFrame) {
        self.waiting.lock().unpoisoned().push(frame);
    }

    /// Reads the next message, and sends what is due. `shard` is never polled, and only provides the settings.
    pub(super) fn poll_read(
        &mut self,
        shard: &Shard<IdentifyGate>,
        cx: &mut Context<'_>,
        heartbeat: NextHeartbeat<'_>,
    ) -> Poll<SocketRead> {
        self.send_what_is_due(shard, cx, heartbeat);
        self.socket.received.poll_recv(cx).map(|frame| match frame {
            Some(DiscordFrame::Text(json)) => {
                self.note(shard, &json);
                SocketRead::Text(json)
            }
            Some(DiscordFrame::Close(code)) => SocketRead::Closed(Some(code)),
            None => SocketRead::Closed(None),
        })
    }

    fn send_what_is_due(
        &mut self,
        shard: &Shard<IdentifyGate>,
        cx: &mut Context<'_>,
        heartbeat: NextHeartbeat<'_>,
    ) {
        if self.heartbeats.as_mut().is_some_and(|interval| interval.poll_tick(cx).is_ready()) {
            self.send_payload(HEARTBEAT, &Value::Null);
        }
        if let Some(Poll::Ready(answer)) =
            self.permission.as_mut().map(|permission| Pin::new(permission).poll(cx))
        {
            // If the gate has dropped its sender, twilight asks again.
            self.permission = answer.is_err().then(|| ask_gate(shard));
            if answer.is_ok() {
                self.send_payload(
                    2,
                    &json!({ "shard": [shard.id().number(), shard.id().total()] }),
                );
            }
        }
        for frame in self.waiting.lock().unpoisoned().drain(..) {
            let is_numbered = matches!(&frame, DiscordFrame::Text(json) if is_heartbeat(json));
            (self.socket.send)(if is_numbered { DiscordFrame::Text(heartbeat()) } else { frame });
        }
    }

    fn note(&mut self, shard: &Shard<IdentifyGate>, json: &str) {
        let Some(envelope) = PayloadEnvelope::of(json) else { return };
        if envelope.op == HEARTBEAT {
            self.send_payload(HEARTBEAT, &Value::Null);
        }
        if envelope.op != HELLO {
            return;
        }
        let hello: Value = serde_json::from_str(json).unwrap_or_default();
        self.heartbeats = hello["d"]["heartbeat_interval"].as_u64().map(|every_ms| {
            let every = Duration::from_millis(every_ms);
            let mut heartbeats = interval_at(Instant::now() + every.mul_f64(rand::random()), every);
            heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
            heartbeats
        });
        match shard.session() {
            Some(it) => {
                self.send_payload(6, &json!({ "session_id": it.id(), "seq": it.sequence() }))
            }
            None => self.permission = Some(ask_gate(shard)),
        }
    }

    fn send_payload(&self, op: u8, data: &Value) {
        self.send(DiscordFrame::Text(json!({ "op": op, "d": data }).to_string()));
    }
}

fn ask_gate(shard: &Shard<IdentifyGate>) -> oneshot::Receiver<()> {
    shard.config().queue().enqueue(shard.id().number())
}
