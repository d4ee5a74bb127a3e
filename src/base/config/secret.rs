//! Secrets. They are read only from the environment, or from files that it names.

use std::path::PathBuf;

use crate::model::{Token, text};

use super::{ConfigError, Environment, NOTIFY_URL_VARIABLE, Origin, value};

/// The variable for the bot's token. With `_FILE`, it names a file with the token.
pub(super) const DISCORD_TOKEN: &str = "DISCORD_TOKEN";
/// The variable for the API's token. With `_FILE`, it names a file with the token.
pub(super) const API_TOKEN: &str = "APOLO_API_TOKEN";

/// The variable for the token of consumers. With `_FILE`, it names a file with the token.
pub(super) const BOT_TOKEN: &str = "APOLO_BOT_TOKEN";

/// With `_FILE`, this variable names a file with a join token. It is not used without `_FILE`, because a join token is
/// only read from a file.
pub(super) const JOIN_TOKEN: &str = "APOLO_JOIN_TOKEN";

/// The maximum size of a file with a secret. A token has less than 100 bytes, so a larger file is the wrong one.
const FILE_BYTES_MAX: u64 = 64 * 1024;

/// The variable to use instead, if `key` looks like a secret. `key` is from a file or a flag.
pub(super) fn variable_for(key: &str) -> Option<&'static str> {
    let key = key.to_ascii_lowercase().replace('_', "-");
    match key.as_str() {
        "token" | "bot-token" | "discord-token" => Some(DISCORD_TOKEN),
        "apolo-bot-token" => Some(BOT_TOKEN),
        "api-token" | "apolo-api-token" => Some(API_TOKEN),
        "join-token" | "apolo-join-token" => Some(JOIN_TOKEN),
        "notify-url" | "apolo-notify-url" => Some(NOTIFY_URL_VARIABLE),
        _ => None,
    }
}

/// Common names for a bot's token in `.env` files and in the configurations of other libraries, the clearest first.
pub(super) const BOT_TOKEN_NAMES: &[&str] =
    &[DISCORD_TOKEN, "DISCORD_BOT_TOKEN", "TOKEN", "BOT_TOKEN", "CLIENT_TOKEN"];

/// The secret in `variable`, or in the file that `variable` with `_FILE` names.
pub(super) fn read(
    environment: &Environment,
    variable: &'static str,
) -> Result<Option<Token>, ConfigError> {
    let from_file = format!("{variable}_FILE");
    let not_unicode = |name: &str| ConfigError::NotUnicode { variable: name.to_owned() };
    let given = environment.value(variable).map_err(|_| not_unicode(variable))?;
    let path = environment.value(&from_file).map_err(|_| not_unicode(&from_file))?;
    match (given, path) {
        (None, None) => Ok(None),
        (Some(_), Some(_)) => Err(ConfigError::SecretTwice { variable }),
        (Some(given), None) => parse(given, Origin::Environment(variable.to_owned())).map(Some),
        (None, Some(path)) => {
            let path = PathBuf::from(path);
            let read = value::expand_home(path.clone())
                .map_err(|invalid| format!("its name {}", invalid.problem))
                .and_then(|path| text::read(&path, FILE_BYTES_MAX));
            let origin = Origin::SecretFile { variable: from_file, path };
            match read {
                Ok(text) => parse(&text, origin).map(Some),
                Err(reason) => {
                    let problem = format!("can't be read: {reason}");
                    Err(ConfigError::Secret { origin, problem })
                }
            }
        }
    }
}

/// Where the secret comes from, if it is set.
pub(super) fn origin(environment: &Environment, variable: &str) -> Option<Origin> {
    let set = |name: &str| environment.value(name).ok().flatten();
    if set(variable).is_some() {
        return Some(Origin::Environment(variable.to_owned()));
    }
    let from_file = format!("{variable}_FILE");
    let path = value::path(set(&from_file)?).ok()?;
    Some(Origin::SecretFile { variable: from_file, path })
}

fn parse(text: &str, origin: Origin) -> Result<Token, ConfigError> {
    let text = text::trimmed(text);
    // A line of a `.env` file would pass as a token. The sign alone proves nothing, because Base64 ends with it.
    let has_name = text.split_once('=').is_some_and(|(name, _)| is_name_of_token(name.trim_end()));
    let problem = match Token::parse(text) {
        _ if has_name => "has a variable's name before the token",
        Some(token) => return Ok(token),
        None if text.is_empty() => "is empty",
        None if text.contains('\n') => "has several lines",
        None => "contains white space, or characters other than ASCII",
    };
    Err(ConfigError::Secret { origin, problem: problem.to_owned() })
}

fn is_name_of_token(text: &str) -> bool {
    text.chars().all(|letter| letter.is_ascii_alphanumeric() || matches!(letter, '_' | ' '))
        && text.to_ascii_uppercase().ends_with("TOKEN")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_with_a_token_in_its_query_is_no_line_of_a_dot_env_file() {
        let accepts = |text| parse(text, Origin::Default).is_ok();

        assert!(accepts("https://push.example/message?token=abc"));
        assert!(!accepts("DISCORD_TOKEN=a.b.c"));
    }
}
