//! The settings file: a TOML table with the keys of the settings.

use std::{collections::BTreeMap, path::Path};

use toml::de::{DeTable, DeValue};

use crate::model::text;

use super::{
    ConfigError, ERRORS_SHOWN_MAX, Origin, SETTINGS, Setting, error::closest,
    removed::RemovedSetting, secret,
};

/// Values by key, each with the line where it was found.
pub(super) type Texts = BTreeMap<&'static str, (String, Origin)>;

/// The maximum size. A settings file has about a page, so a larger file is probably the wrong one.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Reads the file at `path`. `named` says where the path came from. Errors are added to `errors`.
pub(super) fn read(path: &Path, named: &Origin, errors: &mut Vec<ConfigError>) -> Texts {
    match text::read(path, FILE_BYTES_MAX) {
        Ok(text) => parse(path, &text, errors),
        Err(reason) => {
            let origin = named.clone();
            errors.push(ConfigError::File { path: path.to_owned(), reason, origin });
            Texts::new()
        }
    }
}

/// Whether the text has lines such as `NAME=value`, for a shell or Docker.
fn is_environment(text: &str) -> bool {
    let mut lines =
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let is_name = |name: &str| {
        name.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_')
    };
    lines.all(|line| {
        let line = line.strip_prefix("export ").unwrap_or(line);
        line.split_once('=').is_some_and(|(name, _)| !name.is_empty() && is_name(name.trim_end()))
    })
}

/// A character that TOML allows only in quotes, such as a no-break space. It often looks like a valid one.
fn unquoted_letter(line: &str) -> Option<char> {
    line.split(['"', '\'', '#']).next()?.chars().find(|letter| !letter.is_ascii())
}

pub(super) fn parse(path: &Path, text: &str, errors: &mut Vec<ConfigError>) -> Texts {
    let mut texts = Texts::new();
    let table = match DeTable::parse(text) {
        Ok(table) => table.into_inner(),
        Err(error) => {
            // The parser's own message quotes the line, which may contain a secret.
            let line = error.span().map_or(1, |span| line_of(text, span.start));
            let mut reason = format!("line {line}: {}", error.message());
            if let Some(letter) = text.lines().nth(line - 1).and_then(unquoted_letter) {
                let code = u32::from(letter);
                reason +=
                    &format!("; the line has the character U+{code:04X} outside plain quotes");
            }
            if is_environment(text) {
                reason.push_str(
                    "; it looks like a .env file: load it into the environment instead (`set -a; . FILE`, or Docker's --env-file)",
                );
            }
            errors.push(ConfigError::Syntax { path: path.to_owned(), reason });
            return texts;
        }
    };
    let ends: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
    for (key, value) in table {
        let line = 1 + ends.partition_point(|end| *end < key.span().start);
        let origin = Origin::File { path: path.to_owned(), line };
        let key = key.into_inner().into_owned();
        if let Some(variable) = secret::variable_for(&key) {
            errors.push(ConfigError::SecretOutsideEnvironment { name: key, origin, variable });
            continue;
        }
        if let Some(removed) = RemovedSetting::of(&key) {
            errors.push(removed.refusal(origin));
            continue;
        }
        let Some(setting) = Setting::of(&key) else {
            // Further errors are not shown, so they need no suggestion.
            let is_shown = errors.len() < ERRORS_SHOWN_MAX;
            let settings = SETTINGS.iter().map(|setting| setting.key);
            let closest = if is_shown { closest(&key, settings) } else { None };
            errors.push(ConfigError::UnknownKey { key, origin, closest });
            continue;
        };
        let value = value.into_inner();
        // Texts for people have commas of their own.
        match plain(&value, if setting.key == "hold-notes" { "|" } else { "," }) {
            Some(text) => drop(texts.insert(setting.key, (text, origin))),
            None => errors.push(ConfigError::WrongKind { key, kind: value.type_str(), origin }),
        }
    }
    texts
}

/// A value in the form of a flag's value. A list becomes text with this separator.
fn plain(value: &DeValue<'_>, separator: &str) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.clone().into_owned()),
        DeValue::Integer(number) if number.radix() == 10 => Some(number.as_str().to_owned()),
        DeValue::Integer(number) => {
            u64::from_str_radix(number.as_str(), number.radix()).ok().map(|n| n.to_string())
        }
        DeValue::Float(number) => Some(number.as_str().to_owned()),
        DeValue::Boolean(truth) => Some(truth.to_string()),
        DeValue::Array(values) => {
            let words: Option<Vec<_>> =
                values.iter().map(|word| plain(word.get_ref(), separator)).collect();
            words.map(|words| words.join(separator))
        }
        DeValue::Datetime(_) | DeValue::Table(_) => None,
    }
}

fn line_of(text: &str, at: usize) -> usize {
    1 + text.as_bytes().iter().take(at).filter(|byte| **byte == b'\n').count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> (Texts, Vec<String>) {
        let mut errors = Vec::new();
        let texts = parse(Path::new("apolo.toml"), text, &mut errors);
        (texts, errors.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn numbers_texts_and_lists_become_texts_with_their_line() {
        let (texts, errors) =
            parsed("total-shards = 1_6\n\nintents = [\"GUILDS\", \"GUILD_MESSAGES\"]\n");

        assert!(errors.is_empty(), "{errors:?}");
        assert_eq!(texts["total-shards"].0, "16");
        assert_eq!(texts["intents"].0, "GUILDS,GUILD_MESSAGES");
        assert_eq!(texts["intents"].1.to_string(), "from apolo.toml, line 3");
    }

    #[test]
    fn a_file_of_a_hundred_thousand_wrong_lines_is_read_at_once() {
        let text: String = (0..100_000).map(|nth| format!("k{nth} = 1\n")).collect();
        let mut errors = Vec::new();

        parse(Path::new("apolo.toml"), &text, &mut errors);

        assert_eq!(errors.len(), 100_000);
        let shown = crate::config::ConfigErrors(errors).to_string();
        assert_eq!(shown.lines().count(), ERRORS_SHOWN_MAX + 1);
        assert!(shown.ends_with("\nand 99980 more"), "{shown}");
    }

    #[test]
    fn unknown_keys_tables_and_secrets_are_each_an_error() {
        let (texts, errors) =
            parsed("data_dir = 'a'\ntoken = 's3cret'\n[http-addr]\nport = 3000\n");

        assert!(texts.is_empty());
        assert_eq!(errors.len(), 3, "{errors:?}");
        assert!(errors.iter().all(|error| !error.contains("s3cret")), "{errors:?}");
    }

    #[test]
    fn code_fences_and_curly_quotes_are_refused_with_their_line_and_cause() {
        for (line, cause) in
            [("```", "expected `=`"), ("name = “a”", "U+201C"), ("name =\u{a0}'a'", "U+00A0")]
        {
            let (texts, errors) = parsed(&format!("expect = 3\n{line}"));

            assert!(texts.is_empty());
            assert!(errors[0].contains("line 2") && errors[0].contains(cause), "{errors:?}");
        }
    }

    #[test]
    fn a_file_for_the_environment_is_named_as_one() {
        let (_, errors) = parsed("# bot\nDISCORD_TOKEN=s3cret\nTOTAL_SHARDS=2\n");

        assert!(errors[0].contains("looks like a .env file"), "{errors:?}");
    }

    #[test]
    fn a_syntax_error_names_the_line_and_shows_none_of_the_text() {
        let (_, errors) = parsed("name = 'a'\nDISCORD_TOKEN = s3cret\n");

        assert_eq!(errors.len(), 1);
        assert!(errors[0].contains("line 2"), "{errors:?}");
        assert!(!errors[0].contains("s3cret"), "{errors:?}");
    }
}
