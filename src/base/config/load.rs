//! Reads a [`Config`] from its sources.

use std::{collections::BTreeSet, path::PathBuf};

use crate::data_dir;
use crate::model::text;

use super::{
    Config, ConfigError, ConfigErrors, Environment, Invalid, NOTIFY_URL_VARIABLE, NotifyUrl,
    Origin, SETTINGS, Setting, Sources,
    error::closest,
    file::{self, Texts},
    removed::REMOVED_SETTINGS,
    secret, value,
};

/// A configuration, with warnings for the operator.
#[derive(Debug)]
pub struct Loaded {
    /// The configuration.
    pub config: Config,
    /// Warnings, such as settings that are ignored.
    pub warnings: Vec<String>,
}

/// The environment variables for secrets.
pub const SECRETS: [&str; 3] = [secret::DISCORD_TOKEN, secret::API_TOKEN, secret::BOT_TOKEN];

/// The environment variable that names the settings file, like `--config`.
const FILE_VARIABLE: &str = "APOLO_CONFIG";

/// The environment variable that names the node for `apolo exec`, and for the scripts that it loads into a bot.
#[doc(hidden)]
pub const GATEWAY_URL_VARIABLE: &str = "APOLO_GATEWAY_URL";

/// The environment variable that names the WebSocket API for apolo-client.
#[doc(hidden)]
pub const BOT_URL_VARIABLE: &str = "APOLO_BOT_URL";

/// Reads and checks the whole configuration.
///
/// # Errors
///
/// [`ConfigErrors`] with all errors, not only the first.
pub fn load(sources: &Sources) -> Result<Loaded, ConfigErrors> {
    let environment = &sources.environment;
    let mut errors = Vec::new();
    let texts = match file_of(sources, &mut errors) {
        Some((path, named)) => file::read(&path, &named, &mut errors),
        None => Texts::new(),
    };

    let mut config = Config::default();
    for setting in SETTINGS {
        if let Some((text, origin)) = nearest(setting, sources, &texts, &mut errors) {
            match set(setting, &mut config, &text) {
                Ok(()) => drop(config.origins.insert(setting.key, origin)),
                Err(invalid) => {
                    let text = if invalid.secret { String::new() } else { text };
                    let invalid = Box::new(invalid);
                    errors.push(ConfigError::Invalid { key: setting.key, text, origin, invalid });
                }
            }
        }
    }
    let mut keep = |secret: Result<_, _>| {
        secret.unwrap_or_else(|error| {
            errors.push(error);
            None
        })
    };
    config.token = keep(secret::read(environment, secret::DISCORD_TOKEN));
    config.api_token = keep(secret::read(environment, secret::API_TOKEN));
    config.bot_token = keep(secret::read(environment, secret::BOT_TOKEN));
    config.notify_url =
        NotifyUrl::read(environment).map_err(|error| errors.push(error)).ok().flatten();
    let secrets = SECRETS.into_iter().chain([NOTIFY_URL_VARIABLE]);
    let secrets = secrets.filter_map(|name| Some((name, secret::origin(environment, name)?)));
    config.origins.extend(secrets);
    if config.name.is_empty() {
        config.name = host_name();
        config.origins.insert("name", Origin::Host);
    }
    errors.extend(removed_variables(environment));
    errors.extend(conflict(&config));

    if errors.is_empty() {
        let mut warnings = warnings(&config, environment);
        warnings.extend(place(&mut config));
        Ok(Loaded { config, warnings })
    } else {
        Err(ConfigErrors(errors))
    }
}

/// Sets a value. If it is refused, it is tried again without a comment at its end, because Docker's --env-file treats a
/// comment as a part of the value.
fn set(setting: &Setting, config: &mut Config, text: &str) -> Result<(), Invalid> {
    (setting.set)(config, text).or_else(|invalid| match text.split_once(" #") {
        Some((value, _)) => (setting.set)(config, text::trimmed(value)).map_err(|_| invalid),
        None => Err(invalid),
    })
}

fn file_of(sources: &Sources, errors: &mut Vec<ConfigError>) -> Option<(PathBuf, Origin)> {
    let (path, origin) = if let Some(path) = &sources.file {
        // In a script with Windows line endings, the name ends with a carriage return.
        let path = path.to_str().map_or_else(|| path.clone(), |path| text::trimmed(path).into());
        (path, Origin::Flag("config"))
    } else if let Ok(path) = sources.environment.value(FILE_VARIABLE) {
        (PathBuf::from(path?), Origin::Environment(FILE_VARIABLE.to_owned()))
    } else {
        errors.push(ConfigError::NotUnicode { variable: FILE_VARIABLE.to_owned() });
        return None;
    };
    match value::expand_home(path.clone()) {
        Ok(path) => Some((path, origin)),
        Err(Invalid { problem, .. }) => {
            errors.push(ConfigError::File { path, reason: format!("its name {problem}"), origin });
            None
        }
    }
}

/// The value from the first source that has one: flag, environment variable, file.
fn nearest(
    setting: &Setting,
    sources: &Sources,
    file: &Texts,
    errors: &mut Vec<ConfigError>,
) -> Option<(String, Origin)> {
    if let Some(text) = sources.flags.get(setting.key) {
        return Some((text::trimmed(text).to_owned(), Origin::Flag(setting.key)));
    }
    for name in setting.env {
        match sources.environment.value(name) {
            Ok(Some(text)) => {
                return Some((text.to_owned(), Origin::Environment((*name).to_owned())));
            }
            Ok(None) => {}
            Err(_) => {
                errors.push(ConfigError::NotUnicode { variable: (*name).to_owned() });
                return None;
            }
        }
    }
    let (text, origin) = file.get(setting.key)?;
    Some((text::trimmed(text).to_owned(), origin.clone()))
}

fn removed_variables(environment: &Environment) -> impl Iterator<Item = ConfigError> {
    REMOVED_SETTINGS.iter().filter_map(|removed| {
        let variable = removed.variable?;
        let is_set = environment.value(variable) != Ok(None);
        is_set.then(|| removed.refusal(Origin::Environment(variable.to_owned())))
    })
}

fn conflict(config: &Config) -> Option<ConfigError> {
    let Config { health_check_interval: interval, shard_timeout: timeout, .. } = config;
    (timeout < interval).then(|| {
        let interval_from = config.origin("health-check-interval");
        let timeout_from = config.origin("shard-timeout");
        ConfigError::Conflict(format!(
            "shard-timeout = {timeout:?} ({timeout_from}) is shorter than health-check-interval = {interval:?} ({interval_from}): a shard would count as dead before its first health check; raise shard-timeout"
        ))
    })
}

/// Finds the directory of the node's files, which can be below the data directory. Returns a warning in this case.
fn place(config: &mut Config) -> Option<String> {
    let place = data_dir::locate(&config.data_dir);
    let named = std::mem::replace(&mut config.data_dir, place);
    (named != config.data_dir).then(|| {
        format!(
            "{} is open to other users, so the node keeps its files in {}",
            named.display(),
            config.data_dir.display()
        )
    })
}

fn warnings(config: &Config, environment: &Environment) -> Vec<String> {
    let mut warnings = Vec::new();
    let redis: Vec<_> = environment.names().filter(|name| name.starts_with("REDIS_")).collect();
    if !redis.is_empty() {
        warnings.push(format!(
            "{} ignored: apolo has its own storage and needs no Redis",
            redis.join(", ")
        ));
    }
    let privileged: Vec<_> = config.intents.privileged().collect();
    if !privileged.is_empty() {
        warnings.push(format!(
            "the intents {} are privileged: Discord closes shards with 4014 unless you enable them in its developer portal",
            privileged.join(", ")
        ));
    }
    if config.discord_api.scheme() == "http" && !is_loopback(&config.discord_api) {
        warnings.push(format!(
            "discord-api = {} ({}) is not encrypted, so the bot's token can be read on the way; use https",
            config.discord_api,
            config.origin("discord-api")
        ));
    }
    warnings.extend(misspelt(environment));
    warnings
}

/// Warnings about variables that look like a misspelt setting. They are not errors, because other programs set similar
/// variables: with a service called `apolo`, Kubernetes sets `APOLO_PORT`.
fn misspelt(environment: &Environment) -> Vec<String> {
    let secrets = [
        "DISCORD_TOKEN",
        "DISCORD_TOKEN_FILE",
        "APOLO_API_TOKEN",
        "APOLO_API_TOKEN_FILE",
        "APOLO_BOT_TOKEN",
        "APOLO_BOT_TOKEN_FILE",
        NOTIFY_URL_VARIABLE,
        "APOLO_NOTIFY_URL_FILE",
    ];
    let known: BTreeSet<&str> = SETTINGS
        .iter()
        .flat_map(|setting| setting.env.iter().copied())
        .chain(secrets)
        .chain([FILE_VARIABLE, BOT_URL_VARIABLE, GATEWAY_URL_VARIABLE, "APOLO_ALIVE_DIR"])
        // apolo sets these for the scripts in a bot.
        .chain(["APOLO_BOT_SHARD", "APOLO_NODE_OPTION", "APOLO_REPORTS", "APOLO_SCRIPTS"])
        // Only `build.rs` reads it, but it resembles a setting.
        .chain(["APOLO_COMMIT"])
        .collect();
    environment
        .names()
        .filter(|name| name.starts_with("APOLO_") || name.starts_with("DISCORD_"))
        .filter(|name| !known.contains(name))
        .filter_map(|name| {
            let meant = closest(name, known.iter().copied())?;
            Some(format!(
                "the environment variable {name} is not a setting of apolo; did you mean {meant}?"
            ))
        })
        .collect()
}

fn is_loopback(url: &url::Url) -> bool {
    match url.host() {
        Some(url::Host::Ipv4(ip)) => ip.is_loopback(),
        Some(url::Host::Ipv6(ip)) => ip.is_loopback(),
        Some(url::Host::Domain(domain)) => domain == "localhost",
        None => false,
    }
}

#[doc(hidden)]
pub fn host_name() -> String {
    let name = rustix::system::uname();
    let name = name.nodename().to_str().unwrap_or_default();
    value::name(name).unwrap_or_else(|_| "apolo".to_owned())
}
