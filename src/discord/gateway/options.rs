//! The options of a shard's connector.

use std::{fmt, time::Duration};

use twilight_gateway::{Config, ConfigBuilder, Intents};
use twilight_model::gateway::payload::outgoing::{
    identify::IdentifyProperties, update_presence::UpdatePresencePayload,
};

use super::{
    feed::FeedLimits, hosts::Hosts, identify_gate::IdentifyGate, interactions::Interactions,
    payload::PayloadLimits, reconnect::Backoff, turns::ReconnectTurns,
};
use apolo_base::model::{
    IdentifyFields, Sequence, Session, SessionNumber, ShardId, ShardTotal, Token,
};

/// The options of a shard's connector.
#[derive(Clone, Debug)]
pub struct GatewayOptions {
    /// The shard.
    pub shard: ShardId,
    /// How many shards the bot has. A session belongs to this number: Discord refuses a RESUME under another one.
    pub total: ShardTotal,
    /// What the bot's IDENTIFY says. It is the same for all shards.
    pub profile: IdentifyProfile,
    /// The gateway URL that `/gateway/bot` returned.
    pub url: String,
    /// Which URLs are trusted with the token.
    pub hosts: Hosts,
    /// The session to resume, and from where. Without it, the shard identifies.
    pub resume: Option<ResumePoint>,
    /// The number of the shard's last session, even if that can't be resumed. The next session gets this number plus
    /// one.
    pub previous: SessionNumber,
    /// Whether heartbeats name the last event, as those of libraries do, and not the checkpoint.
    pub names_last_event: bool,
    /// Deadlines within a connection.
    pub timers: Timers,
    /// Waits between connections.
    pub backoff: Backoff,
    /// Shortens these waits during an outage, together with the node's other shards.
    pub turns: Option<ReconnectTurns>,
    /// How many events may wait for the deliverer.
    pub feed: FeedLimits,
    /// The largest payload that is accepted.
    pub payload: PayloadLimits,
    /// Where the arrival of interactions is noted.
    pub interactions: Interactions,
}

/// A session, and how far it has been delivered.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ResumePoint {
    /// The session.
    pub session: Session,
    /// The highest sequence that needs no second delivery.
    pub after: Sequence,
}

impl GatewayOptions {
    /// Options for a new session on Discord's own hosts, with defaults for everything else.
    #[must_use]
    pub fn new(shard: ShardId, total: ShardTotal, profile: IdentifyProfile, url: String) -> Self {
        Self {
            shard,
            total,
            profile,
            url,
            hosts: Hosts::discord(),
            resume: None,
            previous: SessionNumber::default(),
            names_last_event: false,
            timers: Timers::default(),
            backoff: Backoff::default(),
            turns: None,
            feed: FeedLimits::default(),
            payload: PayloadLimits::default(),
            interactions: Interactions::default(),
        }
    }
}

/// How long a connection may wait for something before it is closed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Timers {
    /// For HELLO, from the start of the attempt. TCP, TLS and the WebSocket handshake may take 10 s of it (twilight's
    /// limit).
    pub hello: Duration,
    /// For READY, from IDENTIFY. This is long because in an outage "the Gateway will eventually respond" (Gateway
    /// docs), and each new attempt costs one of the day's identifies.
    pub ready: Duration,
    /// For RESUMED, or the next event of the replay. A replay may take any time in total, as long as events keep
    /// coming.
    pub resumed: Duration,
    /// For anything at all, in heartbeat intervals. twilight closes a connection itself if nothing follows a heartbeat,
    /// but not while the socket accepts no bytes to write.
    pub silent_beats: u32,
    /// For the answer to a close frame.
    pub close: Duration,
}

impl Default for Timers {
    fn default() -> Self {
        Self {
            hello: Duration::from_secs(20),
            ready: Duration::from_secs(300),
            resumed: Duration::from_secs(30),
            silent_beats: 2,
            close: Duration::from_millis(100),
        }
    }
}

/// What a bot's IDENTIFY says, and its TLS configuration. Built once and shared by all shards, because the TLS
/// configuration holds the root certificates.
///
/// Its `Debug` shows no token.
#[derive(Clone)]
pub struct IdentifyProfile {
    config: Config<IdentifyGate>,
}

impl IdentifyProfile {
    /// A profile with these intents. With `GUILD_PRESENCES`, it has the highest `large_threshold`. The rest are
    /// Discord's defaults.
    ///
    /// # Panics
    ///
    /// If no process-wide rustls provider is installed. `main` must install one first.
    #[must_use]
    pub fn new(token: &Token, intents: Intents) -> Self {
        let properties = IdentifyProperties::new("apolo", "apolo", std::env::consts::OS);
        let config = ConfigBuilder::new(token.expose().to_owned(), intents)
            .queue(IdentifyGate::default())
            .identify_properties(properties)
            .large_threshold(large_threshold_for(intents))
            .build();
        Self { config }
    }

    /// Sets the presence that the bot starts with.
    #[must_use]
    pub fn presence(self, presence: UpdatePresencePayload) -> Self {
        Self { config: ConfigBuilder::from(self.config).presence(presence).build() }
    }

    /// Replaces the intents.
    ///
    /// # Panics
    ///
    /// As [`IdentifyProfile::new`].
    #[must_use]
    pub fn with_intents(self, intents: Intents) -> Self {
        let before = &self.config;
        if before.intents() == intents {
            return self;
        }
        let is_default = before.large_threshold() == large_threshold_for(before.intents());
        let threshold =
            if is_default { large_threshold_for(intents) } else { before.large_threshold() };
        let mut config = ConfigBuilder::new(before.token().to_owned(), intents)
            .queue(IdentifyGate::default())
            .large_threshold(threshold);
        if let Some(properties) = before.identify_properties() {
            config = config.identify_properties(properties.clone());
        }
        if let Some(presence) = before.presence() {
            config = config.presence(presence.clone());
        }
        Self { config: config.build() }
    }

    /// Sets the number of members from which on Discord leaves out a guild's offline members. Discord accepts 50 to 250
    /// (Gateway docs, Identify); other numbers are clamped to that range.
    #[must_use]
    pub fn large_threshold(self, members: u64) -> Self {
        let members = members.clamp(LARGE_THRESHOLD_MIN, LARGE_THRESHOLD_MAX);
        Self { config: ConfigBuilder::from(self.config).large_threshold(members).build() }
    }

    /// Takes the fields of the bot's own IDENTIFY, if they are known.
    pub fn with_fields(self, fields: Option<&IdentifyFields>) -> Self {
        let Some(IdentifyFields { os, browser, device, large_threshold, .. }) = fields else {
            return self;
        };
        let members = large_threshold.unwrap_or_else(|| self.config.large_threshold());
        let properties = IdentifyProperties::new(browser, device, os);
        let config = ConfigBuilder::from(self.config).identify_properties(properties).build();
        Self { config }.large_threshold(members)
    }

    pub(super) const fn has_presence(&self) -> bool {
        self.config.presence().is_some()
    }

    /// twilight's configuration of one connection, which asks `gate` for permission to identify.
    pub(super) fn connection(&self, url: &str, gate: IdentifyGate) -> ConfigBuilder<IdentifyGate> {
        ConfigBuilder::from(self.config.clone()).queue(gate).proxy_url(url.to_owned())
    }
}

/// The lowest `large_threshold` that Discord accepts, which is also its default.
const LARGE_THRESHOLD_MIN: u64 = 50;

/// The highest `large_threshold` that Discord accepts.
const LARGE_THRESHOLD_MAX: u64 = 250;

/// With `GUILD_PRESENCES`, Discord sends all members of guilds up to the threshold. discord.py asks for the highest
/// one, and relies on these members. A bot that would ask for less only gets more members.
const fn large_threshold_for(intents: Intents) -> u64 {
    if intents.contains(Intents::GUILD_PRESENCES) {
        LARGE_THRESHOLD_MAX
    } else {
        LARGE_THRESHOLD_MIN
    }
}

impl fmt::Debug for IdentifyProfile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IdentifyProfile")
            .field("intents", &self.config.intents())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_bots_own_large_threshold_is_used_as_far_as_discord_accepts_it() {
        apolo_base::crypto::install_provider();
        let profile = IdentifyProfile::new(&Token::parse("t0ken").unwrap(), Intents::GUILDS);

        let sent = [None, Some(100), Some(1_000)].map(|large_threshold| {
            let fields = IdentifyFields::new(Default::default(), large_threshold);
            profile.clone().with_fields(Some(&fields)).config.large_threshold()
        });

        assert_eq!(sent, [50, 100, 250]);
    }
}
