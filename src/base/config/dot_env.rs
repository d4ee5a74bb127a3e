//! Finds the bot's token and the webhook's settings in the bot's `.env` file.
//!
//! Each line has the syntax of `--env-file` in Node.js and Deno: the last assignment counts, and `#` ends an unquoted value.
//! `${NAME}` and `$NAME` are expanded. A line that is no assignment is skipped, so another setting never hides the token.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    ffi::{OsStr, OsString},
    fs,
    path::{self, Path},
};

use sys_traits::BaseEnvVar;

use super::{
    Config, ConfigError, Environment, NotifyUrl, Origin, SECRETS, SETTINGS, WrongMention,
    notify::MENTION_VARIABLE, secret::BOT_TOKEN_NAMES,
};
use crate::model::{Mention, Token, text};

/// The largest file that is read. Some hold certificates.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// A reference to a longer value stands for nothing, because each line could double it. A token has less than 100 bytes.
const VALUE_BYTES_MAX: usize = 1_024;

/// The beginnings of other tokens with three parts: JSON Web Tokens, and those of `SendGrid` and Mapbox.
const OTHER_TOKENS: [&str; 4] = ["eyJ", "SG.", "pk.", "sk."];

/// How dotenvx begins the encrypted values that it keeps in the file.
const ENCRYPTED: &str = "encrypted:";

/// The bot's token, as the bot sees it after it has loaded the file.
#[doc(hidden)]
pub fn token(path: &Path, environment: &Environment) -> Result<Token, ConfigError> {
    token_with_place(path, environment).map(|(token, _)| token)
}

/// The same, and where it was found, such as `the key TOKEN in /srv/bot/.env`.
pub(super) fn token_with_place(
    path: &Path,
    environment: &Environment,
) -> Result<(Token, String), ConfigError> {
    let text = read(path).map_err(|reason| ConfigError::Secret {
        origin: Origin::File { path: path.to_owned(), line: 1 },
        problem: format!("can't be read: {reason}"),
    })?;
    let variables = variables(text.as_deref().unwrap_or_default(), environment);
    let path = path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let (name, token) = choose(&variables, environment).ok_or_else(|| {
        let names = BOT_TOKEN_NAMES.join(", ");
        let found = text.map_or_else(
            || "does not exist".to_owned(),
            |_| format!("has no Discord token in {names}, written as NAME=value"),
        );
        let unfilled = unfilled(&variables, environment);
        let unfilled = unfilled.map(|(name, why)| format!(" {name} is {why}.")).unwrap_or_default();
        ConfigError::Conflict(format!(
            "{}, and {} {found}.{unfilled} `apolo dev` needs no token",
            ConfigError::TokenMissing,
            path.display()
        ))
    })?;
    let place = match assignment(name, &variables) {
        Some((key, _)) if !matches!(environment.value(name), Ok(Some(_))) => {
            format!("the key {key} in {}", path.display())
        }
        _ => Origin::Environment(name.to_owned()).place(),
    };
    Ok((token, place))
}

/// The webhook's URL. A file that can't be read has none.
#[doc(hidden)]
pub fn notify_url(path: &Path) -> Result<Option<NotifyUrl>, ConfigError> {
    NotifyUrl::read(&written(path))
        .map_err(|error| ConfigError::Conflict(format!("in {}: {error}", path.display())))
}

/// Whom the webhook's messages ping.
pub(super) fn notify_mention(path: &Path) -> Option<Result<Mention, WrongMention>> {
    written(path).value(MENTION_VARIABLE).ok()?.map(Mention::parse)
}

fn written(path: &Path) -> Environment {
    let text = read(path).ok().flatten().unwrap_or_default();
    variables(&text, &Environment::of_process()).into_iter().collect()
}

/// The variables that may hold a real token, in the environment and in the files `.env*` and `*.env` of a folder.
#[doc(hidden)]
pub fn names_of_tokens(folder: &Path, environment: &Environment) -> BTreeSet<String> {
    let mut all = Vec::new();
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().contains(".env")
            && let Ok(Some(text)) = read(&entry.path())
        {
            all.extend(variables(&text, environment));
        }
    }
    let set = |name: &str| Some((name.to_owned(), environment.value(name).ok()??.to_owned()));
    all.extend(environment.names().filter_map(set));
    all.retain(|(name, value)| candidate(name, value).is_some() || is_real(value));
    all.into_iter().map(|(name, _)| name).collect()
}

/// The variables of apolo that only the file sets, where they have no effect. Names without `APOLO_` may be the bot's.
#[doc(hidden)]
pub fn ignored_settings(path: &Path, config: &Config) -> Vec<String> {
    let text = read(path).ok().flatten().unwrap_or_default();
    let environment = Environment::of_process();
    let is_unset = |name: &str| {
        let setting =
            SETTINGS.iter().find(|setting| setting.env.contains(&name)).map(|setting| setting.key);
        let secret = SECRETS.into_iter().find(|secret| *secret == name.trim_end_matches("_FILE"));
        setting
            .or(secret)
            .is_some_and(|key| matches!(config.origin(key), Origin::Default | Origin::Host))
            || name == "APOLO_CONFIG" && !environment.has(name)
    };
    let filled = variables(&text, &environment).into_iter().filter(|(_, value)| !value.is_empty());
    filled
        .map(|(name, _)| name)
        .filter(|name| name.starts_with("APOLO_") && name != MENTION_VARIABLE && is_unset(name))
        .collect()
}

/// The file's text. Like dotenv, this minds no comment in another encoding. A virtual environment may be called `.env`.
fn read(path: &Path) -> Result<Option<String>, String> {
    let Some(found) = fs::metadata(path).ok().filter(fs::Metadata::is_file) else {
        return Ok(None);
    };
    if found.len() > FILE_BYTES_MAX {
        return Err(format!("it has {} bytes; the maximum is {FILE_BYTES_MAX}", found.len()));
    }
    let bytes = fs::read(path).map_err(|error| error.to_string())?;
    text::decode_lossy(&bytes).map(Some)
}

/// The most likely token, with its name.
fn choose(
    variables: &BTreeMap<String, String>,
    environment: &Environment,
) -> Option<(&'static str, Token)> {
    // If the bot's own variable is not filled in, a general one probably belongs to another service.
    let is_in_doubt = unfilled(variables, environment).is_some();
    let found = BOT_TOKEN_NAMES.iter().filter_map(|name| {
        let token = candidate(name, value_of(name, variables, environment)?)?;
        (!is_in_doubt || name.starts_with("DISCORD_") || is_real(token.expose()))
            .then_some((*name, token))
    });
    // Of equal ones, the first is taken.
    found.min_by_key(|(_, token)| !is_real(token.expose()))
}

/// The first name for a token that is assigned but has no usable value, and the reason.
fn unfilled(
    variables: &BTreeMap<String, String>,
    environment: &Environment,
) -> Option<(&'static str, &'static str)> {
    BOT_TOKEN_NAMES.iter().find_map(|name| match value_of(name, variables, environment)? {
        "" => Some((*name, "empty")),
        value if value.starts_with(ENCRYPTED) => Some((*name, "encrypted")),
        value if Token::parse(value).is_none() => {
            Some((*name, "no token: it has white space, or characters other than ASCII"))
        }
        _ => None,
    })
}

/// As in dotenv, the environment wins over the file.
fn value_of<'a>(
    name: &str,
    variables: &'a BTreeMap<String, String>,
    environment: &'a Environment,
) -> Option<&'a str> {
    let written = assignment(name, variables).map(|(_, value)| value.as_str());
    environment
        .value(name)
        .ok()
        .flatten()
        .or(written)
        .or_else(|| environment.has(name).then_some(""))
}

/// The file's key for this name, in any case, and its value.
fn assignment<'a>(
    name: &str,
    variables: &'a BTreeMap<String, String>,
) -> Option<(&'a String, &'a String)> {
    let any_case = || variables.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
    variables.get_key_value(name).or_else(any_case)
}

/// The value, if the variable may be the bot's token. A general name, such as `TOKEN`, may have the secret of another
/// service, so its value must have three parts.
fn candidate(name: &str, value: &str) -> Option<Token> {
    let name = BOT_TOKEN_NAMES.iter().find(|known| known.eq_ignore_ascii_case(name))?;
    let token = Token::parse(value)?;
    let text = token.expose();
    let has_form =
        text.split('.').count() == 3 && !OTHER_TOKENS.iter().any(|prefix| text.starts_with(prefix));
    let is_plain = !text.starts_with(ENCRYPTED);
    (is_plain && (name.starts_with("DISCORD_") || has_form)).then_some(token)
}

/// Whether the value has the form of Discord's tokens. Their first part is the bot's id of 17 to 20 digits, in Base64.
#[doc(hidden)]
pub fn is_real(value: &str) -> bool {
    let parts: Vec<_> = value.trim_start_matches("Bot ").split('.').collect();
    let is_digits = |id: &str| id.bytes().step_by(4).all(|byte| matches!(byte, b'M'..=b'O'));
    matches!(parts[..], [id, _, _] if (23..=28).contains(&id.len()) && is_digits(id))
}

/// The variables that a file assigns.
pub(super) fn variables(text: &str, environment: &Environment) -> BTreeMap<String, String> {
    let known = KnownVariables { environment, written: RefCell::default() };
    // No value that apolo reads has several lines. In the whole text, a prefix such as `'` would begin one.
    for line in text.lines().map(text::trimmed) {
        deno_dotenv::parse_env_content_with_substitution_hook(&known, line, &mut |name, value| {
            known.written.borrow_mut().insert(name.trim().to_owned(), value.to_owned());
        });
    }
    known.written.into_inner()
}

/// The variables that a value may refer to: those of the environment, and then those of the lines above it.
struct KnownVariables<'a> {
    environment: &'a Environment,
    written: RefCell<BTreeMap<String, String>>,
}

impl BaseEnvVar for KnownVariables<'_> {
    fn base_env_var_os(&self, name: &OsStr) -> Option<OsString> {
        let name = name.to_str()?;
        let written = self.written.borrow();
        let set = self.environment.value(name).ok().flatten();
        let value = set.or_else(|| written.get(name).map(String::as_str))?;
        Some(if value.len() > VALUE_BYTES_MAX { OsString::new() } else { value.into() })
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    /// With the id of the simulator's bot.
    const REAL: &str = "NTY3OTYwNjIxNzkxOTYyNjE0.made.up";

    fn found(text: &str) -> Option<String> {
        let environment = [("SET", "a.b.c")].into_iter().collect();
        choose(&variables(text, &environment), &environment)
            .map(|(_, token)| token.expose().to_owned())
    }

    #[test]
    fn the_token_is_read_as_dotenv_reads_it() {
        for text in [
            "TOKEN=x.y.z\nexport DISCORD_TOKEN='a.b.c'\r\n",
            "# DISCORD_TOKEN=old\nBOT_TOKEN = a.b.c # mine",
            "TOKEN=x.y.z\nDISCORD_BOT_TOKEN=a.b.c",
            "DISCORD_TOKEN=old\nDISCORD_TOKEN=a.b.c\t# it's new",
            "DISCORD_TOKEN=a.b.c#mine",
            "no assignment\nexport token=\"a.b.c\"# \"mine\"",
            "X=b\nDISCORD_TOKEN=\"a.${X}.${UNSET}c\"",
            "SET=x.y.z\nDISCORD_TOKEN=$SET",
            "DISCORD_TOKEN=a.b.c\nKEY=\"-----BEGIN\nMIIB==\n\"",
            "PREFIX='\nDISCORD_TOKEN=a.b.c\n# don't share",
            "OPEN=\"never closed\nDISCORD_TOKEN=\"a.b.c\"",
            "A=1\n\u{feff}DISCORD_TOKEN=a.b.c",
            "STATUS=it's on\nDISCORD_TOKEN='a.b.c'",
            "PREFIX= \nDISCORD_TOKEN=a.b.c",
        ] {
            assert_eq!(found(text).as_deref(), Some("a.b.c"), "{text}");
        }
    }

    #[test]
    fn another_services_secret_is_not_taken() {
        for other in [
            "DATABASE=secret",
            "TOKEN=ghp_secret",
            "TOKEN=eyJ.b.c",
            "TOKEN=SG.b.c",
            "DISCORD_TOKEN=",
            "DISCORD_TOKEN= \nDATABASE=secret",
            "DISCORD_TOKEN=${UNSET}",
            "DISCORD_TOKEN=encrypted:abc",
        ] {
            assert_eq!(found(other), None, "{other}");
        }
        assert_eq!(found(&format!("TOKEN=x.y.z\nBOT_TOKEN={REAL}")).unwrap(), REAL);
    }

    #[test]
    fn beside_a_variable_that_is_not_filled_in_only_a_real_token_is_taken() {
        let folder = TempDir::new().unwrap();
        let path = folder.path().join(".env");
        for (line, variable, said) in [
            ("DISCORD_BOT_TOKEN=", None, "DISCORD_BOT_TOKEN is empty"),
            ("", Some(("DISCORD_BOT_TOKEN", "")), "DISCORD_BOT_TOKEN is empty"),
            ("BOT_TOKEN=${UNSET}", None, " BOT_TOKEN is empty"),
            ("DISCORD_TOKEN=encrypted:abc", None, "DISCORD_TOKEN is encrypted"),
            ("DISCORD_TOKEN=“a.b.c”", None, "DISCORD_TOKEN is no token"),
        ] {
            let beside = |other: &str| {
                fs::write(&path, format!("{line}\nTOKEN={other}")).unwrap();
                token(&path, &variable.into_iter().collect())
            };

            let error = beside("of.another.service").unwrap_err().to_string();

            assert!(error.contains(said) && !error.contains("of.another"), "{error}");
            assert_eq!(beside(REAL).unwrap().expose(), REAL);
        }
        assert_eq!(found("TOKEN=\nDISCORD_BOT_TOKEN=any").unwrap(), "any");
    }

    #[test]
    fn references_can_not_fill_the_memory() {
        assert_eq!(found(&format!("A=a\n{}TOKEN=$A", "A=$A$A\n".repeat(100))), None);
    }

    #[test]
    fn the_error_says_where_the_token_was_looked_for() {
        let folder = TempDir::new().unwrap();
        let path = folder.path().join(".env");
        let error = || token(&path, &Environment::default()).unwrap_err().to_string();

        assert!(error().contains(&format!("{} does not exist", path.display())));
        fs::write(&path, b"# caf\xe9\nKEY=secret").unwrap();

        assert!(error().contains("DISCORD_BOT_TOKEN") && !error().contains("secret"));
    }

    #[test]
    fn the_place_of_a_token_is_its_key_as_written_or_the_variable_that_wins() {
        let folder = TempDir::new().unwrap();
        let path = folder.path().join(".env");
        fs::write(&path, "bot_token=your.token.here").unwrap();
        let place = |variable: Option<(&str, &str)>| {
            token_with_place(&path, &variable.into_iter().collect()).unwrap().1
        };

        assert_eq!(place(None), format!("the key bot_token in {}", path.display()));
        assert_eq!(place(Some(("BOT_TOKEN", "a.b.c"))), "the environment variable BOT_TOKEN");
    }

    #[test]
    fn a_real_token_is_recognised_under_any_name() {
        let folder = TempDir::new().unwrap();
        let text = format!("LOGIN={REAL}\nTOKEN=ghp_secret\nHOST=a.example.org");
        fs::write(folder.path().join(".env.local"), text).unwrap();

        let names = names_of_tokens(folder.path(), &[("KEY", REAL)].into_iter().collect());

        assert_eq!(Vec::from_iter(names), ["KEY", "LOGIN"]);
    }
}
