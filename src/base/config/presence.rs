//! The bot's status and activity.

use std::fmt;

use super::Invalid;

/// The bot's status and activity.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Presence {
    /// The status.
    pub status: OnlineStatus,
    /// The activity, if any.
    pub activity: Option<Activity>,
}

/// The bot's status.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum OnlineStatus {
    /// Online (green).
    Online,
    /// Idle (yellow).
    Idle,
    /// Do not disturb (red).
    DoNotDisturb,
    /// Shown as offline.
    Invisible,
}

/// The bot's activity.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Activity {
    /// The kind, which decides how Discord introduces the text.
    pub kind: ActivityKind,
    /// The text.
    pub text: String,
}

/// The kind of an activity.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ActivityKind {
    /// "Playing …"
    Playing,
    /// "Listening to …"
    Listening,
    /// "Watching …"
    Watching,
    /// "Competing in …"
    Competing,
    /// Only the text.
    Custom,
}

/// The maximum length of an activity's name on Discord, in characters.
const TEXT_CHARS_MAX: usize = 128;

const KINDS: &[(&str, ActivityKind)] = &[
    ("playing ", ActivityKind::Playing),
    ("listening to ", ActivityKind::Listening),
    ("watching ", ActivityKind::Watching),
    ("competing in ", ActivityKind::Competing),
];

const STATUSES: &[(&str, OnlineStatus)] = &[
    ("online", OnlineStatus::Online),
    ("idle", OnlineStatus::Idle),
    ("dnd", OnlineStatus::DoNotDisturb),
    ("invisible", OnlineStatus::Invisible),
];

impl Presence {
    /// Reads text such as `dnd`, `idle: watching the clock` or `online: any text`.
    ///
    /// # Errors
    ///
    /// [`Invalid`] if the status is unknown, or the activity is empty or longer than 128 characters.
    pub fn parse(text: &str) -> Result<Self, Invalid> {
        let (word, activity) = match text.split_once(':') {
            Some((word, activity)) => (word.trim(), Some(activity.trim())),
            None => (text.trim(), None),
        };
        let Some((_, status)) = STATUSES.iter().find(|(name, _)| name.eq_ignore_ascii_case(word))
        else {
            let invalid = Invalid::new(format!("has the unknown status {word:?}"));
            return Err(invalid.instead_closest(word, STATUSES.iter().map(|(name, _)| *name)));
        };
        Ok(Self { status: *status, activity: activity.map(Activity::parse).transpose()? })
    }
}

impl fmt::Display for Presence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let status = STATUSES.iter().find(|(_, status)| *status == self.status);
        f.write_str(status.map_or("online", |(word, _)| word))?;
        let Some(Activity { kind, text }) = &self.activity else { return Ok(()) };
        let word = KINDS.iter().find(|(_, known)| known == kind).map_or("", |(word, _)| word);
        write!(f, ": {word}{text}")
    }
}

impl Activity {
    fn parse(text: &str) -> Result<Self, Invalid> {
        let (kind, text) = KINDS
            .iter()
            .find_map(|(word, kind)| Some((*kind, text.strip_prefix(word)?.trim())))
            .unwrap_or((ActivityKind::Custom, text));
        match text.chars().count() {
            0 => Err(Invalid::new("has no activity after the colon")),
            1..=TEXT_CHARS_MAX => Ok(Self { kind, text: text.to_owned() }),
            _ => Err(Invalid::new("has an activity of more than 128 characters")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_alone_and_one_with_an_activity_are_understood() {
        let alone = Presence::parse("DND").unwrap();
        let watching = Presence::parse("idle: watching the clock: tick").unwrap();

        assert_eq!(alone, Presence { status: OnlineStatus::DoNotDisturb, activity: None });
        let text = "the clock: tick".to_owned();
        assert_eq!(watching.activity, Some(Activity { kind: ActivityKind::Watching, text }));
    }

    #[test]
    fn a_presence_that_discord_would_refuse_does_not_parse() {
        for text in ["", "busy", "online:", &format!("online: {}", "x".repeat(129))] {
            assert!(Presence::parse(text).is_err(), "{text:?}");
        }
    }
}
