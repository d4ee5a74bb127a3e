//! Reads `Retry-After`. Pure: the current time is an argument.

use std::time::Duration;

use reqwest::header::{DATE, HeaderMap, RETRY_AFTER};

use apolo_base::model::UnixMillis;

/// Upper limit on a `Retry-After`. It is longer than any ban that Discord hands out, and short enough to be added to
/// any timestamp.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// Reads `Retry-After` in either form: a number of seconds, or the time at which the wait ends (RFC 9110, 10.2.3). The
/// latter is compared with the answer's own `Date`, so that it does not matter if this machine's clock is wrong.
pub(super) fn retry_after(headers: &HeaderMap, now: UnixMillis) -> Duration {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok()).map(str::trim);
    let Some(value) = text(RETRY_AFTER) else { return Duration::ZERO };
    let wait = match value.parse::<f64>() {
        // A positive number that does not fit into a `Duration` is longer than the maximum.
        Ok(seconds) if seconds > 0.0 => {
            Duration::try_from_secs_f64(seconds).unwrap_or(RETRY_AFTER_MAX)
        }
        Ok(_) => Duration::ZERO,
        Err(_) => {
            let sent = text(DATE).and_then(http_date).unwrap_or(now);
            http_date(value).map_or(Duration::ZERO, |until| until.since(sent))
        }
    };
    wait.min(RETRY_AFTER_MAX)
}

pub(super) fn http_date(text: &str) -> Option<UnixMillis> {
    let date = jiff::fmt::rfc2822::parse(text).ok()?;
    u64::try_from(date.timestamp().as_millisecond()).ok().map(UnixMillis)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_read_in_both_of_its_forms() {
        let date = "Fri, 18 Dec 2026 17:00:00 GMT";
        let cases = [
            ("7200", Duration::from_secs(7_200)),
            ("0.25", Duration::from_millis(250)),
            ("Fri, 18 Dec 2026 20:00:00 GMT", Duration::from_secs(3 * 3_600)),
            ("Fri, 18 Dec 2026 16:00:00 GMT", Duration::ZERO),
            ("-5", Duration::ZERO),
            ("soon", Duration::ZERO),
            ("1e300", RETRY_AFTER_MAX),
        ];
        for (value, wait) in cases {
            let headers = [(RETRY_AFTER, value), (DATE, date)]
                .map(|(name, value)| (name, value.parse().unwrap()));

            // The local time is decades behind the server's, and must not matter.
            let found = retry_after(&headers.into_iter().collect(), UnixMillis(0));

            assert_eq!(found, wait, "{value}");
        }
    }
}
