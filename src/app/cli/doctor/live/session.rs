//! A session of the trial. It sends heartbeats while it is read, and notes each event without its content.

use std::{collections::BTreeSet, time::Duration};

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout, timeout_at};

use crate::base::model::{GuildId, ShardId, ShardTotal, Token};
use crate::discord::gateway::{Hosts, Intents, checkup::BareSocket};
use crate::shards::agent::fingerprint;
use crate::shards::bot::guild_of;

/// Events that a user can easily cause. None of these intents is privileged.
const INTENTS: Intents = Intents::GUILDS
    .union(Intents::GUILD_MESSAGES)
    .union(Intents::GUILD_MESSAGE_REACTIONS)
    .union(Intents::GUILD_MESSAGE_TYPING);

/// The time limit of each answer. It is below Discord's heartbeat interval, because the other session may be waiting.
const ANSWER_WITHIN: Duration = Duration::from_secs(20);

/// Some tens of megabytes, and far more than a test bot gets.
const EVENTS_MAX: usize = 250_000;

const DISPATCH: u8 = 0;
const HEARTBEAT: u8 = 1;
const IDENTIFY: u8 = 2;
const RESUME: u8 = 6;
const RECONNECT: u8 = 7;
const INVALID_SESSION: u8 = 9;
const HELLO: u8 = 10;
const HEARTBEAT_ACK: u8 = 11;

/// Who logs in, and where.
pub(super) struct TestBot<'a> {
    pub(super) token: &'a Token,
    pub(super) hosts: Hosts,
    pub(super) url: &'a str,
}

/// An event that every session with its guild should get.
#[derive(Clone, Debug)]
pub(super) struct NotedEvent {
    pub(super) sequence: u64,
    pub(super) name: String,
    pub(super) guild: Option<GuildId>,
    /// The one by which a resharding recognises it.
    pub(super) fingerprint: u64,
    pub(super) at: Instant,
}

/// Why a connection did not go on.
#[derive(Debug, thiserror::Error)]
pub(super) enum Interruption {
    #[error("invalid session (op 9, resumable: {resumable})")]
    Invalid { resumable: bool },
    /// A close code that ends the session.
    #[error("{0}")]
    Ended(String),
    /// It says nothing about the session.
    #[error("{0}")]
    Other(String),
}

impl From<String> for Interruption {
    fn from(cause: String) -> Self {
        Self::Other(cause)
    }
}

impl From<Interruption> for String {
    fn from(interruption: Interruption) -> Self {
        interruption.to_string()
    }
}

/// A session, with one of its connections.
pub(super) struct TrialSession<'a> {
    bot: &'a TestBot<'a>,
    socket: BareSocket,
    id: String,
    resume_url: String,
    /// The interval, and when the next one is due. Known from HELLO on.
    heartbeat: Option<(Duration, Instant)>,
    unacknowledged: u32,
    pub(super) sequence: Option<u64>,
    pub(super) guilds: BTreeSet<GuildId>,
    /// Those of this connection.
    pub(super) events: Vec<NotedEvent>,
}

#[derive(Deserialize)]
struct TrialPayload {
    op: u8,
    s: Option<u64>,
    t: Option<String>,
    #[serde(default)]
    d: Value,
}

impl<'a> TrialSession<'a> {
    pub(super) async fn identify(
        bot: &'a TestBot<'a>,
        shard: ShardId,
        total: ShardTotal,
    ) -> Result<Self, Interruption> {
        let mut session = Self::connect(bot, bot.url).await?;
        let identify = json!({
            "token": bot.token.expose(),
            "intents": INTENTS.bits(),
            "shard": [shard.0, total.get()],
            "properties": { "os": std::env::consts::OS, "browser": "apolo", "device": "apolo" },
        });
        session.socket.send(IDENTIFY, identify).await?;
        let ready = session.wait_for("READY", |it| it.t.as_deref() == Some("READY")).await?;
        session.id = ready["session_id"].as_str().unwrap_or_default().to_owned();
        session.resume_url = ready["resume_gateway_url"].as_str().unwrap_or(bot.url).to_owned();
        let guilds = ready["guilds"].as_array().into_iter().flatten();
        session.guilds =
            guilds.filter_map(|it| it["id"].as_str()?.parse().ok().map(GuildId)).collect();
        Ok(session)
    }

    /// Resumes on a new connection, and reads the replay. This connection is left as it is.
    pub(super) async fn resume(&self, after: u64) -> Result<Self, Interruption> {
        let mut next = Self::connect(self.bot, &self.resume_url).await?;
        (next.id, next.resume_url) = (self.id.clone(), self.resume_url.clone());
        next.sequence = Some(after);
        let resume =
            json!({ "token": self.bot.token.expose(), "session_id": self.id, "seq": after });
        next.socket.send(RESUME, resume).await?;
        next.wait_for("RESUMED", |it| it.t.as_deref() == Some("RESUMED")).await?;
        Ok(next)
    }

    pub(super) async fn listen_until(&mut self, end: Instant) -> Result<(), Interruption> {
        while let Ok(payload) = timeout_at(end, self.next()).await {
            payload?;
        }
        Ok(())
    }

    /// Sends a heartbeat with the last sequence, and waits until Discord has acknowledged it.
    pub(super) async fn confirm_events(&mut self) -> Result<(), Interruption> {
        self.beat().await?;
        for _ in 0..self.unacknowledged {
            self.wait_for("answer to a heartbeat", |it| it.op == HEARTBEAT_ACK).await?;
        }
        Ok(())
    }

    /// Closes the connection, and keeps the session.
    pub(super) async fn leave(&mut self) {
        self.socket.close(4000).await;
    }

    /// Ends the session, so that the bot goes offline.
    pub(super) async fn end(&mut self) {
        self.socket.close(1000).await;
    }

    async fn connect(bot: &'a TestBot<'a>, url: &str) -> Result<Self, Interruption> {
        let mut session = Self {
            bot,
            socket: Box::pin(BareSocket::open(&bot.hosts, url)).await?,
            id: String::new(),
            resume_url: String::new(),
            heartbeat: None,
            unacknowledged: 0,
            sequence: None,
            guilds: BTreeSet::new(),
            events: Vec::new(),
        };
        let hello = session.wait_for("HELLO", |it| it.op == HELLO).await?;
        let every = std::num::NonZeroU32::deserialize(&hello["heartbeat_interval"]);
        let every = every.map_err(|_| "HELLO has no heartbeat interval".to_owned())?;
        let every = Duration::from_millis(every.get().into());
        session.heartbeat = Some((every, Instant::now() + every / 2));
        Ok(session)
    }

    async fn wait_for(
        &mut self,
        what: &str,
        is_it: fn(&TrialPayload) -> bool,
    ) -> Result<Value, Interruption> {
        let comes = async {
            loop {
                let payload = self.next().await?;
                if is_it(&payload) {
                    return Ok(payload.d);
                }
            }
        };
        timeout(ANSWER_WITHIN, comes).await.map_err(|_| format!("no {what}"))?
    }

    async fn next(&mut self) -> Result<TrialPayload, Interruption> {
        let read = loop {
            let Some((_, due)) = self.heartbeat else { break self.socket.read().await };
            match timeout_at(due, self.socket.read()).await {
                Ok(read) => break read,
                Err(_) => self.beat().await?,
            }
        };
        let json = read.map_err(|(code, reason)| match code {
            Some(4003 | 4007 | 4009) => Interruption::Ended(reason),
            _ => Interruption::Other(reason),
        })?;
        let payload: TrialPayload =
            serde_json::from_str(&json).map_err(|_| "a payload can't be read".to_owned())?;
        match payload.op {
            DISPATCH => self.note(&payload, &json)?,
            HEARTBEAT => self.beat().await?,
            HEARTBEAT_ACK => self.unacknowledged = self.unacknowledged.saturating_sub(1),
            RECONNECT => return Err("Discord asked to reconnect (op 7)".to_owned().into()),
            INVALID_SESSION => return Err(Interruption::Invalid { resumable: payload.d == true }),
            _ => {}
        }
        Ok(payload)
    }

    fn note(&mut self, payload: &TrialPayload, json: &str) -> Result<(), String> {
        if self.events.len() == EVENTS_MAX {
            return Err("the bot gets too many events; shorten --watch".to_owned());
        }
        self.sequence = self.sequence.max(payload.s);
        if let (Some(sequence), Some(name)) = (payload.s, payload.t.clone())
            && let Some(fingerprint) = fingerprint(&name, json, [INTENTS; 2])
        {
            let (guild, at) = (guild_of(&name, json), Instant::now());
            self.events.push(NotedEvent { sequence, name, guild, fingerprint, at });
        }
        Ok(())
    }

    async fn beat(&mut self) -> Result<(), String> {
        self.heartbeat = self.heartbeat.map(|(every, _)| (every, Instant::now() + every));
        self.unacknowledged += 1;
        self.socket.send(HEARTBEAT, json!(self.sequence)).await
    }
}
