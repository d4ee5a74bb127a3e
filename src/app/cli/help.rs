//! Lists the commands in groups, which clap can't do.

use std::fmt::Write as _;

/// The everyday commands come first. One that is not named here goes into the last group.
const GROUPS: [(&str, &str); 7] = [
    ("Run the bot", "dev run join exec deploy stop start"),
    ("See what it does", "status logs events shards rest guild doctor"),
    ("Change shards", "respawn reshard move unhalt"),
    ("Change the cluster", "drain undrain leave remove transfer-leader recover"),
    ("Let nodes join", "ca token"),
    ("Stored data", "kv jobs backup restore"),
    ("Other commands", ""),
];

pub(super) fn with_groups(command: clap::Command) -> clap::Command {
    let styles = command.get_styles();
    let (header, literal) = (styles.get_header(), styles.get_literal());
    let mut rest: Vec<_> = command.get_subcommands().filter(|it| !it.is_hide_set()).collect();
    let mut text = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS {
        let place = |it: &&clap::Command| names.split(' ').position(|name| name == it.get_name());
        let mut group: Vec<_> =
            rest.extract_if(.., |it| names.is_empty() || place(it).is_some()).collect();
        group.sort_by_key(place);
        let _ = writeln!(text, "\n{header}{title}:{header:#}");
        for member in group {
            let (name, about) = (member.get_name(), member.get_about().unwrap_or_default());
            let _ = writeln!(text, "  {literal}{name:<15}{literal:#}  {about}");
        }
    }
    let _ = write!(text, "\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    command.help_template(text)
}
