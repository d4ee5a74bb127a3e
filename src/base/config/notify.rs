//! The settings for the messages to the bot's owner.

use url::Url;

use super::{ConfigError, Environment, Scope, Setting, secret, value};
use crate::model::Token;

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
    use crate::config::dot_env;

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

    #[test]
    fn the_bots_dot_env_may_have_the_url_or_name_its_file() {
        let folder = tempfile::tempdir().unwrap();
        let [path, file] = [".env", "url"].map(|name| folder.path().join(name));
        std::fs::write(&file, URL).unwrap();
        let found = |text: String| {
            std::fs::write(&path, text).unwrap();
            dot_env::notify_url(&path).map(|it| it.map(|url| url.expose().to_string()))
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
