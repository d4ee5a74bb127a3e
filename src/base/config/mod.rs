//! All settings, read from flags, environment and file into one validated [`Config`].
//!
//! - [`SETTINGS`] is the table of all settings. A flag wins over an environment variable, and a variable over the file.
//! - Every error names the value, where it came from, and what is expected.
//! - A setting that was removed is refused with its upgrade step (`removed.rs`).
//! - Secrets are never read from arguments or the settings file, and never shown.
//!
//! No other part of the crate reads the environment. This one opens no ports, creates no directories and does not
//! connect to Discord.
//!
//! ```text
//!  flags ─▶ environment ─▶ file ─▶ default
//!      └──────────┴──────────┴───────┴──▶ text + Origin ──▶ SETTINGS[key].set ──▶ Config
//! ```

mod bot_settings;
mod deploy_order;
#[doc(hidden)]
pub mod dot_env;
mod error;
mod file;
mod flags;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod fuzz;
mod hold_notes;
mod intents;
mod key;
mod load;
mod notify;
mod presence;
mod removed;
mod rest_limit;
mod secret;
mod settings;
mod sources;
mod stop_signal;
#[cfg(test)]
mod tests;
mod value;

pub use deploy_order::DeployOrder;
pub use error::{ConfigError, ConfigErrors, ERRORS_SHOWN_MAX, Invalid};
pub use flags::{ClientFlags, Flags, NodeFlags};
pub use hold_notes::{HoldNotes, Note};
pub use intents::{INTENTS, Intents, NamedIntent};
#[doc(hidden)]
pub use key::SettingKey;
pub use load::{BOT_URL_VARIABLE, GATEWAY_URL_VARIABLE, Loaded, SECRETS, host_name, load};
pub use notify::{NOTIFY_URL_VARIABLE, NotifyUrl, WrongMention};
pub use presence::{Activity, ActivityKind, OnlineStatus, Presence};
pub use rest_limit::RestLimit;
pub use settings::{SETTINGS, Scope, Setting};
pub use sources::{Environment, Origin, Sources};
#[doc(hidden)]
pub use value::{expand_home, parse_duration};

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::process::Signal;
use url::Url;

use crate::model::{Format, GUILDS_PER_SHARD_DEFAULT, Mention, Profile, ShardTotal, Token};

/// The value of every setting. [`load`] reads it; [`Config::default`] has the defaults.
#[derive(Clone, Debug)]
pub struct Config {
    /// Directory for the node's log, identity and socket.
    pub data_dir: PathBuf,
    /// Address for probes, metrics, the API and the dashboard.
    pub http_addr: SocketAddr,
    /// Address for consumers, if they may connect.
    pub bot_addr: Option<SocketAddr>,
    /// Address of the cluster's gateway at this node, where a bot in any library gets any of its shards.
    pub gateway_addr: Option<SocketAddr>,
    /// Whether a new process of the bot waits until the one that has its shard ends, instead of taking over.
    pub spares: bool,
    /// Whether a process on the cluster's gateway gets the events that a lost one may have read.
    #[doc(hidden)]
    pub repeats: bool,
    /// Whether heartbeats to Discord name the last event, and not the checkpoint.
    #[doc(hidden)]
    pub names_last_event: bool,
    /// How a deploy replaces a process of the bot.
    #[doc(hidden)]
    pub deploy: DeployOrder,
    /// The name of the bot's code on this node.
    #[doc(hidden)]
    pub bot_release: Option<String>,
    /// Whether a bot that exits with status 0 is started again.
    #[doc(hidden)]
    pub always_restarts: Option<bool>,
    /// The signal that asks the bot to end. Unset, it is one that the bot handles.
    #[doc(hidden)]
    pub stop_signal: Option<Signal>,
    /// How long the bot may then take to end.
    #[doc(hidden)]
    pub stop_timeout: Duration,
    /// How long after its last event a replaced process of the bot gets that signal.
    #[doc(hidden)]
    pub stop_delay: Option<Duration>,
    /// The memory in bytes above which a copy of the bot is renewed.
    #[doc(hidden)]
    pub bot_memory: Option<u64>,
    /// Whether the bot may move to another machine.
    #[doc(hidden)]
    pub bot_moves: bool,
    /// A port of this node, and the bot's port to which it leads.
    #[doc(hidden)]
    pub web_forward: Option<(u16, u16)>,
    /// How long a process of the bot may answer nothing before it counts as hung.
    #[doc(hidden)]
    pub hang_timeout: Option<Duration>,
    /// How long a command may wait while the bot is away.
    #[doc(hidden)]
    pub hold_commands: Option<Duration>,
    /// What the users of such commands are told.
    #[doc(hidden)]
    pub hold_notes: HoldNotes,
    /// Whether the node starts the bot itself. It can then tell the bot where its ports are.
    #[doc(hidden)]
    pub runs_bot: bool,
    /// How many bytes of events a shard keeps for processes that are slow or away.
    pub backlog_size: u64,
    /// How long events wait for a bot that is not connected.
    #[doc(hidden)]
    pub backlog_time: Duration,
    /// Consumer groups that every event waits for.
    pub wait_for: Vec<String>,
    /// Token that consumers authenticate with. By default, the node creates one.
    pub bot_token: Option<Token>,
    /// Address for the other nodes.
    pub quic_addr: SocketAddr,
    /// Addresses of other nodes, each as `HOST[:PORT]`.
    pub peers: Vec<String>,
    /// DNS name that lists all nodes, as `dns:NAME`.
    pub discover: Option<String>,
    /// Number of nodes that form a new cluster.
    pub expect: usize,
    /// Number of voters.
    pub voters: usize,
    /// Timing of elections and leases.
    pub profile: Profile,
    /// Newest data format that the cluster may write.
    pub format_max: Format,
    /// Directory of the certificate authority.
    pub ca_dir: Option<PathBuf>,
    /// Kubernetes' API, which a stopping pod asks whether it is scaled away.
    pub kubernetes_api: Url,
    /// Directory of the pod's service account.
    pub service_account_dir: PathBuf,
    /// File with a join token, for nodes without the CA's key.
    pub join_token_file: Option<PathBuf>,
    /// Name of this node in logs and tables.
    pub name: String,
    /// Discord's API, or a server with the same protocol; without a slash at the end.
    pub discord_api: Url,
    /// The bot's token. Some commands run without it.
    pub token: Option<Token>,
    /// The events that the bot asks Discord for.
    pub intents: Intents,
    /// Number of shards of the bot, unless apolo chooses it.
    pub total_shards: Option<ShardTotal>,
    /// Whether apolo adds shards as the bot grows. It never does for a bot in Rust.
    #[doc(hidden)]
    pub auto_reshard: bool,
    /// The bot's status and activity.
    pub presence: Option<Presence>,
    /// Number of shards that one node should run at most.
    pub shards_per_pod: Option<u32>,
    /// Whether the node keeps a copy of its shards' guilds, for bots that want them.
    pub guild_state: bool,
    /// Guilds on one shard, when apolo chooses the number of shards.
    pub guilds_per_shard: u64,
    /// Time between two health checks of a shard.
    pub health_check_interval: Duration,
    /// Time without a connection after which a shard is dead.
    pub shard_timeout: Duration,
    /// Extra time between two identifies, on top of Discord's 5 s for each bucket.
    pub shard_spawn_delay: Duration,
    /// Format of log lines.
    pub log_format: LogFormat,
    /// Log level, or `tracing-subscriber` directives.
    pub log_level: String,
    /// Token for changes through the HTTP port.
    pub api_token: Option<Token>,
    /// Address of the node that a command asks, if not the one in the data directory.
    pub endpoint: Option<Url>,
    /// How the bot's REST requests are limited.
    #[doc(hidden)]
    pub rest_limit: RestLimit,
    /// Whether a new cluster gets the intents of its bot's first IDENTIFY, and an existing one keeps its own.
    #[doc(hidden)]
    pub takes_bots_intents: bool,
    /// The webhook that is told of lasting troubles.
    #[doc(hidden)]
    pub notify_url: Option<NotifyUrl>,
    /// How long a trouble must last for that.
    #[doc(hidden)]
    pub notify_after: Duration,
    /// Whom its messages ping.
    #[doc(hidden)]
    pub notify_mention: Option<Result<Mention, WrongMention>>,
    /// Where each setting and each secret came from, by its key or variable; without those that are the default.
    pub(crate) origins: BTreeMap<&'static str, Origin>,
    /// Where [`Self::find_token`] has found the token.
    pub(crate) token_place: Option<String>,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum LogFormat {
    /// Text for people.
    #[default]
    Text,
    /// One JSON object on each line, for log collectors.
    Json,
}

impl LogFormat {
    /// The format as the setting names it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Json => "json",
        }
    }
}

impl Config {
    /// Where the value of the setting `key` came from.
    #[must_use]
    pub fn origin(&self, key: &str) -> Origin {
        self.origins.get(key).cloned().unwrap_or(Origin::Default)
    }

    /// Takes the token from the bot's `.env` file, and the intents from its IDENTIFY, unless they are set.
    #[doc(hidden)]
    pub fn adapt_to_bot(&mut self, dot_env: &Path) -> Result<(), ConfigError> {
        self.takes_bots_intents = !self.is_set(SettingKey::Intents);
        self.find_token(dot_env)
    }

    /// Takes the token from the bot's `.env` file, unless it is set. The error says where it was looked for.
    #[doc(hidden)]
    pub fn find_token(&mut self, path: &Path) -> Result<(), ConfigError> {
        if self.token.is_none() {
            let (token, place) = dot_env::token_with_place(path, &Environment::of_process())?;
            self.token = Some(token);
            self.token_place = Some(place);
        }
        Ok(())
    }

    /// What to say if Discord refuses the token. The bot may have its own from another place, and work with that.
    #[doc(hidden)]
    pub fn advice_for_refused_token(&self) -> String {
        let place = self.token_place.clone();
        let place = place.unwrap_or_else(|| self.origin(secret::DISCORD_TOKEN).place());
        format!("apolo has read the token from {place}; put the token that the bot uses there")
    }

    /// Takes the webhook's URL and its mention from the bot's `.env` file, unless they are set.
    #[doc(hidden)]
    pub fn find_webhook(&mut self, path: &Path) -> Result<(), ConfigError> {
        if self.notify_mention.is_none() {
            self.notify_mention = dot_env::notify_mention(path);
        }
        if self.notify_url.is_none() {
            self.notify_url = dot_env::notify_url(path)?;
        }
        Ok(())
    }

    /// Refuses `hold-commands` unless apolo starts the bot.
    #[doc(hidden)]
    pub fn check_holding(&self, starts_bot: bool) -> Result<(), ConfigError> {
        if self.hold_commands.is_none() || starts_bot {
            return Ok(());
        }
        Err(ConfigError::Conflict(format!(
            "hold-commands ({}) needs the bot's command after `--`, as in `apolo run --hold-commands 2min -- node bot.js`: a late answer works only if the bot sends it to the node that gave it the command",
            self.origin(SettingKey::HoldCommands.as_str())
        )))
    }

    /// The bot's token, for commands that need one.
    ///
    /// # Errors
    ///
    /// [`ConfigError::TokenMissing`].
    pub fn require_token(&self) -> Result<&Token, ConfigError> {
        self.token.as_ref().ok_or(ConfigError::TokenMissing)
    }
}

impl Default for Config {
    fn default() -> Self {
        let any = SocketAddr::from(([0, 0, 0, 0], 0));
        let mut config = Self {
            data_dir: PathBuf::new(),
            http_addr: any,
            bot_addr: None,
            gateway_addr: None,
            spares: false,
            repeats: false,
            names_last_event: false,
            deploy: DeployOrder::StopFirst,
            bot_release: None,
            always_restarts: None,
            stop_signal: None,
            stop_timeout: Duration::ZERO,
            stop_delay: None,
            bot_memory: None,
            bot_moves: false,
            web_forward: None,
            hang_timeout: None,
            hold_commands: None,
            hold_notes: HoldNotes::default(),
            runs_bot: false,
            backlog_size: 0,
            backlog_time: Duration::ZERO,
            wait_for: Vec::new(),
            bot_token: None,
            quic_addr: any,
            peers: Vec::new(),
            discover: None,
            expect: 1,
            voters: 3,
            profile: Profile::default(),
            format_max: Format::MAX,
            ca_dir: None,
            kubernetes_api: Url::parse("https://localhost").expect("a constant that parses"),
            service_account_dir: PathBuf::new(),
            join_token_file: None,
            name: String::new(),
            discord_api: Url::parse("https://discord.com").expect("a constant that parses"),
            token: None,
            intents: Intents::UNPRIVILEGED,
            total_shards: None,
            auto_reshard: true,
            presence: None,
            shards_per_pod: None,
            guild_state: true,
            guilds_per_shard: GUILDS_PER_SHARD_DEFAULT,
            health_check_interval: Duration::ZERO,
            shard_timeout: Duration::ZERO,
            shard_spawn_delay: Duration::ZERO,
            log_format: LogFormat::Text,
            log_level: String::new(),
            api_token: None,
            endpoint: None,
            rest_limit: RestLimit::Auto,
            takes_bots_intents: false,
            notify_url: None,
            notify_after: Duration::ZERO,
            notify_mention: None,
            origins: BTreeMap::new(),
            token_place: None,
        };
        for setting in SETTINGS {
            if let Some(text) = setting.default {
                (setting.set)(&mut config, text).expect("a test sets every default");
            }
        }
        config
    }
}
