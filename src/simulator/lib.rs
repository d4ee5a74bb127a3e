//! A simulated Discord gateway for tests. `apolo dev` and `apolo simulate` use it too.
//!
//! It enforces Discord's documented rules. Where the documentation says nothing, it follows the strictest behaviour
//! that was observed. [`Truth`] records everything that happened, including every rule that a client broke. A [`Fault`]
//! lets it fail as Discord does.
//!
//! ```text
//!            ┌ http, rest, control ── REST, settings, faults, truth
//! port ─ server
//!            └ connection ─┬ protocol, login ── payloads in
//!                          └ writer ─ codec ─ wire ── payloads out
//!                                │ pull
//!                 part ─▶ shard ─┴ session (replay buffer)
//!           pace, world
//! ```
//!
//! Events change the guilds: a later GUILD_CREATE and the REST API show the new state. The simulator keeps the latest
//! messages. Its REST API has the calls that a small bot needs. In `chat`, the bot's author talks to it.
//! If Discord's documentation leaves something open that a client could depend on, [`Options`] has a setting for it.

mod armed;
mod chat;
mod codec;
mod connection;
mod control;
mod core;
mod distortion;
mod edge;
mod fault;
mod garbage;
mod guilds;
mod history;
mod http;
mod identify;
mod inject;
mod injection;
mod log;
mod login;
mod members;
mod options;
mod pace;
mod part;
mod payload;
mod protocol;
mod rest;
mod rules;
mod scenario;
mod server;
mod session;
mod shard;
mod strictness;
mod truth;
mod voice;
mod wire;
pub mod world;
mod writer;

use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

pub use chat::ChatLink;
pub use distortion::Distortion;
pub use edge::EdgeOptions;
pub use fault::{Fault, Garbage, GatewayBot, Url, When};
pub use injection::{InjectError, Injection};
pub use options::Options;
pub use rest::{HiddenLimit, LimitSign, RestLimits, RestRecord};
pub use rest::{RestAttempt, RestRules};
pub use rules::Rule;
pub use scenario::{Scenario, ScenarioError};
use serde_json::Value;
use thiserror::Error;
use tokio::{net::TcpListener, time::timeout};
pub use truth::{
    Broken, ConnectionEnd, ConnectionTruth, IdentifyTruth, InteractionTruth, RECORDS_MAX,
    ResumeTruth, SessionEnd, SessionTruth, ShardTruth, Truth,
};

use self::{
    core::{SimulatorCore, lock},
    edge::Edge,
    guilds::Happening,
    world::{EventKind, HappenError, WorldEvent},
};
use apolo_base::model::{GuildId, ShardId, ShardTotal, shard_for_guild};

/// A running simulator. It stops when it is dropped.
#[derive(Debug)]
pub struct Simulator {
    core: Arc<SimulatorCore>,
}

/// Why the simulator did not start.
#[derive(Debug, Error)]
pub enum StartError {
    /// It can't listen on the address.
    #[error("can't listen on {addr}: {source}")]
    Listen {
        /// The address.
        addr: SocketAddr,
        /// The system's error.
        source: io::Error,
    },
}

impl Simulator {
    /// Starts the simulator.
    ///
    /// # Errors
    ///
    /// [`StartError::Listen`] if the address is in use, or not one of this machine.
    pub async fn start(options: Options) -> Result<Self, StartError> {
        Self::start_behind(EdgeOptions::default(), options).await
    }

    /// Starts the simulator under a host name, or with TLS.
    ///
    /// # Errors
    ///
    /// As [`Simulator::start`], and if no certificate can be made for the name.
    pub async fn start_behind(edge: EdgeOptions, options: Options) -> Result<Self, StartError> {
        let addr = options.addr;
        let listen = |source| StartError::Listen { addr, source };
        let listener = TcpListener::bind(addr).await.map_err(listen)?;
        let bound = listener.local_addr().map_err(listen)?;
        let core = Arc::new(SimulatorCore::new(options, Edge::new(edge, bound).map_err(listen)?));
        let router = http::router(&core);
        core.tasks.spawn(server::accept(core.clone(), listener, router));
        core.tasks.spawn(server::sweep(core.clone()));
        Ok(Self { core })
    }

    /// The address that it listens on.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.core.edge.addr
    }

    /// With TLS, the certificate that clients must trust, as PEM. Each start makes a new one.
    #[must_use]
    pub fn certificate(&self) -> Option<&str> {
        self.core.edge.certificate()
    }

    /// The value for `DISCORD_API`: `http://127.0.0.1:PORT/api/v10`.
    #[must_use]
    pub fn api_url(&self) -> String {
        self.core.edge.origin("http") + "/api/v10"
    }

    /// The URL that `GET /gateway/bot` returns.
    #[must_use]
    pub fn gateway_url(&self) -> String {
        self.core.gateway_url()
    }

    /// Gives the guilds the sizes of a large bot's: a GUILD_CREATE then has 25 kB on average, 11 kB at the median, and
    /// 128 kB at p99. Call this before the first IDENTIFY. [`Options::tiny_guilds`] goes first.
    pub fn use_real_sizes(&self) {
        self.core.has_real_sizes.store(true, Ordering::Relaxed);
    }

    /// Everything that has happened so far.
    #[must_use]
    pub fn truth(&self) -> Truth {
        self.core.truth()
    }

    /// A guild's current state, as the data of GUILD_CREATE. Tests compare a bot's copy of the guild with it. In an
    /// outage it has `"unavailable": true` and all other fields. `None` if the bot is not in the guild.
    ///
    /// A shard's guilds exist from its first IDENTIFY on.
    #[must_use]
    pub fn guild(&self, guild: GuildId) -> Option<Value> {
        serde_json::from_str(&guilds::now(&self.core, guild)?).ok()
    }

    /// The guilds that the bot is in on one shard, in ascending order.
    #[must_use]
    pub fn guild_ids(&self, shard: ShardId, total: ShardTotal) -> Vec<GuildId> {
        guilds::list(&self.core, Some(shard.0), Some(total.get()))
    }

    /// The voice channels that the bot is in on one shard.
    #[must_use]
    pub fn voice_channels(&self, shard: ShardId, total: ShardTotal) -> BTreeMap<GuildId, u64> {
        let parts = self.core.all_parts();
        let calls = parts.iter().flat_map(|part| part.lock().voice_channels(&self.core));
        calls.filter(|(guild, _)| shard_for_guild(*guild, total) == shard).collect()
    }

    /// Gives the bot's call in a guild a new voice server, with this token. Returns whether there is such a call.
    #[must_use]
    pub fn change_voice_server(&self, guild: GuildId, token: &str) -> bool {
        self.core.part_of(guild).is_some_and(|part| part.lock().send_voice_server(guild, token))
    }

    /// Changes the events for the sessions of one number of shards.
    pub fn distort(&self, total: ShardTotal, distortion: Distortion) {
        self.core.distort(total, distortion);
    }

    /// Causes an event in a guild, and returns it. All sessions that see the guild get it. See
    /// [`ShardWorld::happen`](world::ShardWorld::happen).
    ///
    /// # Errors
    ///
    /// [`HappenError`] if the event is impossible in the guild's current state.
    pub fn happen(&self, guild: GuildId, kind: EventKind) -> Result<WorldEvent, HappenError> {
        guilds::happen(&self.core, guild, Happening::Event(kind))
    }

    /// Lets the user with this id use a command, and returns the interaction's id. `data` is Discord's, such as
    /// `{"id":"1","type":1,"name":"ping"}`. With a `message`, the user uses one of its components instead.
    ///
    /// As at Discord, only the first callback counts, only within 3 s, and no other call works before it.
    ///
    /// # Errors
    ///
    /// [`HappenError`] if the bot is not in the guild, or if the guild has an outage.
    pub fn interact(
        &self,
        guild: GuildId,
        user: u64,
        data: &Value,
        message: Option<&Value>,
    ) -> Result<u64, HappenError> {
        rest::interact(&self.core, (guild, user), data, message)
    }

    /// What the user of an interaction from [`Self::interact`] sees now: the messages that were sent for it, in their
    /// order. Others see those without the flag 64. `None` if the application did not respond.
    #[must_use]
    pub fn seen(&self, interaction: u64) -> Option<Vec<Value>> {
        rest::seen(&self.core, interaction)
    }

    /// Lets its user dismiss the private message with this id. The bot can still edit it, but [`Self::seen`] and the chat
    /// no longer show it. Returns whether there is such a message.
    #[must_use]
    pub fn dismiss(&self, message: u64) -> bool {
        rest::dismiss(&self.core, message)
    }

    /// Lets a user forward a message in a guild. Users never do that by themselves, because Eris can't read it.
    ///
    /// # Errors
    ///
    /// [`HappenError`] if the bot is not in the guild, or if the guild has an outage.
    pub fn forward_message(&self, guild: GuildId) -> Result<WorldEvent, HappenError> {
        guilds::happen(&self.core, guild, Happening::Forward)
    }

    /// Lets a user buy the bot's product for a guild. The ENTITLEMENT_CREATE names the guild, but goes to the first shard.
    ///
    /// # Errors
    ///
    /// [`HappenError::NotJoined`] if no shard has had the guild.
    pub fn entitle(&self, guild: GuildId) -> Result<(), HappenError> {
        guilds::entitle(&self.core, guild)
    }

    /// Whether users see the bot as online on a phone, because of the `properties` of its last IDENTIFY.
    #[must_use]
    pub fn is_on_mobile(&self) -> bool {
        lock(&self.core.log).is_mobile
    }

    /// How often clients have updated their presence (op 3).
    #[must_use]
    pub fn presence_updates(&self) -> u64 {
        lock(&self.core.log).presence_updates
    }

    /// Lets the bot join up to 10,000 more guilds, on shards that have identified. The recommended number of shards
    /// follows. A shard that grows past 2,500 guilds is closed with 4011.
    pub fn grow(&self, guilds: u32) {
        guilds::grow(&self.core, guilds);
    }

    /// Recommends this number of shards, and closes each later IDENTIFY with 4010 unless it has a multiple of it.
    pub fn require_multiple_of(&self, total: ShardTotal) {
        self.core.shard_multiple.store(total.get(), Ordering::Relaxed);
        self.core.recommended_shards.store(total.get(), Ordering::Relaxed);
    }

    /// Closes each later IDENTIFY with 4014 if it has one of these intents. Sessions that have them go on.
    pub fn withdraw_intents(&self, intents: u64) {
        self.core.disallowed_intents.fetch_or(intents, Ordering::Relaxed);
    }

    /// Sends no more interactions to the present sessions, even after a RESUME (discord-api-docs #8162).
    pub fn deafen_sessions(&self) {
        for shard in self.core.all_shards() {
            shard.lock().sessions.iter_mut().for_each(|member| member.session.is_deaf = true);
        }
    }

    /// Accepts a RESUME from before the stored events, and replays those that are left. Otherwise it ends the session.
    pub fn shorten_replays(&self) {
        self.core.shortens_replays.store(true, Ordering::Relaxed);
    }

    /// Leaves GUILD_MEMBERS_CHUNK out of each replay. Discord does not document which events it replays.
    pub fn skip_members_in_replays(&self) {
        self.core.skips_replayed_members.store(true, Ordering::Relaxed);
    }

    /// Begins an outage of a guild. [`EventKind::GuildCreate`] ends it.
    ///
    /// # Errors
    ///
    /// [`HappenError`] if the bot is not in the guild, or if the guild has an outage already.
    pub fn begin_outage(&self, guild: GuildId) -> Result<WorldEvent, HappenError> {
        guilds::happen(&self.core, guild, Happening::Outage)
    }

    /// Causes a fault.
    ///
    /// # Errors
    ///
    /// [`InjectError`] if the fault is invalid, or could have no effect.
    pub fn inject(&self, fault: impl Into<Injection>) -> Result<(), InjectError> {
        inject::inject(&self.core, &fault.into())
    }

    /// Answers all new connections from an address with this status and a page, as Cloudflare does, until the faults are
    /// cleared. Open connections go on. With TLS, all clients have the simulator's own address.
    pub fn refuse_address(&self, address: std::net::IpAddr, status: u16) {
        lock(&self.core.refused).insert(address, status);
    }

    /// Ends all faults, and lets stalled connections continue.
    pub fn clear_faults(&self) {
        inject::clear(&self.core);
    }

    /// Starts to play a scenario.
    pub fn play(&self, scenario: Scenario) {
        self.core.tasks.spawn(scenario::play(self.core.clone(), scenario));
    }

    /// Sets the number of events a second over all shards.
    pub fn set_event_rate(&self, per_second: f64) {
        self.core.set_rate(Some(per_second));
    }

    /// Gives the REST API these rate limits, or none. Counts, bans and the record of requests begin anew.
    pub fn set_rest_limits(&self, limits: Option<RestLimits>) {
        lock(&self.core.rest.gate).set(limits);
    }

    /// The last 100,000 requests to the REST API since its rate limits were set.
    #[must_use]
    pub fn rest_records(&self) -> Vec<RestRecord> {
        lock(&self.core.rest.gate).records()
    }

    /// Cuts every connection and stops, within [`STOP_TIMEOUT`].
    pub async fn stop(self) {
        self.core.stop();
        let _ = timeout(STOP_TIMEOUT, self.core.tasks.wait()).await;
    }
}

impl Drop for Simulator {
    fn drop(&mut self) {
        self.core.stop();
    }
}

/// How long [`Simulator::stop`] waits for connections to end.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// A token for the bot of this seed. Some libraries read the bot's id from it.
#[doc(hidden)]
pub fn token(seed: u64) -> apolo_base::model::Token {
    use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
    apolo_base::model::Token::simulated(&STANDARD_NO_PAD.encode(world::bot_id(seed).to_string()))
}
