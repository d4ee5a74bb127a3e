//! Puts a notification into words, and into the JSON of a Discord webhook.

use std::{collections::BTreeSet, fmt::Write as _, time::Duration};

use serde_json::{Value, json};
use url::{Position, Url};

use crate::api::{
    Cause, StatusView, TroubleKind, list_names, logs::ERROR_CHARS_MAX, notes::roughly,
};
use apolo_base::model::{HealthStatus, Mention, SkippedEvent, escaped};

/// More causes do not fit on a phone's screen. The line about dropped events counts as one.
const CAUSES_MAX: usize = 3;

/// How many different dropped events that line names.
const SKIPPED_NAMED_MAX: usize = 5;

/// The most characters of a cause's text. With their steps and the error, three stay below Discord's 2,000.
const CAUSE_CHARS_MAX: usize = 350;

/// Discord's message flag for a message that makes no sound.
const SUPPRESS_NOTIFICATIONS: u32 = 1 << 12;

/// The least lengths of the three parts of Discord's tokens.
const TOKEN_PARTS_MIN: [usize; 3] = [23, 6, 27];

/// What is due.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Notification {
    /// Lasting troubles.
    Troubles {
        /// Their causes, the worst first.
        causes: Vec<Cause>,
        /// Whether the message also stands for crashes, which then get none of their own.
        tells_crash: bool,
    },
    /// Crashes, after which the bot runs again.
    Crashes {
        /// How many.
        count: u32,
    },
    /// The end of an incident.
    End {
        /// The time from its first trouble to its last.
        lasted: Duration,
    },
}

/// A message for a webhook.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct WebhookMessage {
    /// Its text.
    pub content: String,
    /// Whether it makes no sound.
    pub is_silent: bool,
}

impl Notification {
    /// Whether the bot's last error belongs into its message.
    #[must_use]
    pub fn shows_error(&self) -> bool {
        match self {
            Self::Troubles { causes, tells_crash } => {
                *tells_crash || causes.iter().any(|cause| cause.kind().rules().shows_error)
            }
            Self::Crashes { .. } => true,
            Self::End { .. } => false,
        }
    }

    /// Whether it is the last word on the crashes so far. A bot that starts slowly loses the fatal event only after the
    /// message about its crashes, so the end names that event too.
    #[must_use]
    pub fn settles_crashes(&self) -> bool {
        self.shows_error() || matches!(self, Self::End { .. })
    }

    /// Its message. `error` is a whole line of the bot's output, and the bot has crashed on one of the `skipped` events.
    #[must_use]
    pub fn message(
        &self,
        view: &StatusView,
        error: Option<&str>,
        skipped: &[SkippedEvent],
    ) -> WebhookMessage {
        let names_skipped = self.settles_crashes() && !skipped.is_empty();
        let causes_max = CAUSES_MAX - usize::from(names_skipped);
        let mut content = format!("{}: ", view.bot_name.as_deref().unwrap_or("apolo"));
        content += &match self {
            Self::Troubles { causes, .. } => causes.iter().take(causes_max).map(line_of).collect(),
            Self::Crashes { count } => {
                let times = if *count > 1 { format!(" {count} times") } else { String::new() };
                format!("the bot has crashed{times}, and was started again. See `apolo logs`.\n")
            }
            Self::End { lasted } => {
                let is_stopped = view.has_trouble(TroubleKind::BotStopped);
                let stopped =
                    if is_stopped { " The bot is stopped until `apolo start`." } else { "" };
                format!("the trouble is over. It lasted {}.{stopped}\n", roughly(*lasted))
            }
        };
        if let Some(error) = error
            && self.shows_error()
        {
            let _ = writeln!(
                content,
                "```\n{}\n```",
                shortened(&without_secrets(error), ERROR_CHARS_MAX)
            );
        }
        if names_skipped {
            content += &line_of_skipped(skipped);
        }
        let _ = write!(content, "Seen from {}.", view.node.name);
        if view.is_alone() {
            content += " If the other nodes still run, so does the bot.";
        }
        WebhookMessage { content, is_silent: matches!(self, Self::End { .. }) }
    }
}

impl WebhookMessage {
    /// The body of its request. A loud message pings the `mention`. No text in it can ping another user or role.
    #[must_use]
    pub fn body(&self, mention: Option<Mention>) -> Value {
        let mut body = json!({ "content": self.content, "allowed_mentions": { "parse": [] } });
        if self.is_silent {
            body["flags"] = SUPPRESS_NOTIFICATIONS.into();
        } else if let Some(mention) = mention {
            let (list, sign, id) = match mention {
                Mention::User(id) => ("users", "@", id),
                Mention::Role(id) => ("roles", "@&", id),
            };
            body["content"] = format!("<{sign}{id}> {}", self.content).into();
            body["allowed_mentions"][list] = json!([id.to_string()]);
        }
        body
    }
}

fn line_of_skipped(skipped: &[SkippedEvent]) -> String {
    let different: BTreeSet<_> = skipped.iter().map(|event| (&event.name, event.guild)).collect();
    let named = different.iter().take(SKIPPED_NAMED_MAX).map(|(name, guild)| match guild {
        Some(guild) => format!("{name} in guild {guild}"),
        None => (*name).clone(),
    });
    let mut named: Vec<_> = named.collect();
    if different.len() > SKIPPED_NAMED_MAX {
        named.push("others".to_owned());
    }
    let what = if skipped.len() == 1 {
        "the event on which the bot kept crashing"
    } else {
        "a few events, because the bot kept crashing on one of them"
    };
    let list = escaped(&list_names(named.iter().map(String::as_str))).to_string();
    format!("apolo has dropped {what}: {}.\n", shortened(&list, CAUSE_CHARS_MAX))
}

fn line_of(cause: &Cause) -> String {
    let word = if cause.level == HealthStatus::Critical { "critical" } else { "warning" };
    let step = cause.step.as_ref().map(|step| format!(" {step}")).unwrap_or_default();
    let text = shortened(&escaped(cause.text.trim_end_matches('.')), CAUSE_CHARS_MAX);
    format!("{word}: {text}.{step}\n")
}

fn shortened(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// A line without tokens, without the private parts of URLs, and without backticks, which would end its code block.
fn without_secrets(line: &str) -> String {
    let words: Vec<_> = line.split_whitespace().map(cut_url).collect();
    let line = words.join(" ").replace('`', "'");
    let is_in_token =
        |character: char| character.is_ascii_alphanumeric() || "-_.".contains(character);
    let tokens = line.split(|character| !is_in_token(character)).filter(|word| has_token(word));
    let hidden = tokens.fold(line.clone(), |text, token| text.replace(token, "<redacted>"));
    escaped(&hidden).to_string()
}

/// Keeps only the scheme and the host of a URL in a word.
fn cut_url(word: &str) -> String {
    let Some((scheme, rest)) = word.split_once("://") else { return word.to_owned() };
    // With an `@` after the host, a password has a `/`, and its beginning only looks like a host.
    let url = Url::parse(&format!("any://{rest}")).ok();
    let url = url.filter(|url| !url[Position::BeforePath..].contains('@'));
    format!("{scheme}://{}", url.as_ref().and_then(Url::host_str).unwrap_or("…"))
}

fn has_token(text: &str) -> bool {
    let lengths: Vec<_> = text.split('.').map(str::len).collect();
    lengths
        .windows(3)
        .any(|parts| parts.iter().zip(TOKEN_PARTS_MIN).all(|(length, min)| *length >= min))
}
