//! Compares `docs/configuration.md` and `docs/commands.md` with the settings and commands in the code.
//!
//! `APOLO_WRITE_DOCS=1 cargo test --workspace --test it -- docs::reference` updates the pages.

use std::{env, fmt::Write as _, fs};

use harness::manual::root;

use apolo::config::{INTENTS, SETTINGS, Scope, Setting};
use clap::{Arg, Command};

#[test]
fn the_page_has_every_setting() {
    compare_or_write("docs/configuration.md", "settings", &settings());
}

#[test]
fn the_page_has_every_command() {
    compare_or_write("docs/commands.md", "commands", &commands());
}

/// Asserts that `part` of the page `name` is `text`. With `APOLO_WRITE_DOCS`, writes it instead.
fn compare_or_write(name: &str, part: &str, text: &str) {
    let path = root().join(name);
    let page = fs::read_to_string(&path).expect("the page");

    let written = with_part(&page, part, text);

    if env::var_os("APOLO_WRITE_DOCS").is_some() {
        return fs::write(path, written).expect("the page can be written");
    }
    assert!(
        page == written,
        "{name} is not what the code says: run this test again with APOLO_WRITE_DOCS=1"
    );
}

/// The page with `text` between the marks of `part`.
fn with_part(page: &str, part: &str, text: &str) -> String {
    let mark = format!("<!-- {part}:");
    let (before, rest) = page.split_once(&mark).expect("the mark where the part begins");
    let (note, rest) = rest.split_once("-->\n").expect("the end of the mark");
    let (_, after) = rest.split_once("<!-- end -->").expect("the mark where the part ends");
    format!("{before}{mark}{note}-->\n\n{}\n\n<!-- end -->{after}", text.trim())
}

fn cell(text: &str) -> String {
    text.replace('|', "\\|").replace('\n', " ")
}

fn settings() -> String {
    let mut text =
        String::from("| flag | variable | default | meaning | value |\n|---|---|---|---|---|\n");
    for setting in SETTINGS {
        let Setting { key, placeholder, help, expected, .. } = setting;
        let variables: Vec<_> = setting.env.iter().map(|name| format!("`{name}`")).collect();
        let default = setting.default.map(|text| format!("`{text}`")).unwrap_or_default();
        let row = [
            format!("`{}`", format!("--{key} {placeholder}").trim_end()),
            variables.join(", "),
            default,
            cell(help),
            cell(expected),
        ];
        let _ = writeln!(text, "| {} |", row.join(" | "));
    }
    let names = |privileged| {
        let names = INTENTS.iter().filter(move |intent| intent.privileged == privileged);
        names.map(|intent| format!("`{}`", intent.name)).collect::<Vec<_>>().join(", ")
    };
    let _ = write!(
        text,
        "\nIntents: {}.\n\nPrivileged intents, which must first be enabled in Discord's developer portal: {}.\n",
        names(false),
        names(true)
    );
    text
}

fn commands() -> String {
    let mut root = apolo::cli::definition();
    root.build();
    let mut text = String::from("| command | |\n|---|---|\n");
    for command in root.get_subcommands().filter(|command| command.get_name() != "help") {
        let name = command.get_name();
        let _ = writeln!(text, "| [`apolo {name}`](#apolo-{name}) | {} |", about(command));
    }
    for command in root.get_subcommands() {
        describe(&mut text, command, "apolo");
    }
    text
}

fn describe(text: &mut String, command: &Command, parent: &str) {
    if command.get_name() == "help" {
        return;
    }
    let name = format!("{parent} {}", command.get_name());
    let _ = write!(text, "\n## {name}\n\n{}.\n", about(command));
    // An argument with the same name may be something else than the setting: the `--name` of a token is not a node's
    // name.
    let is_setting = |argument: &Arg| {
        let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
        Setting::of(argument.get_id().as_str())
            .is_some_and(|setting| help.starts_with(setting.help))
    };
    let own = |argument: &&Arg| {
        let id = argument.get_id().as_str();
        !argument.is_hide_set()
            && !["help", "version", "config"].contains(&id)
            && !is_setting(argument)
    };
    let mut rows = command.get_arguments().filter(own).peekable();
    if rows.peek().is_some() {
        text.push_str("\n| argument | default | meaning |\n|---|---|---|\n");
    }
    for argument in rows {
        let defaults: Vec<_> = match argument.is_hide_default_value_set() {
            true => Vec::new(),
            false => argument
                .get_default_values()
                .iter()
                .map(|default| default.to_string_lossy())
                .collect(),
        };
        let default = match defaults.join(",") {
            none if none.is_empty() || none == "false" => none.replace("false", ""),
            some => format!("`{some}`"),
        };
        let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
        let _ = writeln!(text, "| `{}` | {default} | {} |", shown(argument), cell(&help));
    }
    let takes = |key: &str| command.get_arguments().any(|argument| argument.get_id() == key);
    let scope = [(Scope::Node, "quic-addr"), (Scope::Client, "endpoint")];
    match scope.into_iter().find(|(_, key)| takes(key)) {
        Some((Scope::Client, _)) => {
            text.push_str("\nAlso `--data-dir`, `--endpoint` and `--config`.\n")
        }
        Some(_) => text
            .push_str("\nAlso every [setting](configuration.md#settings) except `--endpoint`, and `--config`.\n"),
        None => {}
    }
    if let Some(more) = command.get_after_long_help().or_else(|| command.get_after_help()) {
        let _ = write!(text, "\n```text\n{}\n```\n", more.to_string().trim_end());
    }
    for inner in command.get_subcommands() {
        describe(text, inner, &name);
    }
}

fn about(command: &Command) -> String {
    command.get_about().map(|text| cell(&text.to_string())).unwrap_or_default()
}

/// An argument as a user types it.
fn shown(argument: &Arg) -> String {
    let names = argument.get_value_names().unwrap_or_default();
    let takes = argument.get_num_args().is_some_and(|values| values.takes_values());
    let value = names.first().filter(|_| takes).map(ToString::to_string);
    match (argument.get_long(), value) {
        (Some(long), Some(value)) => format!("--{long} {value}"),
        (Some(long), None) => format!("--{long}"),
        (None, value) => value.unwrap_or_else(|| argument.get_id().to_string().to_uppercase()),
    }
}
