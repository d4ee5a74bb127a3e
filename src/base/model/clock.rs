//! Finds out which node's clock is wrong.

use std::{cmp::Reverse, fmt, time::Duration};

use serde::{Deserialize, Serialize};

use super::UnixMillis;

/// Clocks that differ by less than this count as equal. NTP keeps them within milliseconds, and apolo needs them to
/// agree only within minutes. But the message with a node's time may take up to five seconds.
pub const CLOCK_OFF_MIN: Duration = Duration::from_secs(10);

/// A node's clock, as another node sees it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SeenClock {
    /// The node's name, or its address as long as the name is not known.
    pub node: String,
    /// How far it is ahead of this node's clock, in milliseconds; negative if it is behind.
    pub ahead_ms: i64,
    /// Whether the node is a member. The clock of a node that is about to join is compared with those of the members.
    pub is_member: bool,
}

/// A clock that is wrong.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema), schemars(inline))]
pub struct WrongClock {
    /// The node's name.
    pub node: String,
    /// How far its clock is ahead, in milliseconds; negative if it is behind.
    pub ahead_ms: i64,
    /// The node that it was compared with. `None` if it was compared with most nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub than: Option<String>,
}

impl WrongClock {
    /// Returns the clocks that differ from those of most members. If no majority agrees, they are compared with `own`.
    #[must_use]
    pub fn among(own: &SeenClock, others: &[SeenClock]) -> Vec<Self> {
        let all = || others.iter().chain([own]);
        let members = all().any(|clock| clock.is_member);
        let votes: Vec<_> =
            all().filter(|clock| clock.is_member || !members).map(|clock| clock.ahead_ms).collect();
        let agree = |at: i64| votes.iter().filter(|vote| is_near(**vote, at)).count();
        let most = votes.iter().copied().max_by_key(|at| (agree(*at), Reverse(at.unsigned_abs())));
        let right = most.filter(|at| agree(*at) * 2 > votes.len());
        let than = right.is_none().then(|| own.node.clone());
        let right = right.unwrap_or(own.ahead_ms);
        let wrong = all().filter(|clock| !is_near(clock.ahead_ms, right));
        wrong
            .map(|clock| Self {
                node: clock.node.clone(),
                ahead_ms: clock.ahead_ms.saturating_sub(right),
                than: than.clone(),
            })
            .collect()
    }
}

fn is_near(one: i64, other: i64) -> bool {
    Duration::from_millis(one.abs_diff(other)) < CLOCK_OFF_MIN
}

impl fmt::Display for WrongClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the clock of {} is {}", self.node, Ahead(self.ahead_ms))?;
        match &self.than {
            Some(than) if self.ahead_ms < 0 => write!(f, " that of {than}"),
            Some(than) => write!(f, " of that of {than}"),
            None => Ok(()),
        }
    }
}

/// How far a clock is ahead, in milliseconds, for people: "3 h ahead", "40 s behind".
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Ahead(pub i64);

impl Ahead {
    /// How far the clock that shows `this` is ahead of the one that shows `other`.
    #[must_use]
    pub fn between(this: UnixMillis, other: UnixMillis) -> Self {
        let ahead = i128::from(this.0) - i128::from(other.0);
        Self(i64::try_from(ahead).unwrap_or(if ahead < 0 { i64::MIN } else { i64::MAX }))
    }
}

impl fmt::Display for Ahead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MINUTE: u64 = 60;
        const HOUR: u64 = 60 * MINUTE;
        const DAY: u64 = 24 * HOUR;
        let seconds = (self.0.unsigned_abs() + 500) / 1_000;
        let (unit, name) = match seconds {
            0..120 => (1, "s"),
            120..7_200 => (MINUTE, "min"),
            7_200..172_800 => (HOUR, "h"),
            _ => (DAY, "days"),
        };
        let side = if self.0 < 0 { "behind" } else { "ahead" };
        write!(f, "{} {name} {side}", (seconds + unit / 2) / unit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    fn clock(node: &str, ahead_ms: i64, is_member: bool) -> SeenClock {
        SeenClock { node: node.to_owned(), ahead_ms, is_member }
    }

    fn told(own: &SeenClock, others: &[SeenClock]) -> Vec<String> {
        WrongClock::among(own, others).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn one_wrong_clock_among_three_is_named_by_every_node() {
        let member = |node, ahead| clock(node, ahead, true);
        let seen_by_a = told(&member("a", 0), &[member("b", -900), member("c", 3 * HOUR - 400)]);
        let seen_by_c = told(&member("c", 0), &[member("a", -3 * HOUR), member("b", -3 * HOUR)]);

        assert_eq!(seen_by_a, ["the clock of c is 3 h ahead"]);
        assert_eq!(seen_by_c, ["the clock of c is 3 h ahead"]);
    }

    #[test]
    fn a_node_that_joins_goes_by_the_clock_of_the_members() {
        let own = clock("new", 0, false);

        let joins_one = told(&own, &[clock("a", 2 * HOUR, true)]);
        let joins_two = told(&own, &[clock("a", 2 * HOUR, true), clock("b", 2 * HOUR, true)]);

        assert_eq!(joins_one, ["the clock of new is 2 h behind"]);
        assert_eq!(joins_two, joins_one);
    }

    #[test]
    fn two_members_that_differ_are_compared_with_each_other() {
        let one = told(&clock("a", 0, true), &[clock("b", -3 * HOUR, true)]);
        let other = told(&clock("b", 0, true), &[clock("a", 3 * HOUR, true)]);

        assert_eq!(one, ["the clock of b is 3 h behind that of a"]);
        assert_eq!(other, ["the clock of a is 3 h ahead of that of b"]);
    }

    #[test]
    fn a_difference_of_a_few_seconds_is_nothing() {
        assert_eq!(told(&clock("a", 0, true), &[clock("b", 9_999, true)]), Vec::<String>::new());
        assert_eq!(told(&clock("a", 0, true), &[]), Vec::<String>::new());
    }

    #[test]
    fn a_clock_difference_is_shown_in_one_unit() {
        let texts = [10_400, -119_400, 120_000, -7_100_000, 47 * HOUR, -20 * 365 * 24 * HOUR];
        let texts = texts.map(|ms| Ahead(ms).to_string());

        assert_eq!(
            texts,
            [
                "10 s ahead",
                "119 s behind",
                "2 min ahead",
                "118 min behind",
                "47 h ahead",
                "7300 days behind"
            ]
        );
    }
}
