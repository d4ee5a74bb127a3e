//! The table of all settings.

use url::Url;

use crate::model::ShardTotal;

use super::{
    Config, HoldNotes, Intents, Invalid, Presence, RestLimit, SettingKey, bot_settings, notify,
    value,
};

/// A setting: its names, its help, its default, and how its value is read and shown.
#[derive(Debug)]
pub struct Setting {
    /// Its key in the settings file; with `--` in front, its flag.
    pub key: &'static str,
    /// Its environment variables. The first one that is set wins.
    pub env: &'static [&'static str],
    /// The placeholder for its value in the help. Empty for a flag without a value, which means `on`.
    pub placeholder: &'static str,
    /// Its description in the help.
    pub help: &'static str,
    /// The expected values; reads after "expected".
    pub expected: &'static str,
    /// Its default value as text, if any.
    pub default: Option<&'static str>,
    /// The commands that have its flag.
    pub scope: Scope,
    /// Reads the value from text, and stores it in the configuration.
    pub set: fn(&mut Config, &str) -> Result<(), Invalid>,
    /// The value as text, if there is one; [`Self::set`] can read it.
    pub show: fn(&Config) -> Option<String>,
}

/// The commands that have a setting's flag.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Scope {
    /// Commands that run a node.
    Node,
    /// Commands that connect to a running node.
    Client,
    /// Both.
    Both,
}

impl Setting {
    /// The setting with this key.
    #[must_use]
    pub fn of(key: &str) -> Option<&'static Self> {
        SETTINGS.iter().find(|setting| setting.key == key)
    }
}

/// All settings, in the order of the help. Secrets are not among them: they are read only from the environment
/// (`DISCORD_TOKEN`, `APOLO_API_TOKEN`, `APOLO_BOT_TOKEN`, each also with `_FILE`).
pub const SETTINGS: &[Setting] = &[
    Setting {
        key: SettingKey::DataDir.as_str(),
        env: &["APOLO_DATA_DIR"],
        placeholder: "DIR",
        help: "Directory for the node's log, identity and socket",
        expected: "a directory",
        default: Some("./apolo-data"),
        scope: Scope::Both,
        set: |config, text| value::path(text).map(|dir| config.data_dir = dir),
        show: |config| Some(config.data_dir.display().to_string()),
    },
    Setting {
        key: "endpoint",
        env: &["APOLO_ENDPOINT"],
        placeholder: "URL",
        help: "Ask the node at this address, not the one in --data-dir; changes then need APOLO_API_TOKEN",
        expected: "a base URL such as http://127.0.0.1:3000",
        default: None,
        scope: Scope::Client,
        set: |config, text| value::base_url(text).map(|url| config.endpoint = Some(url)),
        show: |config| config.endpoint.as_ref().map(Url::to_string),
    },
    Setting {
        key: "name",
        env: &["POD_NAME", "SHARD_ID", "POD_ORDINAL"],
        placeholder: "NAME",
        help: "Name of this node in logs and tables [default: the host's name]",
        expected: "1 to 63 letters, digits, '-', '_' or '.'",
        default: None,
        scope: Scope::Node,
        set: |config, text| value::name(text).map(|name| config.name = name),
        show: |config| Some(config.name.clone()),
    },
    Setting {
        key: SettingKey::HttpAddr.as_str(),
        env: &["APOLO_HTTP_ADDR"],
        placeholder: "ADDR",
        help: "Address for probes, metrics, the API and the dashboard",
        expected: "an IP address and a port, such as 0.0.0.0:3000 or [::]:3000",
        default: Some("127.0.0.1:3000"),
        scope: Scope::Node,
        set: |config, text| value::address(text).map(|addr| config.http_addr = addr),
        show: |config| Some(config.http_addr.to_string()),
    },
    Setting {
        key: SettingKey::BotAddr.as_str(),
        env: &["APOLO_BOT_ADDR"],
        placeholder: "ADDR",
        help: "Address for consumers (WebSocket, not encrypted), or none",
        expected: "an IP address and a port, such as 127.0.0.1:3001, or none",
        default: Some("127.0.0.1:3001"),
        scope: Scope::Node,
        set: |config, text| {
            value::or_none(text, value::address).map(|address| config.bot_addr = address)
        },
        show: |config| config.bot_addr.map(|address| address.to_string()),
    },
    Setting {
        key: SettingKey::GatewayAddr.as_str(),
        env: &["APOLO_GATEWAY_ADDR"],
        placeholder: "ADDR",
        help: "Address where bots in any library connect instead of to Discord (not encrypted), or none",
        expected: "an IP address and a port, such as 127.0.0.1:7420, or none",
        default: Some("127.0.0.1:7420"),
        scope: Scope::Node,
        set: |config, text| {
            value::or_none(text, value::address).map(|address| config.gateway_addr = address)
        },
        show: |config| config.gateway_addr.map(|address| address.to_string()),
    },
    Setting {
        key: "spares",
        env: &["APOLO_SPARES"],
        placeholder: "",
        help: "Let a new process of the bot wait until the running one ends, instead of taking over",
        expected: "on or off",
        default: Some("off"),
        scope: Scope::Node,
        set: |config, text| value::switch(text).map(|on| config.spares = on),
        show: |config| Some(if config.spares { "on" } else { "off" }.to_owned()),
    },
    Setting {
        key: SettingKey::Repeats.as_str(),
        env: &["APOLO_REPEATS"],
        placeholder: "WHEN",
        help: "After a crash, deliver the events again that the bot may have read: on, or off to drop them",
        expected: "on or off",
        default: Some("off"),
        scope: Scope::Node,
        set: |config, text| value::switch(text).map(|on| config.repeats = on),
        show: |config| Some(if config.repeats { "on" } else { "off" }.to_owned()),
    },
    Setting {
        key: "heartbeats",
        env: &["APOLO_HEARTBEATS"],
        placeholder: "EVENT",
        help: "Which event heartbeats to Discord name: checkpoint, or last as libraries do; with last, a move can cost the session",
        expected: "checkpoint or last",
        default: Some("checkpoint"),
        scope: Scope::Node,
        set: |config, text| {
            value::names_last_event(text)
                .map(|names_last_event| config.names_last_event = names_last_event)
        },
        show: |config| Some(if config.names_last_event { "last" } else { "checkpoint" }.to_owned()),
    },
    bot_settings::DEPLOY,
    bot_settings::RELEASE,
    bot_settings::RESTART,
    bot_settings::STOP_SIGNAL,
    bot_settings::STOP_TIMEOUT,
    bot_settings::STOP_DELAY,
    bot_settings::MEMORY,
    bot_settings::MOVES,
    bot_settings::WEB_FORWARD,
    Setting {
        key: SettingKey::HangTimeout.as_str(),
        env: &["APOLO_HANG_TIMEOUT"],
        placeholder: "TIME",
        help: "Restart a bot's command that has answered nothing for this long; unless it is set or the bot may move, apolo only warns",
        expected: "none, or a time such as 2min, from 5s to 1day",
        default: Some("1m"),
        scope: Scope::Node,
        set: |config, text| {
            let span = |text: &str| value::span(text, 5_000..=86_400_000);
            value::or_none(text, span).map(|span| config.hang_timeout = span)
        },
        show: |config| config.hang_timeout.map(value::shown_span),
    },
    Setting {
        key: SettingKey::HoldCommands.as_str(),
        env: &["APOLO_HOLD_COMMANDS"],
        placeholder: "TIME",
        help: "Let slash commands and buttons wait this long while a bot that apolo starts is away; dev --nodes uses 2min",
        expected: "none, or a time such as 2min, from 5s to 5min",
        default: None,
        scope: Scope::Node,
        set: |config, text| {
            let span = |text: &str| value::span(text, 5_000..=300_000);
            value::or_none(text, span).map(|span| config.hold_commands = span)
        },
        show: |config| config.hold_commands.map(value::shown_span),
    },
    Setting {
        key: "hold-notes",
        env: &["APOLO_HOLD_NOTES"],
        placeholder: "TEXTS",
        help: "Other texts for the users of held commands, such as 'waiting=Back by {time}|done=Fertig.'",
        expected: "NAME=TEXT, with | between several; the names are waiting, busy, expired, unanswered, retry, thinking, done and changed",
        default: None,
        scope: Scope::Node,
        set: |config, text| HoldNotes::parse(text).map(|notes| config.hold_notes = notes),
        show: |config| config.hold_notes.shown(),
    },
    Setting {
        key: "backlog-size",
        env: &["APOLO_BACKLOG_SIZE"],
        placeholder: "SIZE",
        help: "Memory for each shard's events that wait for a slow bot; an absent bot gets half of it, and a node uses at most eight times this",
        expected: "a size between 1MiB and 4GiB, such as 32MiB",
        default: Some("32MiB"),
        scope: Scope::Node,
        set: |config, text| {
            value::size(text, 1 << 20..=4 << 30).map(|bytes| config.backlog_size = bytes)
        },
        show: |config| Some(value::shown_size(config.backlog_size)),
    },
    Setting {
        key: "backlog-time",
        env: &["APOLO_BACKLOG_TIME"],
        placeholder: "TIME",
        help: "How long events wait for a bot that is not connected; 0 for a bot that catches up by itself",
        expected: "0, or a time such as 10min, up to 1day",
        default: Some("10m"),
        scope: Scope::Node,
        set: |config, text| {
            value::span(text, 0..=86_400_000).map(|span| config.backlog_time = span)
        },
        show: |config| Some(value::shown_span(config.backlog_time)),
    },
    Setting {
        key: "rest-limit",
        env: &["APOLO_REST_LIMIT"],
        placeholder: "LIMIT",
        help: "REST requests a second for the whole bot; auto learns the limit from Discord, off forwards every request at once",
        expected: "auto, off, or a number from 1 to 100000",
        default: Some("auto"),
        scope: Scope::Node,
        set: |config, text| RestLimit::parse(text).map(|limit| config.rest_limit = limit),
        show: |config| Some(config.rest_limit.to_string()),
    },
    Setting {
        key: SettingKey::WaitFor.as_str(),
        env: &["APOLO_WAIT_FOR"],
        placeholder: "GROUPS",
        help: "Consumer groups that every event waits for; with none, events also pass without a consumer",
        expected: "names separated by commas, each of letters, digits, '-', '_' or '.', or none",
        default: Some("bot"),
        scope: Scope::Node,
        set: |config, text| value::names_or_none(text).map(|groups| config.wait_for = groups),
        show: |config| value::shown(&config.wait_for),
    },
    Setting {
        key: SettingKey::QuicAddr.as_str(),
        env: &["APOLO_QUIC_ADDR"],
        placeholder: "ADDR",
        help: "Address for the other nodes (UDP)",
        expected: "an IP address and a port, such as 0.0.0.0:7400 or [::]:7400",
        default: Some("0.0.0.0:7400"),
        scope: Scope::Node,
        set: |config, text| value::address(text).map(|addr| config.quic_addr = addr),
        show: |config| Some(config.quic_addr.to_string()),
    },
    Setting {
        key: "peers",
        env: &["APOLO_PEERS"],
        placeholder: "PEERS",
        help: "Addresses of the other nodes; this node may be included",
        expected: "HOST[:PORT] separated by commas, such as apolo-0.apolo,apolo-1.apolo:7400",
        default: None,
        scope: Scope::Node,
        set: |config, text| {
            value::or_none(text, value::list).map(|peers| config.peers = peers.unwrap_or_default())
        },
        show: |config| value::shown(&config.peers),
    },
    Setting {
        key: "discover",
        env: &["APOLO_DISCOVER"],
        placeholder: "dns:NAME",
        help: "DNS name that lists all nodes (A, AAAA or SRV records); it is looked up repeatedly",
        expected: "dns: followed by a name, such as dns:apolo.default.svc or dns:_quic._udp.apolo.default.svc",
        default: None,
        scope: Scope::Node,
        set: |config, text| value::or_none(text, value::text).map(|name| config.discover = name),
        show: |config| config.discover.clone(),
    },
    Setting {
        key: "expect",
        env: &["APOLO_EXPECT"],
        placeholder: "COUNT",
        help: "Form a new cluster once exactly this many empty nodes see each other",
        expected: "a number from 1 to 5; more nodes can join later",
        default: Some("1"),
        scope: Scope::Node,
        set: |config, text| value::small(text, 1..=5).map(|count| config.expect = count),
        show: |config| Some(config.expect.to_string()),
    },
    Setting {
        key: "voters",
        env: &["APOLO_VOTERS"],
        placeholder: "COUNT",
        help: "Number of voters: 3 survive the loss of one, 5 the loss of two; all nodes run shards",
        expected: "a number from 1 to 5",
        default: Some("3"),
        scope: Scope::Node,
        set: |config, text| value::small(text, 1..=5).map(|count| config.voters = count),
        show: |config| Some(config.voters.to_string()),
    },
    Setting {
        key: "profile",
        env: &["APOLO_PROFILE"],
        placeholder: "PROFILE",
        help: "How quickly a silent node counts as lost; must be the same on all nodes",
        expected: "lan, fast (one data centre, where nothing ever stalls for 30 ms) or wan (machines that pause for seconds)",
        default: Some("lan"),
        scope: Scope::Node,
        set: |config, text| value::profile(text).map(|profile| config.profile = profile),
        show: |config| Some(config.profile.as_str().to_owned()),
    },
    Setting {
        key: "format-max",
        env: &["APOLO_FORMAT_MAX"],
        placeholder: "NUMBER",
        help: "Newest data format that the cluster may write; 13 lets it go back to apolo 0.7.0 [default: the newest that all nodes read]",
        expected: "the number under `format` in `apolo status --json`, or the next one",
        default: None,
        scope: Scope::Node,
        set: |config, text| value::format(text).map(|format| config.format_max = format),
        show: |config| Some(config.format_max.to_string()),
    },
    Setting {
        key: "ca-dir",
        env: &["APOLO_CA_DIR"],
        placeholder: "DIR",
        help: "Directory of the certificate authority: ca.crt, ca.key [default: run creates one, join reads /etc/apolo/ca]",
        expected: "a directory",
        default: None,
        scope: Scope::Node,
        set: |config, text| value::path(text).map(|dir| config.ca_dir = Some(dir)),
        show: |config| config.ca_dir.as_ref().map(|dir| dir.display().to_string()),
    },
    Setting {
        key: "join-token-file",
        env: &["APOLO_JOIN_TOKEN_FILE"],
        placeholder: "FILE",
        help: "File with a token from `apolo token create`, to join without ca.key",
        expected: "a file",
        default: None,
        scope: Scope::Node,
        set: |config, text| value::path(text).map(|file| config.join_token_file = Some(file)),
        show: |config| config.join_token_file.as_ref().map(|file| file.display().to_string()),
    },
    Setting {
        key: "kubernetes-api",
        env: &["APOLO_KUBERNETES_API"],
        placeholder: "URL",
        help: "Kubernetes' API; a stopping pod that may read its StatefulSet asks whether it is scaled away, and if so leaves the cluster",
        expected: "a base URL such as https://kubernetes.default.svc",
        default: Some("https://kubernetes.default.svc"),
        scope: Scope::Node,
        set: |config, text| value::base_url(text).map(|url| config.kubernetes_api = url),
        show: |config| Some(config.kubernetes_api.to_string()),
    },
    Setting {
        key: "service-account-dir",
        env: &["APOLO_SERVICE_ACCOUNT_DIR"],
        placeholder: "DIR",
        help: "Directory of the pod's service account; without a token there, Kubernetes is not asked",
        expected: "a directory",
        default: Some("/var/run/secrets/kubernetes.io/serviceaccount"),
        scope: Scope::Node,
        set: |config, text| value::path(text).map(|path| config.service_account_dir = path),
        show: |config| Some(config.service_account_dir.display().to_string()),
    },
    Setting {
        key: "discord-api",
        env: &["DISCORD_API"],
        placeholder: "URL",
        help: "Discord's API, or a server with the same protocol",
        expected: "a base URL such as https://discord.com/api/v10 or http://127.0.0.1:9900/api/v10",
        default: Some("https://discord.com/api/v10"),
        scope: Scope::Node,
        set: |config, text| value::base_url(text).map(|url| config.discord_api = url),
        show: |config| Some(config.discord_api.to_string()),
    },
    Setting {
        key: SettingKey::Intents.as_str(),
        env: &["DISCORD_INTENTS"],
        placeholder: "NAMES",
        help: "Events to ask Discord for",
        expected: "names separated by commas, such as GUILDS,GUILD_MESSAGES, or ALL, UNPRIVILEGED or a number",
        default: Some("UNPRIVILEGED"),
        scope: Scope::Node,
        set: |config, text| Intents::parse(text).map(|intents| config.intents = intents),
        show: |config| Some(config.intents.to_string()),
    },
    Setting {
        key: "presence",
        env: &["DISCORD_PRESENCE"],
        placeholder: "TEXT",
        help: "Status and activity of the bot, such as 'dnd: playing chess'",
        expected: "online, idle, dnd or invisible; an activity may follow after ': ', such as playing, watching, listening to or competing in something, or any text",
        default: None,
        scope: Scope::Node,
        set: |config, text| {
            value::or_none(text, Presence::parse).map(|presence| config.presence = presence)
        },
        show: |config| config.presence.as_ref().map(Presence::to_string),
    },
    Setting {
        key: "total-shards",
        env: &["TOTAL_SHARDS"],
        placeholder: "COUNT",
        help: "Number of shards of the bot [default: chosen by apolo]",
        expected: "a number from 1 to 65536, or auto",
        default: None,
        scope: Scope::Node,
        set: |config, text| {
            value::shard_total_or_auto(text).map(|total| config.total_shards = total)
        },
        show: |config| config.total_shards.map(|total| total.to_string()),
    },
    Setting {
        key: "auto-reshard",
        env: &["APOLO_AUTO_RESHARD"],
        placeholder: "WHEN",
        help: "Add shards as the bot grows, unless --total-shards is set: on or off",
        expected: "on or off",
        default: Some("on"),
        scope: Scope::Node,
        set: |config, text| value::switch(text).map(|on| config.auto_reshard = on),
        show: |config| Some(if config.auto_reshard { "on" } else { "off" }.to_owned()),
    },
    Setting {
        key: "users-per-shard",
        env: &["USERS_PER_SHARD"],
        placeholder: "COUNT",
        help: "Counts guilds, not users: the most on one shard when apolo chooses the total, which is never less than Discord recommends",
        expected: "a number from 1 to 1000000000",
        default: Some("100000"),
        scope: Scope::Node,
        set: |config, text| {
            value::count(text, 1..=1_000_000_000).map(|n| config.guilds_per_shard = n)
        },
        show: |config| Some(config.guilds_per_shard.to_string()),
    },
    Setting {
        key: "shards-per-pod",
        env: &["SHARDS_PER_POD"],
        placeholder: "COUNT",
        help: "Shards that one node should run; it runs more if it must, and `apolo status` warns [default: no limit]",
        expected: "a number from 1 to 65536, or none",
        default: None,
        scope: Scope::Node,
        set: |config, text| {
            value::shard_total_or_auto(text)
                .map(|count| config.shards_per_pod = count.map(ShardTotal::get))
        },
        show: |config| config.shards_per_pod.map(|count| count.to_string()),
    },
    Setting {
        key: "guild-state",
        env: &["APOLO_GUILD_STATE"],
        placeholder: "WHEN",
        help: "Keep a copy of the shards' guilds in the data directory, for bots that restart: on or off",
        expected: "on or off",
        default: Some("on"),
        scope: Scope::Node,
        set: |config, text| value::switch(text).map(|on| config.guild_state = on),
        show: |config| Some(if config.guild_state { "on" } else { "off" }.to_owned()),
    },
    Setting {
        key: "health-check-interval",
        env: &["HEALTH_CHECK_INTERVAL"],
        placeholder: "TIME",
        help: "Time between two health checks of a shard, in ms or such as 30s",
        expected: "milliseconds, or a time such as 30s, from 100ms to 1h",
        default: Some("30000"),
        scope: Scope::Node,
        set: |config, text| {
            value::span_or_millis(text, 100..=3_600_000)
                .map(|span| config.health_check_interval = span)
        },
        show: |config| Some(value::shown_span(config.health_check_interval)),
    },
    Setting {
        key: "shard-timeout",
        env: &["SHARD_TIMEOUT"],
        placeholder: "TIME",
        help: "Time without a connection after which a shard is dead, in ms or such as 3min",
        expected: "milliseconds, or a time such as 3min, from 1s to 1day",
        default: Some("180000"),
        scope: Scope::Node,
        set: |config, text| {
            value::span_or_millis(text, 1_000..=86_400_000).map(|span| config.shard_timeout = span)
        },
        show: |config| Some(value::shown_span(config.shard_timeout)),
    },
    Setting {
        key: "shard-spawn-delay",
        env: &["SHARD_SPAWN_DELAY"],
        placeholder: "TIME",
        help: "Extra time between two identifies, in ms or such as 2s",
        expected: "milliseconds, or a time such as 2s, from 0 to 10min",
        default: Some("0"),
        scope: Scope::Node,
        set: |config, text| {
            value::span_or_millis(text, 0..=600_000).map(|span| config.shard_spawn_delay = span)
        },
        show: |config| Some(value::shown_span(config.shard_spawn_delay)),
    },
    notify::AFTER,
    notify::MENTION,
    Setting {
        key: "log-format",
        env: &["APOLO_LOG_FORMAT"],
        placeholder: "FORMAT",
        help: "Format of log lines: text or json",
        expected: "text or json",
        default: Some("text"),
        scope: Scope::Node,
        set: |config, text| value::log_format(text).map(|format| config.log_format = format),
        show: |config| Some(config.log_format.as_str().to_owned()),
    },
    Setting {
        key: SettingKey::LogLevel.as_str(),
        env: &["APOLO_LOG", "RUST_LOG"],
        placeholder: "LEVEL",
        help: "Log level, or directives such as info,apolo::gateway=debug",
        expected: "off, error, warn, info, debug or trace, or directives such as info,apolo::gateway=debug",
        default: Some("info"),
        scope: Scope::Node,
        set: |config, text| value::log_level(text).map(|level| config.log_level = level),
        show: |config| Some(config.log_level.clone()),
    },
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_default_can_be_set() {
        for setting in SETTINGS {
            if let Some(text) = setting.default {
                assert_eq!((setting.set)(&mut Config::default(), text), Ok(()), "{}", setting.key);
            }
        }
    }

    #[test]
    fn every_displayed_setting_parses_back_to_the_same_value() {
        let mut config = Config::default();
        for (key, text) in [("presence", "idle: watching the clock"), ("peers", "a,b:1")] {
            (Setting::of(key).unwrap().set)(&mut config, text).unwrap();
        }

        for setting in SETTINGS.iter().filter(|setting| setting.key != "name") {
            let Some(shown) = (setting.show)(&config) else { continue };
            let mut again = Config::default();

            assert_eq!((setting.set)(&mut again, &shown), Ok(()), "{} = {shown}", setting.key);
            assert_eq!((setting.show)(&again), Some(shown), "{}", setting.key);
        }
    }

    #[test]
    fn no_name_is_used_twice() {
        let mut keys = BTreeSet::new();
        let mut variables = BTreeSet::new();

        for setting in SETTINGS {
            assert!(keys.insert(setting.key), "{}", setting.key);
            for name in setting.env {
                assert!(variables.insert(name), "{name}");
            }
        }
    }
}
