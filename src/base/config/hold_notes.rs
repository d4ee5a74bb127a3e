//! The value of `--hold-notes`.

use super::Invalid;

/// Discord allows 2,000 characters, and `{time}` grows.
const TEXT_CHARS_MAX: usize = 500;

/// The names of the texts with their defaults, in the order of [`Note`].
const DEFAULTS: [(&str, &str); 8] = [
    (
        "waiting",
        "The bot is restarting. This will run when it is back. If nothing happens by {time}, try again.",
    ),
    ("busy", "Your earlier command still waits for the bot, so this one will not run."),
    ("expired", "The bot was not back in time, so this did not run. Please try again."),
    ("unanswered", "The bot is back, but has not answered. This may have run."),
    ("retry", "The bot is back. Please try again."),
    ("thinking", "The bot is thinking…"),
    ("done", "Done."),
    ("changed", "The message has changed since you clicked, so this did not run."),
];

/// What apolo tells a user about a held command.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[doc(hidden)]
pub enum Note {
    Waiting,
    /// An earlier command of the user waits.
    Busy,
    Expired,
    Unanswered,
    /// The bot's answer can't follow an acknowledgement.
    Retry,
    /// The bot has deferred its answer.
    Thinking,
    /// The answer is in another message.
    Done,
    /// The clicked component is gone.
    Changed,
}

/// The texts that the operator has replaced.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
#[doc(hidden)]
pub struct HoldNotes([Option<String>; DEFAULTS.len()]);

impl HoldNotes {
    pub fn text(&self, note: Note) -> &str {
        self.0[note as usize].as_deref().unwrap_or(DEFAULTS[note as usize].1)
    }

    /// Reads pairs of `NAME=TEXT`, with `|` or a line break between them.
    pub(super) fn parse(pairs: &str) -> Result<Self, Invalid> {
        let mut notes = Self::default();
        let names = DEFAULTS.map(|(name, _)| name);
        for pair in pairs.split(['|', '\n']).filter(|pair| !pair.trim().is_empty()) {
            let (name, text) = pair
                .split_once('=')
                .map(|(name, text)| (name.trim(), text.trim()))
                .ok_or_else(|| Invalid::new("has a text without `NAME=` before it"))?;
            let at = names.iter().position(|known| *known == name);
            let at = at.ok_or_else(|| Invalid::new(format!("has the unknown name {name:?}")))?;
            if !(1..=TEXT_CHARS_MAX).contains(&text.chars().count()) {
                let problem = format!("needs 1 to {TEXT_CHARS_MAX} characters for {name}");
                return Err(Invalid::new(problem));
            }
            notes.0[at] = Some(text.to_owned());
        }
        Ok(notes)
    }

    /// The text that [`Self::parse`] reads. `None` if nothing is replaced.
    pub(super) fn shown(&self) -> Option<String> {
        let pairs = DEFAULTS.iter().zip(&self.0);
        let pairs =
            pairs.filter_map(|((name, _), text)| Some(format!("{name}={}", text.as_ref()?)));
        Some(pairs.collect::<Vec<_>>().join("|")).filter(|text| !text.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_texts_replace_their_defaults() {
        let notes = HoldNotes::parse("done = Fertig, 1=1 |\nwaiting=Bis {time}\n").unwrap();

        let texts = [Note::Waiting, Note::Done, Note::Retry].map(|note| notes.text(note));
        assert_eq!(texts, ["Bis {time}", "Fertig, 1=1", "The bot is back. Please try again."]);
        assert_eq!(HoldNotes::parse(&notes.shown().unwrap()), Ok(notes));
    }

    #[test]
    fn a_text_needs_a_known_name_and_a_length_that_discord_takes() {
        for pairs in ["Fertig", "finished=Fertig", "done=", &format!("done={}", "x".repeat(501))] {
            assert!(HoldNotes::parse(pairs).is_err(), "{pairs}");
        }
    }
}
