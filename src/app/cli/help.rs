//! Arranges the help: commands and settings in groups, and only the everyday flags under `-h`.

use std::fmt::Write as _;

/// The everyday commands come first. One that is not named here goes into the last group.
const GROUPS: [(&str, &str); 7] = [
    ("Run the bot", "dev run join exec deploy ship stop start startup"),
    ("See what it does", "status logs events shards rest guild doctor"),
    ("Change shards", "respawn reshard move unhalt"),
    ("Change the cluster", "drain undrain leave remove transfer-leader recover"),
    ("Let nodes join", "ca token"),
    ("Stored data", "kv jobs backup restore"),
    ("Other commands", ""),
];

/// The headings of the settings. A command's own flags come first, under "Options".
const SETTING_GROUPS: [(&str, &str); 8] = [
    ("The node", "data-dir name config notify-after notify-mention log-format log-level"),
    ("Ports", "http-addr bot-addr gateway-addr quic-addr web-forward"),
    ("Waiting events", "repeats hold-commands hold-notes backlog-size backlog-time wait-for"),
    (
        "The bot's process",
        "spares deploy bot-release restart stop-signal stop-timeout stop-delay bot-memory bot-moves hang-timeout",
    ),
    ("Discord", "discord-api intents presence rest-limit guild-state heartbeats"),
    ("The cluster", "peers discover expect voters profile format-max ca-dir join-token-file"),
    ("Kubernetes", "kubernetes-api service-account-dir"),
    (
        "Shards",
        "total-shards auto-reshard users-per-shard shards-per-pod health-check-interval shard-timeout shard-spawn-delay",
    ),
];

/// The flags that `-h` shows, for each command that has all settings.
const EVERYDAY: [(&str, &str); 4] = [
    ("run", "data-dir config log-level http-addr deploy bot-memory repeats hold-commands"),
    (
        "join",
        "data-dir name config log-level http-addr deploy hold-commands discover expect ca-dir join-token-file bot-shards",
    ),
    (
        "dev",
        "nodes shards guilds event-rate for allow-host publish no-sandbox data-dir log-level deploy hold-commands",
    ),
    (
        "doctor",
        "json notify live watch resume-proxy yes data-dir config intents total-shards ca-dir",
    ),
];

fn with_grouped_flags(command: clap::Command) -> clap::Command {
    let Some((_, everyday)) = EVERYDAY.iter().find(|(name, _)| *name == command.get_name()) else {
        return command;
    };
    command.mut_args(|argument| {
        let Some(flag) = argument.get_long() else { return argument };
        let is_in = |list: &str| list.split(' ').any(|other| other == flag);
        let heading = SETTING_GROUPS.iter().find(|(_, flags)| is_in(flags)).map(|group| group.0);
        let is_rare = !is_in(everyday);
        argument.help_heading(heading).hide_short_help(is_rare)
    })
}

pub(super) fn with_groups(command: clap::Command) -> clap::Command {
    let styles = command.get_styles();
    let header = styles.get_header();
    let literal = styles.get_literal();
    let mut rest: Vec<_> =
        command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()).collect();
    let mut text = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS {
        let place = |subcommand: &&clap::Command| {
            names.split(' ').position(|name| name == subcommand.get_name())
        };
        let mut group: Vec<_> = rest
            .extract_if(.., |subcommand| names.is_empty() || place(subcommand).is_some())
            .collect();
        group.sort_by_key(place);
        let _ = writeln!(text, "\n{header}{title}:{header:#}");
        for member in group {
            let name = member.get_name();
            let about = member.get_about().unwrap_or_default();
            let _ = writeln!(text, "  {literal}{name:<15}{literal:#}  {about}");
        }
    }
    let _ = write!(text, "\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    command.help_template(text).mut_subcommands(with_grouped_flags)
}
