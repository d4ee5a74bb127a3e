//! Chooses the build if the owner has named none.

use crate::app::cli::ship::protocol::Opened;

/// The command that has last passed on these machines. `None` if none has shipped a commit.
pub(super) fn last_passed<'a>(
    machines: impl Iterator<Item = (&'a str, &'a Opened)>,
) -> Result<Option<String>, String> {
    let mut first: Option<(&str, &str)> = None;
    for (label, opened) in machines {
        let Some(command) = opened.code.build.as_deref() else { continue };
        let (other, known) = *first.get_or_insert((label, command));
        if known != command {
            return Err(format!(
                "the last build was {known:?} on {other}, but {command:?} on {label}; name one with --build"
            ));
        }
    }
    Ok(first.map(|(_, command)| command.to_owned()))
}
