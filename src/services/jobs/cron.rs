//! Cron patterns in a time zone.

use croner::{Cron, parser::CronParser};
use jiff::{Timestamp, ZonedDateTime, tz::TimeZone};
use thiserror::Error;

use apolo_base::model::UnixMillis;

/// A pattern that is not one, or a time zone that does not exist.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum ScheduleError {
    /// The pattern can't be read.
    #[error(
        "{pattern:?} is not a cron pattern: {why}; for example, \"0 9 * * 1-5\" means 9:00 on weekdays"
    )]
    Pattern {
        /// The pattern.
        pattern: String,
        /// What is wrong.
        why: String,
    },
    /// The time zone does not exist.
    #[error("there is no time zone {0:?}; use a name such as Europe/Berlin or UTC")]
    Zone(String),
    /// No time matches the pattern.
    #[error("{0:?} never comes")]
    Never(String),
}

/// A pattern in its time zone.
#[derive(Clone, Debug)]
pub(super) struct CronSchedule {
    cron: Cron,
    zone: TimeZone,
}

impl CronSchedule {
    pub(super) fn parse(pattern: &str, zone: &str) -> Result<Self, ScheduleError> {
        // `0/10` means `0-59/10`, as in Quartz and BullMQ.
        let parser = CronParser::builder().sloppy_ranges(true).build();
        let cron = parser.parse(pattern).map_err(|error| ScheduleError::Pattern {
            pattern: pattern.to_owned(),
            why: error.to_string(),
        })?;
        let zone = TimeZone::get(zone).map_err(|_| ScheduleError::Zone(zone.to_owned()))?;
        Ok(Self { cron, zone })
    }

    /// The first time after `after`.
    pub(super) fn next(&self, after: UnixMillis) -> Option<UnixMillis> {
        millis(&self.cron.find_next_occurrence(&self.zoned(after)?, false).ok()?)
    }

    /// The last time up to `now`.
    pub(super) fn latest(&self, now: UnixMillis) -> Option<UnixMillis> {
        millis(&self.cron.find_previous_occurrence(&self.zoned(now)?, true).ok()?)
    }

    fn zoned(&self, at: UnixMillis) -> Option<ZonedDateTime> {
        let at = Timestamp::from_millisecond(i64::try_from(at.0).ok()?).ok()?;
        Some(at.to_zoned_datetime(self.zone.clone()))
    }
}

fn millis(at: &ZonedDateTime) -> Option<UnixMillis> {
    u64::try_from(at.timestamp().as_millisecond()).ok().map(UnixMillis)
}

/// Takes three lines: a pattern, a zone, and a time. The next time is after it, and the latest one is not.
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub fn fuzz(lines: &str) {
    let mut lines = lines.split('\n');
    let pattern = lines.next().unwrap_or_default();
    let zone = lines.next().unwrap_or("UTC");
    let now = UnixMillis(lines.next().and_then(|now| now.parse().ok()).unwrap_or(1 << 40));
    let Ok(schedule) = CronSchedule::parse(pattern, zone) else { return };
    assert!(schedule.next(now).is_none_or(|next| next > now));
    assert!(schedule.latest(now).is_none_or(|latest| latest <= now));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> UnixMillis {
        UnixMillis(text.parse::<Timestamp>().unwrap().as_millisecond().try_into().unwrap())
    }

    fn times(pattern: &str, after: &str, count: usize) -> Vec<UnixMillis> {
        let schedule = CronSchedule::parse(pattern, "Europe/Berlin").unwrap();
        let mut last = at(after);
        let next = std::iter::from_fn(|| {
            last = schedule.next(last)?;
            Some(last)
        });
        next.take(count).collect()
    }

    #[test]
    fn a_daily_time_comes_once_on_days_with_a_change_to_or_from_daylight_saving() {
        // 2:30 does not exist on 29 March, and exists twice on 25 October.
        let spring = ["2026-03-28T01:30:00Z", "2026-03-29T01:00:00Z", "2026-03-30T00:30:00Z"];
        assert_eq!(times("30 2 * * *", "2026-03-27T12:00:00Z", 3), spring.map(at));

        let autumn = ["2026-10-24T00:30:00Z", "2026-10-25T00:30:00Z", "2026-10-26T01:30:00Z"];
        assert_eq!(times("30 2 * * *", "2026-10-23T12:00:00Z", 3), autumn.map(at));
    }

    #[test]
    fn an_hourly_time_comes_in_every_hour_that_passes() {
        let hours = ["2026-10-25T00:00:00Z", "2026-10-25T01:00:00Z", "2026-10-25T02:00:00Z"];

        assert_eq!(times("0 * * * *", "2026-10-24T23:10:00Z", 3), hours.map(at));
    }

    #[test]
    fn a_step_from_one_value_goes_to_the_end_of_its_field() {
        for (short, long) in
            [("0/10 4 1 3 *", "0-59/10 4 1 3 *"), ("0 0 2/8 1 3 ?", "0 0 2-23/8 1 3 *")]
        {
            let after = "2026-01-01T00:00:00Z";
            assert_eq!(times(short, after, 8), times(long, after, 8), "{short}");
        }
    }

    #[test]
    fn several_missed_times_are_one() {
        let schedule = CronSchedule::parse("*/5 * * * *", "UTC").unwrap();

        let latest = schedule.latest(at("2026-10-25T12:14:59Z"));

        assert_eq!(latest, Some(at("2026-10-25T12:10:00Z")));
        assert_eq!(schedule.latest(at("2026-10-25T12:15:00Z")), Some(at("2026-10-25T12:15:00Z")));
    }

    #[test]
    fn the_error_names_an_invalid_pattern_or_time_zone() {
        let pattern = CronSchedule::parse("61 * * * *", "UTC").unwrap_err();
        let zone = CronSchedule::parse("0 9 * * *", "Europe/Berln").unwrap_err();

        assert!(pattern.to_string().starts_with("\"61 * * * *\" is not a cron pattern"));
        assert!(zone.to_string().contains("Europe/Berln"), "{zone}");
    }
}
