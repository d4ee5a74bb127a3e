//! The settings for the messages to the bot's owner.

use std::fmt;

use thiserror::Error;
use url::Url;

use super::{ConfigError, Environment, Scope, Setting, secret, value};
use crate::model::{Mention, Token};

/// The variable for the webhook's URL. With `_FILE`, it names a file with the URL.
#[doc(hidden)]
pub const NOTIFY_URL_VARIABLE: &str = "APOLO_NOTIFY_URL";

pub(super) const AFTER: Setting = Setting {
    key: "notify-after",
    env: &["APOLO_NOTIFY_AFTER"],
    placeholder: "TIME",
    help: "How long a trouble must last before the webhook in APOLO_NOTIFY_URL is told",
    expected: "a time such as 2min, from 5s to 1h",
    default: Some("2m"),
    scope: Scope::Node,
    set: |config, text| value::span(text, 5_000..=3_600_000).map(|span| config.notify_after = span),
    show: |config| Some(value::shown_span(config.notify_after)),
};

pub(super) const MENTION: Setting = Setting {
    key: "notify-mention",
    env: &[MENTION_VARIABLE],
    placeholder: "WHOM",
    help: "Whom the webhook's messages ping: user:ID or role:ID",
    expected: "user:ID or role:ID; another value only causes a warning",
    default: None,
    scope: Scope::Node,
    set: |config, text| {
        config.notify_mention = Some(Mention::parse(text));
        Ok(())
    },
    show: |config| Some(config.notify_mention?.ok()?.to_string()),
};

pub(super) const MENTION_VARIABLE: &str = "APOLO_NOTIFY_MENTION";

/// A wrong mention must not keep the bot from starting. The value is not repeated, because it may be a misplaced secret.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("{MENTION_VARIABLE} is neither user:ID nor role:ID, so messages ping no one")]
pub struct WrongMention;

impl WrongMention {
    /// What to do.
    pub const FIX: &str = "turn on Discord's Developer Mode, copy the ID of a user or a role, and write it like user:80351110224678912";
}

impl Mention {
    pub(super) fn parse(text: &str) -> Result<Self, WrongMention> {
        // Docker's --env-file keeps a comment as a part of the value.
        let text = text.split_once(" #").map_or(text, |(value, _)| value);
        let (kind, id) = text.split_once(':').ok_or(WrongMention)?;
        // Discord refuses the whole message if an id is no positive number of 63 bits.
        let id = id.trim().parse::<i64>().ok().filter(|id| *id > 0).ok_or(WrongMention)?;
        match kind.trim().to_ascii_lowercase().as_str() {
            "user" => Ok(Self::User(id.cast_unsigned())),
            "role" => Ok(Self::Role(id.cast_unsigned())),
            _ => Err(WrongMention),
        }
    }
}

impl fmt::Display for Mention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(id) => write!(f, "user:{id}"),
            Self::Role(id) => write!(f, "role:{id}"),
        }
    }
}

/// The URL of a webhook. It is a secret, so it has no `Display`, and `Debug` hides it.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct NotifyUrl(Token);

impl NotifyUrl {
    /// The URL in the environment, or in the file that it names.
    pub(super) fn read(environment: &Environment) -> Result<Option<Self>, ConfigError> {
        let Some(text) = secret::read(environment, NOTIFY_URL_VARIABLE)? else { return Ok(None) };
        if Url::parse(text.expose()).is_ok_and(|url| matches!(url.scheme(), "http" | "https")) {
            return Ok(Some(Self(text)));
        }
        let origin = secret::origin(environment, NOTIFY_URL_VARIABLE).expect("it was read there");
        Err(ConfigError::Secret { origin, problem: "is no HTTP URL".to_owned() })
    }

    /// Use it only for the request.
    pub fn expose(&self) -> Url {
        Url::parse(self.0.expose()).expect("it was checked when it was read")
    }

    /// Its text as it was given, which must be hidden in the bot's output.
    pub const fn secret(&self) -> &Token {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, Sources, dot_env, load};

    const URL: &str = "https://example.test/api/webhooks/1/s3cret?thread_id=2";

    fn read(text: &str) -> Result<Option<NotifyUrl>, ConfigError> {
        NotifyUrl::read(&[(NOTIFY_URL_VARIABLE, text)].into_iter().collect())
    }

    #[test]
    fn only_an_http_url_is_taken_and_no_error_repeats_it() {
        let url = read(URL).unwrap().unwrap();
        assert_eq!(url.expose().as_str(), URL);
        assert!(!format!("{url:?}").contains("s3cret"));

        for wrong in ["example.test/s3cret", "ftp://example.test/s3cret", "https://a/ s3cret"] {
            let error = read(wrong).unwrap_err().to_string();
            assert!(error.contains(NOTIFY_URL_VARIABLE) && !error.contains("s3cret"), "{error}");
        }
    }

    fn loaded(mention: &str) -> Config {
        let environment = [(MENTION_VARIABLE, mention)].into_iter().collect();
        load(&Sources { environment, ..Sources::default() }).unwrap().config
    }

    #[test]
    fn a_mention_is_one_user_or_role_and_a_wrong_one_is_no_error() {
        assert_eq!(loaded("user:12").notify_mention, Some(Ok(Mention::User(12))));
        assert_eq!(loaded("Role: 34 # admins").notify_mention, Some(Ok(Mention::Role(34))));
        assert_eq!(loaded("").notify_mention, None);

        for wrong in
            ["12", "@everyone", "user:me", "user:0", "user:1,user:2", "role:9223372036854775808"]
        {
            assert_eq!(loaded(wrong).notify_mention, Some(Err(WrongMention)), "{wrong}");
        }
    }

    #[test]
    fn the_bots_dot_env_has_the_mention_unless_it_is_set() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(".env");
        std::fs::write(&path, "APOLO_NOTIFY_MENTION=role:7").unwrap();

        for (set, found) in [("", Mention::Role(7)), ("user:1", Mention::User(1))] {
            let mut config = loaded(set);
            assert_eq!(dot_env::ignored_settings(&path, &config), [""; 0]);

            config.find_webhook(&path).unwrap();

            assert_eq!(config.notify_mention, Some(Ok(found)));
        }
    }

    #[test]
    fn the_bots_dot_env_may_have_the_url_or_name_its_file() {
        let folder = tempfile::tempdir().unwrap();
        let [path, file] = [".env", "url"].map(|name| folder.path().join(name));
        std::fs::write(&file, URL).unwrap();
        let found = |text: String| {
            std::fs::write(&path, text).unwrap();
            dot_env::notify_url(&path).map(|found| found.map(|url| url.expose().to_string()))
        };

        assert_eq!(found(format!("APOLO_NOTIFY_URL={URL} # ours")).unwrap().unwrap(), URL);
        assert_eq!(
            found(format!("APOLO_NOTIFY_URL_FILE={}", file.display())).unwrap().unwrap(),
            URL
        );
        assert_eq!(found("APOLO_NOTIFY_URL=".to_owned()).unwrap(), None);
        let error = found("APOLO_NOTIFY_URL=yes".to_owned()).unwrap_err().to_string();
        assert!(error.contains(".env") && error.contains("no HTTP URL"), "{error}");
    }
}
