//! Sends a queue's events to the bot's processes.
//!
//! The **reader**, the subscription of the process with the claim, gets the events in order. Only interactions may
//! overtake, because they expire after three seconds. A window of bytes bounds what is on its way to a process.
//!
//! In a deploy, the new process needs time to load its guilds, and the bot would be silent meanwhile. So the old process
//! assists as the **predecessor**: the queue lends it the events that change no guild. A lent event stays in the queue
//! until it is acknowledged, and is taken back if the predecessor ends first. An interaction is dropped then.

use std::{
    collections::{HashSet, VecDeque},
    fmt,
    time::Duration,
};

use tokio::time::Instant;

use super::EventQueue;
use crate::backlog::{
    Acknowledgement, Delivery, WaitingEvent,
    entry::{EntryKind, Stage},
};
use apolo_base::model::{Checkpoint, GuildId, ShardId};
use apolo_discord::gateway::Intents;

/// Interactions expire quickly, so they are sent even if the window is full. This many further windows bound a flood.
const EARLY_WINDOWS_MAX: i64 = 4;

/// Earlier processes crashed on the suspected events, so one event may be the cause. A new process first runs this long
/// without them. If the process crashes meanwhile, the events are not to blame.
const PROBATION: Duration = Duration::from_secs(3);

/// Passes a subscription's deliveries on to the entry node. The function must not block.
pub(crate) type Sink = Box<dyn Fn(Delivery) + Send>;

/// Identifies a subscription among those of its shard.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::backlog) struct ReaderId(pub(in crate::backlog) u64);

/// One process's subscription to a queue, with its flow control.
pub(in crate::backlog) struct Reader {
    pub(super) id: ReaderId,
    pub(super) sink: Sink,
    pub(super) window: i64,
    /// How many more bytes may be sent. Each event lowers the credit, and acknowledgements raise it again.
    pub(super) credit: i64,
    /// The last event that was sent in order, or passed over.
    pub(super) sent: Checkpoint,
    /// Whether the subscription takes events: set once the process has its guilds, and cleared when it should get no
    /// more.
    pub(super) is_started: bool,
}

/// Two processes have crashed with the same events unhandled, and any of these suspects may be the cause. So events go out
/// in groups of `size`, each after the last group is handled, until no suspect is left. The last group may include later
/// events. After a third crash, only the unhandled events of the present group are dropped.
#[derive(Clone, Copy, Debug)]
pub(super) struct Careful {
    pub(super) size: usize,
    /// How many events of the present group were sent.
    pub(super) sent: usize,
    /// The last suspected event.
    pub(super) until: Checkpoint,
    /// When the process first had its guilds. A later subscription of the same process begins no new probation.
    pub(super) since: Option<Instant>,
}

/// The subscription of a process that has handed over. Until the successor's events start, the old process handles the
/// events that change no guild, such as messages and slash commands.
#[derive(Debug)]
pub(in crate::backlog) struct Predecessor {
    pub(super) reader: Reader,
    /// The old process's intents. Its entry node would drop events of other intents, which the successor may have asked
    /// for. So such events are not lent.
    pub(super) intents: Intents,
    /// Guilds with a change that waits for the successor. A later event may depend on the change, as a message depends on
    /// its new channel. So the later events of these guilds are not lent either, except for interactions.
    changed: HashSet<GuildId>,
    /// When the predecessor last made progress, or had nothing to do. The queue's own `heard` is about the successor.
    pub(super) heard: Instant,
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader").field("sent", &self.sent).finish_non_exhaustive()
    }
}

impl Reader {
    pub(in crate::backlog) fn with_sink(self, sink: Sink) -> Self {
        Self { sink, ..self }
    }

    pub(in crate::backlog) fn send(&mut self, event: WaitingEvent) {
        self.credit -= i64::from(event.bytes());
        (self.sink)(Delivery::Event(event));
    }

    /// Takes the credit of an acknowledgement. It never exceeds the window, so a closed window stays closed.
    pub(super) fn return_credit(&mut self, acknowledgement: &Acknowledgement) {
        self.credit = self.window.min(self.credit + i64::from(acknowledgement.credit));
    }
}

impl EventQueue {
    /// Sends as many events as the windows allow.
    pub(in crate::backlog) fn send(&mut self, now: Instant) {
        if self.is_paused {
            return;
        }
        if self.reader.as_ref().is_some_and(|reader| reader.is_started) {
            self.send_in_order(now);
        } else {
            self.lend(now);
        }
    }

    fn send_in_order(&mut self, now: Instant) {
        let Some(from) = self.reader.as_ref().map(|reader| self.after(reader.sent)) else { return };
        let Some(reader) = &mut self.reader else { return };
        let oldest = self.entries.front().map(|entry| entry.position);
        self.crashes.careful = self
            .crashes
            .careful
            .filter(|careful| oldest.is_some_and(|oldest| oldest <= careful.until));
        if let Some(careful) = &mut self.crashes.careful {
            if careful.since.is_none_or(|since| now < since + PROBATION) {
                return;
            }
            if from == 0 {
                careful.sent = 0;
            }
        }
        for entry in self.entries.range_mut(from..) {
            let is_group_full =
                self.crashes.careful.is_some_and(|careful| careful.sent >= careful.size);
            // The predecessor may fail to handle a lent event. The reader must then get that event in order, so later
            // ones wait.
            if reader.credit <= 0 || is_group_full || entry.is_lent() {
                return;
            }
            reader.sent = entry.position;
            if let Some(event) = entry.event(false, now)
                && entry.stage == Stage::Waiting
            {
                entry.stage = Stage::Sent;
                if let Some(careful) = &mut self.crashes.careful {
                    careful.sent += 1;
                }
                reader.send(event);
            }
        }
    }

    /// An interaction would expire behind a long backlog. Sends the waiting interactions from index `from` on, ahead of
    /// the other events.
    pub(in crate::backlog) fn send_interactions(&mut self, from: usize, now: Instant) {
        let Some(reader) =
            self.reader.as_mut().filter(|reader| reader.is_started && !self.is_paused)
        else {
            return;
        };
        for entry in self.entries.range_mut(from..) {
            if reader.credit <= -EARLY_WINDOWS_MAX * reader.window {
                return;
            }
            if (entry.kind, entry.stage) == (EntryKind::Interaction, Stage::Waiting)
                && entry.position > reader.sent
                && let Some(event) = entry.event(true, now)
            {
                entry.stage = Stage::Sent;
                reader.send(event);
            }
        }
    }

    fn lend(&mut self, now: Instant) {
        let Some(from) =
            self.predecessor.as_ref().map(|predecessor| self.after(predecessor.reader.sent))
        else {
            return;
        };
        let Some(Predecessor { reader, intents, changed, heard }) = &mut self.predecessor else {
            return;
        };
        for entry in self.entries.range_mut(from..) {
            if reader.credit <= 0 || !reader.is_started {
                return;
            }
            reader.sent = entry.position;
            let may_have = match entry.kind {
                EntryKind::Interaction => true,
                EntryKind::Other if !entry.is_within(*intents) => false,
                EntryKind::Other => entry.guild.is_none_or(|guild| !changed.contains(&guild)),
                EntryKind::Answer => false,
                EntryKind::Ready
                | EntryKind::Whole
                | EntryKind::Join
                | EntryKind::Leave
                | EntryKind::Change => {
                    changed.extend(entry.guild);
                    false
                }
            };
            if let Some(event) = entry.event(true, now)
                && may_have
                && entry.stage == Stage::Waiting
            {
                entry.stage = Stage::Lent;
                if reader.credit >= reader.window {
                    *heard = now;
                }
                reader.send(event);
            }
        }
    }

    /// Starts the reader's events, because its process has its guilds now. The predecessor is relieved.
    pub(in crate::backlog) fn start(&mut self, id: ReaderId, now: Instant) {
        let Some(reader) = self.reader.as_mut().filter(|reader| reader.id == id) else { return };
        reader.is_started = true;
        self.gap.until = None;
        self.heard = now;
        if let Some(careful) = &mut self.crashes.careful {
            careful.since.get_or_insert(now);
        }
        self.gap.missed = VecDeque::new();
        if let Some(predecessor) = &self.predecessor {
            self.relieve(predecessor.reader.id);
        }
        self.send_interactions(0, now);
        self.send(now);
    }

    /// Lends this predecessor no more events, and asks it to acknowledge the events that it has got.
    pub(in crate::backlog) fn relieve(&mut self, id: ReaderId) {
        let reader = self.predecessor.as_mut().map(|predecessor| &mut predecessor.reader);
        if let Some(reader) = reader.filter(|reader| reader.id == id && reader.is_started) {
            reader.is_started = false;
            (reader.sink)(Delivery::Relieved);
        }
    }

    /// Removes the acknowledged events, and sends more with the returned credit. A replaced subscription's
    /// acknowledgement still counts, or its events would be handled twice.
    pub(in crate::backlog) fn progress(
        &mut self,
        id: ReaderId,
        acknowledgement: &Acknowledgement,
        now: Instant,
    ) {
        if id.0 < self.last_shown.0 {
            self.acknowledge_late(acknowledgement);
        } else {
            self.acknowledge(acknowledgement);
        }
        if let Some(reader) = self.reader.as_mut().filter(|reader| reader.id == id) {
            reader.return_credit(acknowledgement);
            self.written = acknowledgement.written;
            self.heard = now;
        } else if let Some(predecessor) =
            self.predecessor.as_mut().filter(|predecessor| predecessor.reader.id == id)
        {
            predecessor.reader.return_credit(acknowledgement);
            predecessor.heard = now;
        }
        self.send(now);
    }

    /// Ends the reader's subscription after its last acknowledgement, and returns the reader.
    ///
    /// Some sent events may not have reached the process. The entry node has reported exactly which events it has
    /// written, so the later ones count as never sent. A crash is counted against each written event that is not handled.
    /// Two crashes in a row make an event a suspect.
    pub(in crate::backlog) fn release(
        &mut self,
        id: ReaderId,
        shard: ShardId,
        has_crashed: bool,
    ) -> Option<Reader> {
        let reader = self.reader.take_if(|reader| reader.id == id)?;
        let unwritten = self.after(self.written);
        self.note_written(self.claim.subscribed, self.written);
        self.written = Checkpoint::default();
        if has_crashed && self.crashes.last_counted != Some(self.claim.subscribed) {
            self.crashes.last_counted = Some(self.claim.subscribed);
            let unhandled = self.entries.range(..unwritten).filter(|entry| entry.is_open());
            let unhandled =
                unhandled.map(|entry| (shard, entry.position.session, entry.position.sequence));
            self.crashes.suspects.died(unhandled, self.crashes.careful.is_some());
        }
        for entry in self.entries.range_mut(unwritten..).filter(|entry| entry.stage == Stage::Sent)
        {
            entry.stage = Stage::Waiting;
        }
        Some(reader)
    }

    /// Makes a released reader the predecessor, which is lent events until the next reader starts. A reader that is not
    /// started can't handle events, and is ended instead.
    pub(in crate::backlog) fn assist(&mut self, reader: Reader, intents: Intents, now: Instant) {
        if !reader.is_started {
            return (reader.sink)(Delivery::Ended);
        }
        self.end_predecessor(now);
        self.keep_changes(now);
        let reader = Reader { credit: reader.window, sent: Checkpoint::default(), ..reader };
        self.predecessor =
            Some(Predecessor { reader, intents, changed: HashSet::new(), heard: now });
        self.send(now);
    }

    /// Lets no further event be sent to the present subscriptions.
    pub(in crate::backlog) fn close_windows(&mut self) {
        let predecessor = self.predecessor.as_mut().map(|predecessor| &mut predecessor.reader);
        for reader in self.reader.iter_mut().chain(predecessor) {
            reader.window = 0;
            reader.credit = 0;
        }
    }

    /// Removes a subscription, whether it is the reader or the predecessor.
    pub(in crate::backlog) fn leave(&mut self, id: ReaderId, now: Instant) {
        if self.reader.as_ref().is_some_and(|reader| reader.id == id) {
            self.end_reader(Delivery::Ended);
        } else if self.predecessor.as_ref().is_some_and(|predecessor| predecessor.reader.id == id) {
            self.end_predecessor(now);
        }
    }

    pub(in crate::backlog) fn end_reader(&mut self, why: Delivery) {
        if let Some(reader) = self.reader.take() {
            (reader.sink)(why);
        }
    }

    /// Ends the subscription of a process that may never handle the events that were written to it.
    pub(in crate::backlog) fn lose_reader(&mut self, why: Delivery) {
        self.written = Checkpoint::default();
        self.end_reader(why);
    }

    /// Ends the predecessor's subscription, and takes back the lent events that it has not acknowledged.
    pub(in crate::backlog) fn end_predecessor(&mut self, now: Instant) {
        let Some(Predecessor { reader, .. }) = self.predecessor.take() else { return };
        (reader.sink)(Delivery::Ended);
        for at in 0..self.entries.len() {
            if self.entries[at].stage == Stage::Lent {
                self.take_back_lent(at);
            }
        }
        self.pop_closed();
        self.send(now);
    }
}
