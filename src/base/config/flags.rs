//! The settings as command-line flags.

use std::{collections::BTreeMap, path::PathBuf};

use clap::{Arg, ArgAction, ArgMatches, Command, parser::ValueSource, value_parser};

use super::{
    ConfigError, Environment, Origin, SETTINGS, Scope, Setting, Sources,
    removed::{REMOVED_SETTINGS, RemovedSetting},
    secret,
};

/// The flags of a command that runs a node. Flatten it into your clap command.
pub type NodeFlags = Flags<false>;

/// The flags of a command that connects to a running node. Flatten it into your clap command.
pub type ClientFlags = Flags<true>;

/// The flags that were given.
#[derive(Clone, Debug, Default)]
pub struct Flags<const CLIENT: bool> {
    texts: BTreeMap<&'static str, String>,
    file: Option<PathBuf>,
    secret: Option<&'static str>,
    removed: Option<&'static RemovedSetting>,
}

/// Flags for secrets. They are recognised only to explain why they are refused.
const SECRETS: &[&str] = &["token", "discord-token", "api-token", "join-token", "notify-url"];

impl<const CLIENT: bool> Flags<CLIENT> {
    /// The sources for [`load`](super::load).
    ///
    /// # Errors
    ///
    /// [`ConfigError::SecretOutsideEnvironment`] if a secret was given as a flag, and [`ConfigError::Removed`] for the
    /// flag of a removed setting.
    pub fn sources(self, environment: Environment) -> Result<Sources, ConfigError> {
        if let Some(removed) = self.removed {
            return Err(removed.refusal(Origin::Flag(removed.key)));
        }
        match self.secret {
            Some(name) => Err(ConfigError::SecretOutsideEnvironment {
                name: format!("--{name}"),
                origin: Origin::Flag(name),
                variable: secret::variable_for(name).unwrap_or(secret::DISCORD_TOKEN),
            }),
            None => Ok(Sources { flags: self.texts, environment, file: self.file }),
        }
    }

    /// Sets a flag, unless it was given.
    #[must_use]
    pub fn or(mut self, key: &'static str, text: impl Into<String>) -> Self {
        self.texts.entry(key).or_insert_with(|| text.into());
        self
    }

    /// Arguments that pass these settings on to another process, except those in `without`.
    #[must_use]
    pub fn words(&self, without: &[&str]) -> Vec<String> {
        let texts = self.texts.iter().filter(|(key, _)| !without.contains(*key));
        let word = |(key, text): (&&str, &String)| {
            let is_bare = SETTINGS
                .iter()
                .any(|setting| setting.key == *key && setting.placeholder.is_empty());
            if is_bare { format!("--{key}") } else { format!("--{key}={text}") }
        };
        let mut words: Vec<_> = texts.map(word).collect();
        words.extend(self.file.iter().map(|file| format!("--config={}", file.display())));
        words
    }

    /// Whether a flag was given.
    #[must_use]
    pub fn has(&self, key: &str) -> bool {
        self.texts.contains_key(key)
    }
}

impl<const CLIENT: bool> clap::Args for Flags<CLIENT> {
    fn augment_args(command: Command) -> Command {
        let config = Arg::new("config")
            .long("config")
            .value_name("FILE")
            .value_parser(value_parser!(PathBuf))
            .help(
                "TOML file with settings; its keys are the flags without `--` [env: APOLO_CONFIG]",
            );
        let removed = REMOVED_SETTINGS.iter().map(|removed| &removed.key);
        let refused = SECRETS.iter().chain(removed).map(|name| {
            Arg::new(*name).long(*name).hide(true).num_args(0..).action(ArgAction::Append)
        });
        let settings = settings(CLIENT).map(|setting| {
            let flag = Arg::new(setting.key).long(setting.key).help(help(setting));
            match setting.placeholder {
                "" => flag.action(ArgAction::Set).num_args(0).default_missing_value("on"),
                placeholder => flag.value_name(placeholder).allow_hyphen_values(true),
            }
        });
        command.args(settings).arg(config).args(refused)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<const CLIENT: bool> clap::FromArgMatches for Flags<CLIENT> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let text = |setting: &Setting| {
            Some((setting.key, matches.get_one::<String>(setting.key)?.clone()))
        };
        let given = |name: &&str| matches.value_source(name) == Some(ValueSource::CommandLine);
        Ok(Self {
            texts: settings(CLIENT).filter_map(text).collect(),
            file: matches.get_one::<PathBuf>("config").cloned(),
            secret: SECRETS.iter().copied().find(given),
            removed: REMOVED_SETTINGS.iter().find(|removed| given(&removed.key)),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

fn settings(client: bool) -> impl Iterator<Item = &'static Setting> {
    let scope = if client { Scope::Client } else { Scope::Node };
    SETTINGS.iter().filter(move |setting| setting.scope == Scope::Both || setting.scope == scope)
}

fn help(setting: &Setting) -> String {
    let default = setting.default.map(|text| format!(" [default: {text}]")).unwrap_or_default();
    format!("{}{default} [env: {}]", setting.help, setting.env.join(", "))
}

#[cfg(test)]
mod tests {
    use clap::{Args, FromArgMatches};

    use super::*;

    fn given(words: &[&str]) -> Result<Sources, ConfigError> {
        let command = NodeFlags::augment_args(Command::new("apolo"));
        let matches = command.try_get_matches_from(words).unwrap();
        NodeFlags::from_arg_matches(&matches).unwrap().sources(Environment::default())
    }

    #[test]
    fn every_given_flag_arrives_under_its_key() {
        let sources = given(&["apolo", "--http-addr", "[::]:1", "--config=a.toml"]).unwrap();

        assert_eq!(sources.flags, BTreeMap::from([("http-addr", "[::]:1".to_owned())]));
        assert_eq!(sources.file, Some(PathBuf::from("a.toml")));
    }

    #[test]
    fn the_flag_of_a_removed_setting_is_refused_with_its_upgrade_step() {
        let error = given(&["apolo", "--reshard"]).unwrap_err();

        assert_eq!(error.to_string(), "the setting reshard was removed (from the flag --reshard)");
        assert_eq!(error.advice().unwrap(), "Use the flag --new-sessions.");
    }

    #[test]
    fn a_removed_flag_is_refused_with_its_value_in_either_form() {
        for words in [&["apolo", "--discord-addr=none"][..], &["apolo", "--discord-addr", "none"]] {
            let advice = given(words).unwrap_err().advice().unwrap();

            assert!(advice.contains("--gateway-addr (port 7420)"), "{advice}");
        }
    }

    #[test]
    fn a_token_on_the_command_line_is_refused_and_not_repeated() {
        let error = given(&["apolo", "--token", "s3cret"]).unwrap_err();

        let said = format!("{error} {:?} {}", error, error.advice().unwrap());
        assert!(said.contains("DISCORD_TOKEN_FILE"), "{said}");
        assert!(!said.contains("s3cret"), "{said}");
    }
}
