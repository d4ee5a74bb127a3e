//! A session of the trial. It sends heartbeats while it is read, and notes each event without its content.

use std::{collections::BTreeSet, time::Duration};

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::replay::{NumberedEvent, NumberedEvents, Replay};
use apolo_base::model::{GuildId, ShardId, ShardTotal, Token};
use apolo_discord::gateway::{Hosts, Intents, checkup::BareSocket};
use apolo_shards::agent::fingerprint;
use apolo_shards::bot::guild_of;

/// Events that a user can easily cause. None of these intents is privileged.
const INTENTS: Intents = Intents::GUILDS
    .union(Intents::GUILD_MESSAGES)
    .union(Intents::GUILD_MESSAGE_REACTIONS)
    .union(Intents::GUILD_MESSAGE_TYPING);

/// The time limit of each answer. It is below Discord's heartbeat interval, because the other session may be waiting.
const ANSWER_WITHIN: Duration = Duration::from_secs(20);

/// Some tens of megabytes, and far more than a test bot gets.
const EVENTS_MAX: usize = 250_000;

/// How often a RESUME is tried while Discord calls the session resumable. A shard tries as often.
const ATTEMPTS: u32 = 3;

/// The shortest wait that Discord asks for after op 9.
const ATTEMPTS_APART: Duration = Duration::from_secs(1);

/// How long a replay may go on after a RESUMED, which may be an earlier one.
const REPLAY_ENDS_WITHIN: Duration = Duration::from_millis(300);

/// A connection sends so many requests at the first interval, and the others at the second. With its heartbeats, that stays
/// below Discord's 120 payloads a minute.
const QUICK_REQUESTS: u32 = 20;
const REQUEST_EVERY: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(650));

/// How many events a user is expected to cause within `--watch`.
const USER_EVENTS: usize = 25;

const DISPATCH: u8 = 0;
const HEARTBEAT: u8 = 1;
const IDENTIFY: u8 = 2;
const RESUME: u8 = 6;
const RECONNECT: u8 = 7;
const REQUEST_MEMBERS: u8 = 8;
const INVALID_SESSION: u8 = 9;
const HELLO: u8 = 10;
const HEARTBEAT_ACK: u8 = 11;

/// Who logs in, and where.
pub(super) struct TestBot<'a> {
    pub(super) token: &'a Token,
    pub(super) hosts: Hosts,
    pub(super) url: &'a str,
}

/// Where a trial gets numbered events from.
#[derive(Clone, Copy, Debug)]
pub(super) enum EventSource {
    /// It requests the bot's own member, which needs no privileged intent.
    Requests,
    /// The user causes them, and has this time for [`USER_EVENTS`].
    User(Duration),
}

impl EventSource {
    /// For a trial that says something even without an event.
    pub(super) const fn without_waiting(self) -> Self {
        match self {
            Self::Requests => self,
            Self::User(_) => Self::User(Duration::ZERO),
        }
    }
}

/// An event that every session with its guild should get.
#[derive(Clone, Debug)]
pub(super) struct NotedEvent {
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
    sequence: Option<u64>,
    /// Set while heartbeats name an older event: that one, and how far it may be behind.
    frozen: Option<(u64, u64)>,
    /// The last event before the first op 1.
    pub(super) asked_at: Option<u64>,
    requests: u32,
    user: String,
    pub(super) source: EventSource,
    /// Whether Discord has ended it, or it is in an unknown state.
    pub(super) is_lost: bool,
    pub(super) guilds: BTreeSet<GuildId>,
    /// Those of this connection.
    pub(super) events: Vec<NotedEvent>,
    pub(super) numbered: NumberedEvents,
    /// How many of these came before RESUMED, also those that happened while the session had no connection.
    pub(super) replayed: u64,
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
        let mut session = Self::connect(bot, bot.url, None).await?;
        let identify = json!({
            "token": bot.token.expose(),
            "intents": INTENTS.bits(),
            "shard": [shard.0, total.get()],
            "properties": { "os": std::env::consts::OS, "browser": "apolo", "device": "apolo" },
        });
        session.socket.send(IDENTIFY, identify).await?;
        let ready =
            session.wait_for("READY", |payload| payload.t.as_deref() == Some("READY")).await?;
        session.id = ready["session_id"].as_str().unwrap_or_default().to_owned();
        session.resume_url = ready["resume_gateway_url"].as_str().unwrap_or(bot.url).to_owned();
        session.user = ready["user"]["id"].as_str().unwrap_or_default().to_owned();
        let guilds = ready["guilds"].as_array().into_iter().flatten();
        session.guilds =
            guilds.filter_map(|guild| guild["id"].as_str()?.parse().ok().map(GuildId)).collect();
        // Discord may treat the guilds after READY differently, so no trial should ask for them again.
        session.listen_until(Instant::now() + REPLAY_ENDS_WITHIN).await?;
        Ok(session)
    }

    pub(super) fn last(&self) -> u64 {
        self.sequence.unwrap_or_default()
    }

    /// The event that the last heartbeat has named, or that the next one will.
    pub(super) fn named(&self) -> u64 {
        self.frozen.map_or_else(|| self.last(), |(named, _)| named)
    }

    pub(super) fn heartbeat_interval(&self) -> Duration {
        self.heartbeat.map(|(every, _)| every).unwrap_or_default()
    }

    /// Lets heartbeats name the present last event, as long as it is at most so far behind. Returns that event.
    pub(super) fn freeze_named(&mut self, behind_max: u64) -> u64 {
        self.frozen = Some((self.last(), behind_max));
        self.last()
    }

    /// Waits for so many more events that Discord replays. Returns how many have come in time.
    pub(super) async fn make_events(
        &mut self,
        count: usize,
        source: EventSource,
    ) -> Result<usize, Interruption> {
        let after = self.last();
        let mut requests_left = count;
        let mut end = Instant::now()
            + match source {
                EventSource::Requests => ANSWER_WITHIN,
                EventSource::User(watch) => watch * count.div_ceil(USER_EVENTS) as u32,
            };
        loop {
            let came = self.replayable_after(after, source).len();
            if came >= count || Instant::now() >= end {
                return Ok(came);
            }
            let mut pause = REQUEST_EVERY.0;
            if matches!(source, EventSource::Requests) && requests_left > 0 {
                let guild = self.guilds.first().map(ToString::to_string);
                let request = json!({ "guild_id": guild, "user_ids": [self.user] });
                self.socket.send(REQUEST_MEMBERS, request).await?;
                self.requests += 1;
                requests_left -= 1;
                pause = if self.requests < QUICK_REQUESTS { pause } else { REQUEST_EVERY.1 };
                end = Instant::now() + ANSWER_WITHIN;
            }
            self.listen_until(Instant::now() + pause).await?;
        }
    }

    /// Closes this connection, resumes after an event, and compares the replay with the events that have come before.
    pub(super) async fn replay(
        &mut self,
        after: u64,
        proxy: Option<&str>,
    ) -> Result<Replay, String> {
        let wanted = self.replayable_after(after, self.source);
        self.leave().await;
        match self.resume(after, proxy).await {
            Ok(next) => {
                *self = next;
                Ok(Replay::of(&wanted, &self.numbered))
            }
            Err(Interruption::Other(cause)) => Err(cause),
            Err(refusal) => {
                self.is_lost = true;
                Ok(Replay::Refused(refusal.to_string()))
            }
        }
    }

    /// Resumes on a new connection, and reads the replay. This connection is left as it is.
    pub(super) async fn resume(
        &self,
        after: u64,
        proxy: Option<&str>,
    ) -> Result<Self, Interruption> {
        for _ in 1..ATTEMPTS {
            match Box::pin(self.resume_once(after, proxy)).await {
                Err(Interruption::Invalid { resumable: true }) => sleep(ATTEMPTS_APART).await,
                answer => return answer,
            }
        }
        Box::pin(self.resume_once(after, proxy)).await
    }

    fn replayable_after(&self, after: u64, source: EventSource) -> NumberedEvents {
        let later = self.numbered.range(after + 1..).map(|(sequence, event)| (*sequence, *event));
        later
            .filter(|(_, event)| !event.is_answer || matches!(source, EventSource::Requests))
            .collect()
    }

    async fn resume_once(&self, after: u64, proxy: Option<&str>) -> Result<Self, Interruption> {
        let mut next = Self::connect(self.bot, &self.resume_url, proxy).await?;
        next.id = self.id.clone();
        next.resume_url = self.resume_url.clone();
        next.user = self.user.clone();
        next.guilds = self.guilds.clone();
        next.source = self.source;
        next.sequence = Some(after);
        let resume =
            json!({ "token": self.bot.token.expose(), "session_id": self.id, "seq": after });
        next.socket.send(RESUME, resume).await?;
        next.wait_for("RESUMED", |payload| payload.t.as_deref() == Some("RESUMED")).await?;
        next.listen_until(Instant::now() + REPLAY_ENDS_WITHIN).await?;
        Ok(next)
    }

    pub(super) async fn listen_until(&mut self, end: Instant) -> Result<(), Interruption> {
        while let Ok(payload) = timeout_at(end, self.next()).await {
            payload?;
        }
        Ok(())
    }

    /// Sends a heartbeat, and waits until Discord has acknowledged it.
    pub(super) async fn confirm_events(&mut self) -> Result<(), Interruption> {
        self.beat().await?;
        for _ in 0..self.unacknowledged {
            self.wait_for("answer to a heartbeat", |payload| payload.op == HEARTBEAT_ACK).await?;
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

    async fn connect(
        bot: &'a TestBot<'a>,
        url: &str,
        proxy: Option<&str>,
    ) -> Result<Self, Interruption> {
        let mut session = Self {
            bot,
            socket: Box::pin(BareSocket::open(&bot.hosts, url, proxy)).await?,
            id: String::new(),
            resume_url: String::new(),
            heartbeat: None,
            unacknowledged: 0,
            sequence: None,
            frozen: None,
            asked_at: None,
            requests: 0,
            user: String::new(),
            source: EventSource::Requests,
            is_lost: false,
            guilds: BTreeSet::new(),
            events: Vec::new(),
            numbered: NumberedEvents::new(),
            replayed: 0,
        };
        let hello = session.wait_for("HELLO", |payload| payload.op == HELLO).await?;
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
            HEARTBEAT => {
                self.asked_at = self.asked_at.or(self.sequence);
                self.beat().await?;
            }
            HEARTBEAT_ACK => self.unacknowledged = self.unacknowledged.saturating_sub(1),
            RECONNECT => return Err("Discord asked to reconnect (op 7)".to_owned().into()),
            INVALID_SESSION => return Err(Interruption::Invalid { resumable: payload.d == true }),
            _ => {}
        }
        Ok(payload)
    }

    fn note(&mut self, payload: &TrialPayload, json: &str) -> Result<(), String> {
        if self.numbered.len() == EVENTS_MAX {
            return Err("the bot gets too many events; shorten --watch".to_owned());
        }
        self.sequence = self.sequence.max(payload.s);
        let Some((sequence, name)) = payload.s.zip(payload.t.clone()) else { return Ok(()) };
        if name == "RESUMED" {
            self.replayed = self.numbered.len() as u64;
        } else if name != "READY" {
            let hash = crc32fast::hash(payload.d.to_string().as_bytes());
            let is_answer = name == "GUILD_MEMBERS_CHUNK";
            self.numbered.insert(sequence, NumberedEvent { hash, is_answer });
        }
        if let Some(fingerprint) = fingerprint(&name, json, [INTENTS; 2]) {
            let guild = guild_of(&name, json);
            let at = Instant::now();
            self.events.push(NotedEvent { name, guild, fingerprint, at });
        }
        Ok(())
    }

    async fn beat(&mut self) -> Result<(), String> {
        self.heartbeat = self.heartbeat.map(|(every, _)| (every, Instant::now() + every));
        self.unacknowledged += 1;
        let last = self.last();
        if let Some((named, behind_max)) = &mut self.frozen {
            *named = last.saturating_sub(*behind_max).max(*named);
        }
        self.socket.send(HEARTBEAT, json!(self.sequence.map(|_| self.named()))).await
    }
}
