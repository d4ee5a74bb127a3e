//! The messages on a channel. New variants are added at the end of each enum.

use serde::{Deserialize, Serialize};

use apolo_base::model::{BotShard, Checkpoint, Epoch, GuildId, Sequence, ShardId};
use apolo_shards::backlog::{Acknowledgement, Delivery, ListedGuild, Subscribe};

/// From an entry node to a shard's owner.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum ToOwner {
    /// The first message of a channel, with the shard's key.
    Open(ShardId, Request),
    /// The process has the listed guilds, and gets events from now on.
    Start,
    Acknowledge(Acknowledgement),
    /// The process gets no more events. The owner confirms this, and with it all acknowledgements.
    Release {
        has_crashed: bool,
    },
    /// The same, but the process goes on as the predecessor of the next one.
    Assist,
    /// Asks for the next chunk of members.
    Next,
    /// The process is ending or gone, and has not got these interactions.
    GiveBack(Vec<Checkpoint>),
}

/// What a channel is for.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum Request {
    Subscribe(Subscribe),
    /// Reads guilds from the copy, each as it was before an event.
    Guilds {
        guilds: Vec<(GuildId, Sequence)>,
        with_members: bool,
    },
    /// Sends a gateway command to Discord.
    Command(String),
    /// Answers a request for members from the guild copy.
    Members {
        guild: GuildId,
        frame: String,
    },
    /// Asks an old shard for the new voice servers of the calls that it has kept through a resharding.
    VoiceServers(BotShard),
    /// Continues the subscription of a predecessor with this claim, after [`ToEntry::Moves`].
    Continue(BotShard, Epoch),
    /// Like [`Request::Members`], with the members as they were before an event.
    OldMembers {
        guild: GuildId,
        frame: String,
        before: Sequence,
    },
}

/// From a shard's owner to an entry node. An owner that can't serve a request ends the channel without a word.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum ToEntry {
    Delivery(Delivery),
    /// The answer to a subscription that needs guilds, or their ids.
    Listed(Listing),
    /// The process has missed events, or its guilds were incomplete. It must subscribe for its guilds. After a request
    /// for members: only Discord knows them.
    Outdated,
    /// The data of each requested guild. `None` if the guild copy does not have it.
    /// A subscription gets an empty list if its guilds come only after a survey. Older nodes ignore that.
    Guilds(Vec<Option<String>>),
    /// The data of a GUILD_MEMBERS_CHUNK, or of a VOICE_SERVER_UPDATE.
    Chunk(String),
    /// The request is carried out. Before a listing: the events so far are all the changes that the process has missed.
    /// Older nodes ignore that, and give it the guilds anew.
    Done,
    /// The channel of a predecessor is about to lose its connection, and must be opened anew.
    Moves,
    /// Under `--repeats off`, an old process has got some of the events after the listing.
    Lent,
}

/// The guilds that a shard has for a bot shard.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Listing {
    /// The data of Discord's READY, without the guilds. It is empty until a shard without any guild copy is surveyed.
    pub(crate) ready: String,
    pub(crate) guilds: Vec<ListedGuild>,
    /// The process needs no event up to this one.
    pub(crate) after: Checkpoint,
    /// Whether the guild copy is complete. If not, [`ToEntry::Outdated`] follows when it is.
    pub(crate) is_whole: bool,
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use apolo_base::codec::{decode, encode};
    use apolo_base::model::{LogIndex, SessionNumber};
    use apolo_discord::gateway::EventName;
    use apolo_shards::backlog::{Needs, WaitingEvent};

    fn recorded<T: Serialize + for<'de> Deserialize<'de>>(message: &T) -> String {
        let bytes = encode(1, message);
        assert_eq!(encode(1, &decode::<T>(1, &bytes).unwrap()), bytes);
        bytes.iter().map(|byte| format!("{byte:02x}")).chain(["\n".to_owned()]).collect()
    }

    #[test]
    fn the_messages_of_a_channel_that_moves_have_the_bytes_that_other_versions_read() {
        let claim = Epoch { generation: 1, index: LogIndex(9) };
        let request = Request::Continue(BotShard::new(1, 3).unwrap(), claim);

        assert_eq!(recorded(&ToOwner::Open(ShardId(4), request)), "0100040503010109\n");
        assert_eq!(recorded(&ToEntry::Moves), "0106\n");
    }

    #[test]
    fn the_request_for_old_members_has_the_bytes_that_other_versions_read() {
        let request =
            Request::OldMembers { guild: GuildId(7), frame: "{}".to_owned(), before: Sequence(9) };

        assert_eq!(recorded(&ToOwner::Open(ShardId(4), request)), "0100040607027b7d09\n");
    }

    #[test]
    fn the_message_about_lent_events_has_the_bytes_that_other_versions_read() {
        assert_eq!(recorded(&ToEntry::Lent), "0107\n");
    }

    #[test]
    fn the_messages_about_held_commands_have_the_bytes_that_other_versions_read() {
        let position = Checkpoint { session: SessionNumber(2), sequence: Sequence(9) };
        let event = WaitingEvent {
            position,
            name: EventName::new("READY"),
            guild: None,
            raw: Arc::new("{}".to_owned()),
            is_early: true,
            is_repeated: false,
            waited_ms: 6,
        };

        assert_eq!(recorded(&ToOwner::GiveBack(vec![position])), "0106010209\n");
        let held = ToEntry::Delivery(Delivery::Held(event));
        assert_eq!(recorded(&held), "010007020905524541445900027b7d010006\n");
    }

    #[test]
    fn messages_have_the_bytes_that_other_versions_read() {
        let at = |sequence| Checkpoint { session: SessionNumber(2), sequence: Sequence(sequence) };
        let guild = GuildId(300);
        let text = || "{}".to_owned();
        let subscribe = Subscribe {
            bot_shard: BotShard::new(1, 3).unwrap(),
            claim: Epoch { generation: 1, index: LogIndex(9) },
            needs: Needs::List,
            written: at(8),
            handled: at(7),
            window: 1_000,
        };
        let requests = [
            Request::Subscribe(subscribe),
            Request::Guilds { guilds: vec![(guild, Sequence(4))], with_members: true },
            Request::Command(text()),
            Request::Members { guild, frame: text() },
        ];
        let acknowledgement =
            Acknowledgement { written: at(8), handled: at(7), singles: vec![at(9)], credit: 5 };
        let to_owner =
            requests.map(|request| ToOwner::Open(ShardId(4), request)).into_iter().chain([
                ToOwner::Start,
                ToOwner::Acknowledge(acknowledgement),
                ToOwner::Release { has_crashed: true },
                ToOwner::Assist,
                ToOwner::Next,
            ]);
        let event = WaitingEvent {
            position: at(9),
            name: EventName::new("READY"),
            guild: Some(guild),
            raw: Arc::new(text()),
            is_early: true,
            is_repeated: false,
            waited_ms: 6,
        };
        let deliveries = [
            Delivery::Event(event),
            Delivery::Hurry,
            Delivery::Relieved,
            Delivery::Overrun,
            Delivery::Ended,
            Delivery::BeginsAfter(Checkpoint::default()),
        ];
        let guilds = vec![ListedGuild { guild, before: Some(Sequence(4)) }];
        let to_entry = deliveries.map(ToEntry::Delivery).into_iter().chain([
            ToEntry::Listed(Listing { ready: text(), guilds, after: at(7), is_whole: true }),
            ToEntry::Outdated,
            ToEntry::Guilds(vec![Some(text()), None]),
            ToEntry::Chunk(text()),
            ToEntry::Done,
        ]);

        let lines = to_owner
            .map(|message| recorded(&message))
            .chain(to_entry.map(|message| recorded(&message)));

        assert_eq!(
            lines.collect::<String>(),
            include_str!("../../../tests/data/relay/messages-v1.txt")
        );
    }
}
