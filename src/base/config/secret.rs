//! Secrets. They are read only from the environment, or from files that it names.

use std::path::{Path, PathBuf};

use crate::model::{Token, text};

use super::{ConfigError, Environment, Origin};

/// The variable for the bot's token. With `_FILE`, it names a file with the token.
pub(super) const DISCORD_TOKEN: &str = "DISCORD_TOKEN";
/// The variable for the API's token. With `_FILE`, it names a file with the token.
pub(super) const API_TOKEN: &str = "APOLO_API_TOKEN";

/// The variable for the token of consumers. With `_FILE`, it names a file with the token.
pub(super) const BOT_TOKEN: &str = "APOLO_BOT_TOKEN";

/// With `_FILE`, this variable names a file with a join token. It is not used without `_FILE`, because a join token is
/// only read from a file.
pub(super) const JOIN_TOKEN: &str = "APOLO_JOIN_TOKEN";

/// The maximum size of a file with a secret. A token has less than 100 bytes, but the file may contain other settings
/// too.
const FILE_BYTES_MAX: u64 = 64 * 1024;

/// The variable to use instead, if `key` looks like a secret. `key` is from a file or a flag.
pub(super) fn variable_for(key: &str) -> Option<&'static str> {
    let key = key.to_ascii_lowercase().replace('_', "-");
    match key.as_str() {
        "token" | "bot-token" | "discord-token" => Some(DISCORD_TOKEN),
        "apolo-bot-token" => Some(BOT_TOKEN),
        "api-token" | "apolo-api-token" => Some(API_TOKEN),
        "join-token" | "apolo-join-token" => Some(JOIN_TOKEN),
        _ => None,
    }
}

/// Common names for a bot's token in `.env` files and in the configurations of other libraries.
const BOT_TOKEN_NAMES: &[&str] =
    &[DISCORD_TOKEN, "TOKEN", "BOT_TOKEN", "DISCORD_BOT_TOKEN", "CLIENT_TOKEN"];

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
        (Some(given), None) => {
            parse(given, variable, Origin::Environment(variable.to_owned())).map(Some)
        }
        (None, Some(path)) => {
            let path = PathBuf::from(path);
            let read = text::read(&path, FILE_BYTES_MAX);
            let origin = Origin::SecretFile { variable: from_file, path };
            match read {
                Ok(text) => parse(&text, variable, origin).map(Some),
                Err(reason) => {
                    let problem = format!("can't be read: {reason}");
                    Err(ConfigError::Secret { origin, problem })
                }
            }
        }
    }
}

/// The bot's token in a `.env` file, if the file exists and has one.
pub(super) fn in_dot_env(path: &Path) -> Result<Option<Token>, ConfigError> {
    if !path.is_file() {
        return Ok(None);
    }
    let text = text::read(path, FILE_BYTES_MAX).map_err(|reason| ConfigError::Secret {
        origin: Origin::File { path: path.to_owned(), line: 1 },
        problem: format!("can't be read: {reason}"),
    })?;
    Ok(among_variables(&text))
}

/// The bot's token among the variables of a `.env` file. A general name, such as `TOKEN`, may have the secret of
/// another service, so its value must have the three parts of Discord's tokens.
fn among_variables(text: &str) -> Option<Token> {
    let last_of = |name: &str| text.lines().rev().find_map(|line| text::assigned(line, &[name]));
    let is_discords = |token: &Token| {
        token.expose().split('.').count() == 3 && !token.expose().starts_with(JSON_WEB_TOKEN)
    };
    let mut found = BOT_TOKEN_NAMES.iter().filter_map(|name| {
        let token = Token::parse(last_of(name)?)?;
        (name.starts_with("DISCORD_") || is_discords(&token)).then_some(token)
    });
    found.next()
}

/// The beginning of JSON Web Tokens, which have three parts too.
const JSON_WEB_TOKEN: &str = "eyJ";

/// Where the secret comes from, if it is set.
pub(super) fn origin(environment: &Environment, variable: &str) -> Option<Origin> {
    let set = |name: &str| environment.value(name).ok().flatten();
    if set(variable).is_some() {
        return Some(Origin::Environment(variable.to_owned()));
    }
    let from_file = format!("{variable}_FILE");
    let path = PathBuf::from(set(&from_file)?);
    Some(Origin::SecretFile { variable: from_file, path })
}

fn parse(text: &str, variable: &'static str, origin: Origin) -> Result<Token, ConfigError> {
    let names: &[&str] = if variable == DISCORD_TOKEN { BOT_TOKEN_NAMES } else { &[variable] };
    let token = text::secret(text, names).and_then(|secret| {
        let problem = || "contains white space, or characters other than ASCII".to_owned();
        Token::parse(secret).ok_or_else(problem)
    });
    token.map_err(|problem| ConfigError::Secret { origin, problem })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_bots_token_is_taken_from_a_dot_env_file() {
        let found = |text| among_variables(text).map(|token| token.expose().to_owned());

        assert_eq!(found("TOKEN=x.y.z\nexport DISCORD_TOKEN='a.b.c'\r\n").unwrap(), "a.b.c");
        assert_eq!(found("# DISCORD_TOKEN=old\nBOT_TOKEN = a.b.c # mine").unwrap(), "a.b.c");
        for other in ["DATABASE=secret", "TOKEN=ghp_secret", "TOKEN=eyJ.b.c", "DISCORD_TOKEN="] {
            assert_eq!(found(other), None, "{other}");
        }
    }
}
