//! Gives a bot the members that the node knows: as the answer to a request, or together with their guild.

use metrics::counter;
use tokio::{sync::mpsc, task::spawn_blocking};

use super::{MemberRequest, block::user_of};
use crate::guilds::{
    GuildReader,
    change::json::{elements, field},
    queue::GuildCopyWork,
};
use apolo_base::model::{GuildId, Sequence};

/// Guilds with more blocks of members are sent without their members. This is the size of 5,000 members, or two
/// megabytes.
const TOLD_BLOCKS_MAX: usize = 10;

/// What a copy knows about a user in a guild.
#[derive(Debug)]
pub enum KeptMember {
    Json(String),
    /// The list of all members lacks the user.
    Absent,
}

impl GuildReader {
    /// Like [`GuildReader::guild`]. `with_members` adds the members, if the node knows them and there are not too many.
    pub async fn guild_for_bot(
        &self,
        id: GuildId,
        before: Sequence,
        with_members: bool,
    ) -> Option<String> {
        let guild = self.guild(id, before).await?;
        let list = if with_members { self.members(id, before).await } else { None };
        let Some(list) = list.filter(|list| list.blocks() <= TOLD_BLOCKS_MAX) else {
            return Some(guild);
        };
        let alone = guild.clone();
        let whole = spawn_blocking(move || list.put_into(&guild).ok()).await;
        match whole.ok().flatten() {
            Some(guild) if self.has_presences() => {
                self.ask(|answer| GuildCopyWork::Presences { id, guild, answer }).await
            }
            Some(guild) => Some(guild),
            None => {
                self.forget_members(id);
                Some(alone)
            }
        }
    }

    /// A member of the guild that was just read as `guild`, if the copy knows. Discord reports changes of other members
    /// than the bot only with their intent, so without it their roles may be outdated.
    pub async fn member(
        &self,
        (id, guild): (GuildId, &str),
        user: u64,
        has_members_intent: bool,
    ) -> Option<KeptMember> {
        if !has_members_intent && user_of(&self.ready().await?) != Some(user) {
            return None;
        }
        let listed = field(guild, "members").and_then(elements).unwrap_or_default();
        if let Some(member) = listed.into_iter().find(|member| user_of(member) == Some(user)) {
            return Some(KeptMember::Json(member.to_owned()));
        }
        let list = self.members(id, Sequence(u64::MAX)).await?;
        let mut block = spawn_blocking(move || list.read(list.block_of(user))).await.ok()?.ok()?;
        Some(block.remove(&user).map_or(KeptMember::Absent, KeptMember::Json))
    }

    /// Sends the data of each GUILD_MEMBERS_CHUNK that answers a request, after `wrap`. Returns `false` if the node does
    /// not know the members. The caller must then send the request to Discord.
    pub async fn answer_members<T: Send + 'static>(
        &self,
        request: &MemberRequest,
        chunks: &mpsc::Sender<T>,
        wrap: fn(String) -> T,
    ) -> bool {
        let is_known = self.send_chunks(request, chunks, wrap).await;
        let by = if is_known { "node" } else { "discord" };
        counter!("apolo_discord_endpoint_member_requests_total", "answered_by" => by).increment(1);
        is_known
    }

    async fn send_chunks<T: Send + 'static>(
        &self,
        request: &MemberRequest,
        chunks: &mpsc::Sender<T>,
        wrap: fn(String) -> T,
    ) -> bool {
        loop {
            let nonce = if request.is_for_all() { request.nonce.as_deref() } else { None };
            let list = self.requested_members(request.guild, request.before, nonce).await;
            let Some(list) = list else { return false };
            let asked = request.clone();
            let chunks = chunks.clone();
            let answered = spawn_blocking(move || {
                asked.answer(&list, |chunk| chunks.blocking_send(wrap(chunk)).is_ok())
            });
            match answered.await {
                // The file is damaged, so Discord has to answer. Even after some chunks, because the bot waits for the last.
                Ok(Err(_)) => self.forget_members(request.guild),
                Ok(Ok(())) | Err(_) => return true,
            }
        }
    }
}
