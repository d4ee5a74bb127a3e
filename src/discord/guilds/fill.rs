//! Adds guilds from elsewhere, because Discord does not send them in the shard's own session. They come from another
//! session of the shard (a survey) or from another node.
//!
//! A survey's session has sequences of its own. So each of its guilds is put below the changes of the last seconds
//! (`window`), which are then applied on top. Most changes identify their element by an id, so that applying them twice
//! does no harm. Only the member count has to be corrected.

use std::{collections::BTreeSet, io};

use tokio::time::Instant;

use super::{
    change::{
        apply::keeps_all_members,
        fold::{of_session, recounted, trim, without_guilds},
        json::{JsonNode, checked_data, elements, field, fields},
        table::Change,
    },
    file::{
        change::decode_change,
        index::IndexEntry,
        pack::pack,
        record::{READY, RecordHead, RecordKind},
    },
    lend::{GuildRecords, first_record},
    queue::Fill,
    shard::{ShardCopy, id},
};
use apolo_base::model::{GuildId, Sequence};

impl ShardCopy {
    /// Whether guilds may be missing that Discord will not send again.
    pub(super) const fn is_lacking(&self) -> bool {
        self.window.is_some()
    }

    pub(super) fn fill(&mut self, fill: Fill) -> io::Result<()> {
        match fill {
            Fill::Ready(payload) => self.begin_survey(&payload),
            Fill::Guild(payload) => self.take_surveyed(&payload),
            Fill::Copy { own, position, guilds } => {
                self.begin_copy(own, position, &guilds.into_iter().collect());
                Ok(())
            }
            Fill::Records(guild, records) => self.take_records(guild, &records),
            Fill::Finish(_) | Fill::Stop => {
                self.filled_up_to = None;
                Ok(())
            }
        }
    }

    fn begin_survey(&mut self, payload: &str) -> io::Result<()> {
        let Some((window, data)) = self.window.as_ref().zip(checked_data(payload)) else {
            return Ok(());
        };
        let up_to = window.settled(Instant::now());
        self.filled_up_to = Some(up_to);
        self.session.own = field(data, "user").and_then(|user| id(user, "id")).map(|own| own.0);
        let named = field(data, "guilds").and_then(elements).unwrap_or_default();
        let named: BTreeSet<_> = named.into_iter().filter_map(|guild| id(guild, "id")).collect();
        self.forget_others(&named, up_to);
        let ready = of_session(&without_guilds(data), &self.session.id);
        self.put_below(READY, up_to, &ready)
    }

    /// Removes all other guilds, because the bot has left them. Guilds that it has joined since are kept.
    fn forget_others(&mut self, named: &BTreeSet<GuildId>, up_to: Sequence) {
        let others: Vec<_> = self.index.ids().filter(|guild| !named.contains(guild)).collect();
        for guild in others {
            if self.index.newest(guild).is_some_and(|newest| newest <= up_to) {
                self.index.forget(guild);
            }
        }
    }

    fn take_surveyed(&mut self, payload: &str) -> io::Result<()> {
        let Some((up_to, data)) = self.filled_up_to.zip(checked_data(payload)) else {
            return Ok(());
        };
        let Some(guild) = id(data, "id") else { return Ok(()) };
        let [unavailable] = fields(data, ["unavailable"]);
        if unavailable == Some("true") && self.index.holds(guild) {
            // During an outage, Discord sends only the guild's id. So the copy keeps what it has.
            return Ok(());
        }
        let text = trim(data, self.session.own);
        match self.joined_since(guild, up_to, &text)? {
            0 => self.put_below(guild, up_to, &text),
            joined => self.put_below(guild, up_to, &recounted(&text, -joined)),
        }
    }

    /// How many members have joined a guild, minus those who have left, in the changes that are applied on top. Joins
    /// of members that the `surveyed` guild lists are left out, because they are not counted again.
    fn joined_since(&mut self, guild: GuildId, up_to: Sequence, surveyed: &str) -> io::Result<i64> {
        let mut surveyed = JsonNode::Raw(surveyed);
        if self.index.after(guild, up_to).is_empty() || keeps_all_members(&mut surveyed) {
            return Ok(0);
        }
        let listed = surveyed.list("members").map(std::mem::take).unwrap_or_default();
        let is_listed = |data: &str| {
            let user = field(data, "user").and_then(|user| field(user, "id"));
            user.is_some_and(|user| {
                listed.iter().any(|member| member.has_at(&["user", "id"], user))
            })
        };
        self.file.flush()?;
        let mut joined = 0;
        let after = self.index.after(guild, up_to).to_vec();
        for entry in after {
            if entry.place.kind == RecordKind::Change {
                let body = self.file.read(entry.place).inspect_err(|error| self.lose(guild, error));
                joined += match body.ok().and_then(decode_change) {
                    Some((Change::MemberAdd, data)) if !is_listed(&data) => 1,
                    Some((Change::MemberRemove, _)) => -1,
                    _ => 0,
                };
            }
        }
        Ok(joined)
    }

    fn put_below(&mut self, guild: GuildId, up_to: Sequence, text: &str) -> io::Result<()> {
        let head = RecordHead { kind: RecordKind::Folded, is_last: false, sequence: up_to, guild };
        let place = self.file.add(head, &[&pack(text)?])?;
        self.index.put_below(guild, up_to, vec![IndexEntry { sequence: up_to, place }]);
        Ok(())
    }

    /// Starts to take a copy from another node. It belongs to the same session, and is usable if it contains all
    /// changes that this copy lacks.
    fn begin_copy(&mut self, own: Option<u64>, position: Sequence, guilds: &BTreeSet<GuildId>) {
        let reaches = self.window.as_ref().is_some_and(|window| position >= window.since());
        self.filled_up_to = reaches.then_some(position);
        if reaches {
            self.session.own = own;
            self.forget_others(guilds, position);
        }
    }

    fn take_records(&mut self, guild: GuildId, records: &GuildRecords) -> io::Result<()> {
        if self.filled_up_to.is_none() {
            return Ok(());
        }
        let mut entries = Vec::new();
        let mut rest = &*records.bytes;
        while let Some((head, body, more)) = first_record(rest) {
            let sequence = head.sequence;
            let place = self.file.add(RecordHead { is_last: false, guild, ..head }, &[body])?;
            entries.push(IndexEntry { sequence, place });
            rest = more;
        }
        if !rest.is_empty() {
            // The records were damaged in transit, so this copy does not become complete.
            self.filled_up_to = None;
        }
        self.index.put_below(guild, records.up_to, entries);
        Ok(())
    }

    /// Called after the last guild. The file counts as complete from the moment in which its rewritten version replaces
    /// the old one.
    pub(super) fn finish(&mut self) -> io::Result<bool> {
        if self.filled_up_to.take().is_none() {
            return Ok(false);
        }
        self.session.complete = true;
        self.index.forget_waiting(Sequence(u64::MAX));
        self.rewrite()?;
        // The rewrite may have found a guild that can't be read.
        if self.session.complete {
            self.window = None;
        }
        Ok(self.session.complete)
    }
}
