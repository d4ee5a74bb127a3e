//! The frames that wait for one process, and the messages that it has not answered.

use std::{
    collections::HashMap,
    fmt::{self, Write as _},
    sync::Mutex,
};

use tokio::{
    sync::{Notify, oneshot},
    task::yield_now,
};

use super::frames::{Problem, json};
use apolo_base::model::Unpoisoned as _;
use apolo_services::ipc::{Answer, Call, Failure, MessageKind};

/// With this many unwritten bytes, messages for the process wait at their senders, and answers become errors.
const WAITING_BYTES_MAX: usize = 32 * 1024 * 1024;

#[derive(Debug, Default)]
pub(super) struct Outbox {
    waiting: Mutex<WaitingFrames>,
    wake: Notify,
}

#[derive(Debug, Default)]
struct WaitingFrames {
    lines: String,
    last_call: u64,
    calls: HashMap<u64, oneshot::Sender<Answer>>,
}

impl Outbox {
    /// Adds a frame.
    pub(super) fn push(&self, frame: fmt::Arguments<'_>) {
        let lines = &mut self.waiting.lock().unpoisoned().lines;
        if lines.is_empty() {
            self.wake.notify_one();
        } else {
            lines.push('\n');
        }
        let _ = lines.write_fmt(frame);
    }

    /// Answers a request. One without an id gets only errors.
    pub(super) fn reply(&self, id: Option<u64>, answer: Result<String, Problem>) {
        match (id, answer) {
            (None, Ok(_)) => {}
            (_, Ok(_)) if self.is_full() => {
                let mut problem = Problem::new("overloaded", "too many answers wait to be read");
                problem.may_have_run = true;
                self.reply(id, Err(problem));
            }
            (Some(id), Ok(data)) => {
                self.push(format_args!(r#"{{"type":"response","id":{id},"data":{data}}}"#))
            }
            (id, Err(problem)) => {
                let id = id.map(|id| format!(r#""id":{id},"#)).unwrap_or_default();
                self.push(format_args!(r#"{{"type":"error",{id}"error":{}}}"#, json(&problem)));
            }
        }
    }

    /// Passes on a message for a bot shard. Returns its number, and where its answer appears.
    pub(super) fn call(
        &self,
        call: &Call,
        shard: u32,
        message: &[u8],
    ) -> Result<(u64, oneshot::Receiver<Answer>), Failure> {
        let fields = str::from_utf8(message).ok().and_then(|text| text.strip_prefix('{'));
        let fields = fields.ok_or_else(|| Failure::Undecodable("it is no object".to_owned()))?;
        if self.is_full() {
            return Err(Failure::Overloaded);
        }
        let (answer, answered) = oneshot::channel();
        let mut waiting = self.waiting.lock().unpoisoned();
        waiting.last_call += 1;
        let id = waiting.last_call;
        let at = call.sent_at.0;
        waiting.calls.insert(id, answer);
        drop(waiting);
        let kind = if call.kind == MessageKind::Broadcast { "broadcast" } else { "request" };
        self.push(format_args!(
            r#"{{"type":"{kind}","id":{id},"shard":{shard},"timestamp":{at},{fields}"#
        ));
        Ok((id, answered))
    }

    /// Ends a message. Nothing happens if it has ended before.
    pub(super) fn end_call(&self, id: u64, answer: Answer) {
        let caller = self.waiting.lock().unpoisoned().calls.remove(&id);
        let _ = caller.map(|caller| caller.send(answer));
    }

    /// Ends all messages without an answer.
    pub(super) fn abandon_calls(&self) {
        self.waiting.lock().unpoisoned().calls.clear();
    }

    pub(super) fn has_calls(&self) -> bool {
        !self.waiting.lock().unpoisoned().calls.is_empty()
    }

    /// Waits until there may be frames to [`take`](Self::take).
    pub(super) async fn filled(&self) {
        self.wake.notified().await;
        if self.waiting.lock().unpoisoned().calls.len() > 1 {
            // Lets the other messages that have arrived join this write.
            yield_now().await;
        }
    }

    pub(super) fn take(&self) -> String {
        std::mem::take(&mut self.waiting.lock().unpoisoned().lines)
    }

    /// Whether even the errors pile up, because the process goes on asking without reading.
    pub(super) fn overflows(&self) -> bool {
        self.waiting.lock().unpoisoned().lines.len() > 2 * WAITING_BYTES_MAX
    }

    fn is_full(&self) -> bool {
        self.waiting.lock().unpoisoned().lines.len() > WAITING_BYTES_MAX
    }
}
