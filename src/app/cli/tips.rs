//! Improves the parser's errors for what owners type out of habit.

use clap::error::{ContextKind, ContextValue, ErrorKind};

/// Commands of pm2 and other tools, and what does their job here.
const HABITS: [(&str, &str); 5] = [
    ("reload", "deploy"),
    ("ls", "status"),
    ("list", "status"),
    ("ps", "status"),
    ("rollback", "ship --rollback"),
];

/// `command` is the first word after `apolo`.
pub(super) fn add_to(mut error: clap::Error, command: Option<&str>) -> clap::Error {
    let Some(command) = command else { return error };
    let habit = HABITS.iter().find(|(typed, _)| *typed == command);
    let tip = match (error.kind(), error.get(ContextKind::InvalidArg), habit) {
        (ErrorKind::InvalidSubcommand, _, Some((_, meant))) => format!("use `apolo {meant}`"),
        (ErrorKind::UnknownArgument, Some(ContextValue::String(word)), _)
            if ["run", "dev"].contains(&command) && !word.starts_with('-') =>
        {
            format!(
                "`--` is missing before the bot's command, as in `apolo {command} -- node bot.js`"
            )
        }
        _ => return error,
    };
    error.remove(ContextKind::SuggestedSubcommand);
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    error
}
