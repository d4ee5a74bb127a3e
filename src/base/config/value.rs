//! Parsers for the values of settings.

use std::{
    env,
    net::SocketAddr,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    time::Duration,
};

use parse_size::UnitSystem;
use tracing_subscriber::EnvFilter;
use url::Url;

use crate::model::{Format, NoProfile, Profile, ShardTotal, text::trimmed};

use super::{Invalid, LogFormat};

/// Words for "no value", as several programming languages write it.
const NONE: [&str; 4] = ["none", "null", "undefined", "false"];

/// Whether the text means "no value".
pub(super) fn is_none(text: &str) -> bool {
    NONE.iter().any(|word| word.eq_ignore_ascii_case(text))
}

/// The value, or `None` if the text means "no value".
pub(super) fn or_none<T>(
    text: &str,
    parse: impl FnOnce(&str) -> Result<T, Invalid>,
) -> Result<Option<T>, Invalid> {
    if is_none(text) { Ok(None) } else { parse(text).map(Some) }
}

/// The number of shards, or `None` if apolo chooses it.
pub(super) fn shard_total_or_auto(text: &str) -> Result<Option<ShardTotal>, Invalid> {
    if text.eq_ignore_ascii_case("auto") { Ok(None) } else { or_none(text, shard_total) }
}

/// A list as text that can be parsed again. `None` for an empty list.
pub(super) fn shown(items: &[String]) -> Option<String> {
    (!items.is_empty()).then(|| items.join(","))
}

/// A time as text that can be parsed again.
pub(super) fn shown_span(span: Duration) -> String {
    humantime::format_duration(span).to_string()
}

/// The maximum length of a DNS label, because a pod's name is one.
const NAME_BYTES_MAX: usize = 63;

pub(super) fn path(text: &str) -> Result<PathBuf, Invalid> {
    if text.is_empty() { Err(Invalid::new("is empty")) } else { expand_home(text.into()) }
}

/// Replaces a `~` at the beginning with the home directory. A shell does that only at the beginning of a word, and no shell
/// reads a settings file or a unit.
#[doc(hidden)]
pub fn expand_home(path: PathBuf) -> Result<PathBuf, Invalid> {
    if !path.as_os_str().as_encoded_bytes().starts_with(b"~") {
        return Ok(path);
    }
    below_home(&path, env::home_dir(), path.exists())
}

/// `exists` says whether there is a file at the path as it is written. apolo 0.7.0 has made such folders, and a node must not
/// leave its data behind.
fn below_home(path: &Path, home: Option<PathBuf>, exists: bool) -> Result<PathBuf, Invalid> {
    let written = path.display();
    let Ok(rest) = path.strip_prefix("~") else {
        return Err(Invalid::new(format!(
            "begins with ~ but not with ~/: write the full path, or ./{written}"
        )));
    };
    let home = home.ok_or_else(|| Invalid::new("begins with ~, but HOME is not set"))?;
    let expanded = home.join(rest);
    if exists {
        return Err(Invalid::new(format!(
            "means {}, but ./{written} exists too, in a folder named ~: move that there, or write ./{written}",
            expanded.display()
        )));
    }
    Ok(expanded)
}

pub(super) fn name(text: &str) -> Result<String, Invalid> {
    let fits = (1..=NAME_BYTES_MAX).contains(&text.len());
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if fits && text.bytes().all(plain) {
        Ok(text.to_owned())
    } else {
        Err(Invalid::new("is not a valid name"))
    }
}

pub(super) fn address(text: &str) -> Result<SocketAddr, Invalid> {
    text.parse().map_err(|_| match text.strip_prefix(':').map(str::parse::<u16>) {
        Some(Ok(port)) => Invalid::new("has no IP address").instead(format!("0.0.0.0:{port}")),
        _ if text.parse::<std::net::IpAddr>().is_ok() => Invalid::new("has no port"),
        _ if text.starts_with("localhost:") => Invalid::new("is a name, not an IP address")
            .instead(text.replacen("localhost", "127.0.0.1", 1)),
        _ => Invalid::new("is not an address with a port"),
    })
}

/// Names separated by commas, or none.
pub(super) fn names_or_none(text: &str) -> Result<Vec<String>, Invalid> {
    let names = or_none(text, list)?.unwrap_or_default();
    let is_wrong = |item: &&String| name(item).is_err();
    let wrong: Vec<_> = names.iter().filter(is_wrong).map(|item| format!("{item:?}")).collect();
    if wrong.is_empty() {
        return Ok(names);
    }
    Err(Invalid::new(format!("contains invalid names: {}", wrong.join(", "))))
}

/// A base URL without a slash at the end. A URL with a user name or password is refused, and so is one with a query or
/// a fragment, which would get lost when a path is appended.
pub(super) fn base_url(text: &str) -> Result<Url, Invalid> {
    if text.contains('@') {
        return Err(Invalid::secret("contains an @, as if it held a user name or password"));
    }
    let url = Url::parse(text.trim_end_matches('/'))
        .map_err(|error| Invalid::new(format!("is not a URL ({error})")))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(Invalid::new(format!("has the scheme {}, not http or https", url.scheme())));
    }
    if url.query().is_some() || url.fragment().is_some() {
        return Err(Invalid::new("has a query or a fragment, which a base URL can't have"));
    }
    Ok(url)
}

pub(super) fn count(text: &str, range: RangeInclusive<u64>) -> Result<u64, Invalid> {
    let count: u64 = text.parse().map_err(|_| Invalid::new("is not a whole number"))?;
    if range.contains(&count) {
        Ok(count)
    } else {
        Err(Invalid::new(format!("is not between {} and {}", range.start(), range.end())))
    }
}

pub(super) fn small(text: &str, range: RangeInclusive<u64>) -> Result<usize, Invalid> {
    count(text, range).map(|count| usize::try_from(count).unwrap_or(usize::MAX))
}

pub(super) fn text(text: &str) -> Result<String, Invalid> {
    if text.is_empty() { Err(Invalid::new("is empty")) } else { Ok(text.to_owned()) }
}

/// Texts separated by commas.
pub(super) fn list(text: &str) -> Result<Vec<String>, Invalid> {
    let items: Vec<_> = text.split(',').map(trimmed).map(str::to_owned).collect();
    if items.iter().any(String::is_empty) {
        return Err(Invalid::new("has an empty entry between commas"));
    }
    Ok(items)
}

pub(super) fn shard_total(text: &str) -> Result<ShardTotal, Invalid> {
    let count: u32 = text.parse().map_err(|_| Invalid::new("is not a whole number"))?;
    ShardTotal::new(count).map_err(|_| Invalid::new("is out of range"))
}

/// A time with its units, such as `5s` or `1h 30min`. Only 0 needs none.
#[doc(hidden)]
pub fn parse_duration(text: &str) -> Result<Duration, Invalid> {
    let is_bare = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    if is_bare && text != "0" && text.parse::<f64>().is_ok() {
        return Err(Invalid::new(format!("has no unit: write {text}s, {text}min or {text}ms")));
    }
    let span = humantime::parse_duration(text).map_err(|error| {
        Invalid::new(format!("is not a time such as 30s, 15min or 2h: {error}"))
    })?;
    // humantime takes `M` for months.
    if text.contains('M') {
        let [minutes, months] = ["min", "months"].map(|unit| text.replace('M', unit));
        return Err(Invalid::new(format!("has the unclear unit M: write {minutes} or {months}")));
    }
    Ok(span)
}

/// A time with its units, in a range of milliseconds.
pub(super) fn span(text: &str, millis: RangeInclusive<u64>) -> Result<Duration, Invalid> {
    bounded(parse_duration(text)?, millis)
}

/// The same for the settings whose help says that a number means milliseconds.
pub(super) fn span_or_millis(text: &str, millis: RangeInclusive<u64>) -> Result<Duration, Invalid> {
    match text.parse() {
        Ok(number) => bounded(Duration::from_millis(number), millis),
        Err(_) => span(text, millis),
    }
}

fn bounded(span: Duration, millis: RangeInclusive<u64>) -> Result<Duration, Invalid> {
    let least = Duration::from_millis(*millis.start());
    let most = Duration::from_millis(*millis.end());
    if span < least {
        Err(Invalid::new("is too short"))
    } else if span > most {
        Err(Invalid::new("is too long"))
    } else {
        Ok(span)
    }
}

/// A number of bytes, with a unit as Kubernetes or Docker write it: `32MiB`, `32Mi`, `32MB`, `32m` or `1.5G`.
pub(super) fn size(text: &str, range: RangeInclusive<u64>) -> Result<u64, Invalid> {
    // `32MB` is decimal. `32m` is binary, as in Docker, and so is every unit with an `i`.
    let units = if text.ends_with(['b', 'B']) { UnitSystem::Decimal } else { UnitSystem::Binary };
    let bytes = parse_size::Config::new()
        .with_unit_system(units)
        .parse_size(text)
        .map_err(|_| Invalid::new("is not a number with a unit such as MiB"))?;
    if range.contains(&bytes) {
        return Ok(bytes);
    }
    let least = shown_size(*range.start());
    let most = shown_size(*range.end());
    Err(Invalid::new(format!("is not between {least} and {most}")))
}

pub(super) fn shown_size(bytes: u64) -> String {
    let units = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    let unit = units.into_iter().find(|(unit, _)| bytes.is_multiple_of(*unit));
    unit.map_or_else(|| bytes.to_string(), |(unit, name)| format!("{}{name}", bytes / unit))
}

pub(super) fn profile(text: &str) -> Result<Profile, Invalid> {
    let words = Profile::ALL.map(Profile::as_str);
    text.to_ascii_lowercase()
        .parse()
        .map_err(|error: NoProfile| Invalid::new(error.to_string()).instead_closest(text, words))
}

pub(super) fn format(text: &str) -> Result<Format, Invalid> {
    if text.parse().is_ok_and(|number| (Format::FIRST..Format::MIN).contains(&Format(number))) {
        let min = Format::MIN;
        return Err(Invalid::new(format!(
            "is too old: remove the setting under apolo 0.7.0, and wait until `apolo status --json` shows format {min}"
        )));
    }
    let range = Format::MIN.0.into()..=Format::MAX.0.into();
    count(text, range).map(|number| Format(u8::try_from(number).unwrap_or(u8::MAX)))
}

pub(super) fn switch(text: &str) -> Result<bool, Invalid> {
    match text.to_ascii_lowercase().as_str() {
        "on" | "true" | "yes" | "1" => Ok(true),
        "off" | "no" | "0" => Ok(false),
        _ if is_none(text) => Ok(false),
        _ => Err(Invalid::new("is neither on nor off")),
    }
}

pub(super) fn names_last_event(text: &str) -> Result<bool, Invalid> {
    match text.to_ascii_lowercase().as_str() {
        "checkpoint" => Ok(false),
        "last" => Ok(true),
        _ => Err(Invalid::new("is neither checkpoint nor last")),
    }
}

pub(super) fn log_format(text: &str) -> Result<LogFormat, Invalid> {
    match text.to_ascii_lowercase().as_str() {
        "text" => Ok(LogFormat::Text),
        "json" => Ok(LogFormat::Json),
        _ => Err(Invalid::new("is not a log format")),
    }
}

pub(super) fn log_level(text: &str) -> Result<String, Invalid> {
    // `EnvFilter` would treat a misspelt level as the name of a target, and no line would be logged.
    let words = text.split(',').map(str::trim);
    let levels = ["off", "error", "warn", "info", "debug", "trace"];
    for word in words.filter(|word| !word.contains(['=', '[', ':'])) {
        if !levels.contains(&word.to_ascii_lowercase().as_str()) {
            let invalid = Invalid::new(format!("has the unknown level {word:?}"));
            return Err(invalid.instead_closest(word, levels));
        }
    }
    EnvFilter::builder()
        .parse(text)
        .map(|_| text.to_owned())
        .map_err(|error| Invalid::new(format!("is not a valid log filter ({error})")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_a_clear_unit_unless_it_is_zero() {
        for (text, millis) in [("0", 0), ("1s 500ms", 1_500), ("10m", 600_000)] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for (text, problem) in [
            ("600", "has no unit: write 600s, 600min or 600ms"),
            ("1.5", "has no unit: write 1.5s, 1.5min or 1.5ms"),
            ("1h 30M", "has the unclear unit M: write 1h 30min or 1h 30months"),
        ] {
            assert_eq!(parse_duration(text).unwrap_err().problem, problem);
        }
        assert!(parse_duration("10months").is_ok());
    }

    #[test]
    fn spans_outside_their_bounds_are_refused() {
        for text in ["99", "2001", "1h", "-5", "", "18446744073709551616", "5 bananas"] {
            assert!(span_or_millis(text, 100..=2_000).is_err(), "{text:?}");
        }
    }

    #[test]
    fn a_tilde_is_the_home_directory_unless_that_is_in_doubt() {
        let expand = |path: &str, exists| below_home(path.as_ref(), Some("/home/a".into()), exists);

        assert_eq!(expand("~/apolo", false), Ok("/home/a/apolo".into()));
        assert_eq!(expand("~", false), Ok("/home/a".into()));
        assert!(expand("~/apolo", true).unwrap_err().problem.contains("./~/apolo exists too"));
        assert!(expand("~bob/apolo", false).unwrap_err().problem.contains("the full path"));
        assert!(below_home("~/apolo".as_ref(), None, false).unwrap_err().problem.contains("HOME"));
        for kept in ["./~/apolo", "a~", "/~"] {
            assert_eq!(path(kept), Ok(kept.into()));
        }
    }

    #[test]
    fn only_a_unit_such_as_mb_is_decimal() {
        for text in ["32MiB", "32Mi", "32m", "32 M", "33554432"] {
            assert_eq!(size(text, 0..=u64::MAX), Ok(32 << 20), "{text}");
        }
        assert_eq!(size("1.5G", 0..=u64::MAX), Ok(1_536 << 20));
        assert_eq!(size("32MB", 0..=u64::MAX), Ok(32_000_000));
        for text in ["", "MiB", "1,5G", "-1", "32 bananas"] {
            assert!(size(text, 0..=u64::MAX).is_err(), "{text:?}");
        }
    }

    #[test]
    fn a_base_url_loses_its_last_slash_and_carries_no_secret() {
        assert_eq!(base_url("http://127.0.0.1:9/api/v10/").unwrap().path(), "/api/v10");
        for text in [
            "discord.com/api",
            "ws://a",
            "https://me:word@a/",
            "https://a/?x=1",
            "https://a#b",
            "http://",
        ] {
            assert!(base_url(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn an_address_needs_an_ip_and_a_port_and_says_so() {
        assert_eq!(address("[::]:3000").unwrap().port(), 3_000);
        assert_eq!(address(":80").unwrap_err().instead.as_deref(), Some("0.0.0.0:80"));
        assert_eq!(address("localhost:80").unwrap_err().instead.as_deref(), Some("127.0.0.1:80"));
        for text in ["", "3000", "1.2.3.4", "1.2.3.4:99999", "example.com:80"] {
            assert!(address(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn a_misspelt_level_is_not_taken_for_a_target() {
        assert_eq!(log_level("inf").unwrap_err().instead.as_deref(), Some("info"));
        for text in ["info", "WARN", "info,apolo::gateway=debug", "off,apolo=trace"] {
            assert_eq!(log_level(text).as_deref(), Ok(text));
        }
    }

    #[test]
    fn names_are_what_tables_and_certificates_can_carry() {
        assert!(name("apolo-0").is_ok());
        for text in ["", "a b", "ä", &"x".repeat(64)] {
            assert!(name(text).is_err(), "{text:?}");
        }
    }
}
