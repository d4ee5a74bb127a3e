//! Fills in `apolo-bot.service`. Pure.

use std::fmt::Write as _;

const TEMPLATE: &str = include_str!("../../../../deploy/systemd/apolo-bot.service");

/// The longest part of a unit's name that comes from the folder. systemd allows 255 bytes in all.
const NAME_CHARS_MAX: usize = 64;

/// What differs between two bots' units.
#[derive(Debug)]
pub(super) struct Unit {
    pub(super) user: String,
    /// An absolute path without control characters.
    pub(super) folder: String,
    pub(super) path: Option<String>,
    pub(super) program: String,
    pub(super) arguments: Vec<String>,
    /// Whether `setcap` lets one of its programs listen on a port below 1024.
    pub(super) binds_low_ports: bool,
}

impl Unit {
    /// `installed` reads the unit with a name, which may belong to another folder with the same last part.
    pub(super) fn name(&self, installed: impl Fn(&str) -> Option<String>) -> String {
        // `current` is the usual link to the newest release.
        let last =
            self.folder.rsplit('/').find(|part| !["", "current"].contains(part)).unwrap_or("bot");
        let allowed = |character: char| {
            if character.is_ascii_alphanumeric() || "_.".contains(character) {
                character
            } else {
                '-'
            }
        };
        let name: String =
            "apolo-".chars().chain(last.chars().map(allowed).take(NAME_CHARS_MAX)).collect();
        let is_other =
            |line: &str| line.starts_with("WorkingDirectory=") && line != self.folder_line();
        if installed(&name).is_some_and(|unit| unit.lines().any(is_other)) {
            return format!("{name}-{:08x}", crc32fast::hash(self.folder.as_bytes()));
        }
        name
    }

    pub(super) fn text(&self) -> String {
        let mut text = "# A node that also runs your bot, from `apolo startup`.\n".to_owned();
        // The first line and the example are for a person who edits the file.
        for line in
            TEMPLATE.lines().skip(1).filter(|line| !line.starts_with("# On a single machine"))
        {
            let _ = match line.split_once('=').unwrap_or_default().0 {
                "User" => writeln!(text, "User={}", self.user.replace('%', "%%")),
                "WorkingDirectory" => writeln!(text, "{}", self.folder_line()),
                "ExecStart" => writeln!(text, "ExecStart={}", self.command()),
                "Environment" if let Some(path) = &self.path => {
                    writeln!(text, "{line}\nEnvironment={}", quoted(&format!("PATH={path}")))
                }
                "#AmbientCapabilities" if self.binds_low_ports => writeln!(text, "{}", &line[1..]),
                _ => writeln!(text, "{line}"),
            };
        }
        text
    }

    /// This setting has no quotes. A slash keeps a last space, and keeps a last backslash from joining two lines.
    fn folder_line(&self) -> String {
        let end = if self.folder.ends_with([' ', '\\']) { "/" } else { "" };
        format!("WorkingDirectory={}{end}", self.folder.replace('%', "%%"))
    }

    fn command(&self) -> String {
        // systemd refuses a program with quotes in its path, and has no way to write a `$` there.
        let is_odd = self
            .program
            .contains(|character: char| character.is_control() || "\"'\\$".contains(character));
        let shell: &[&str] = if is_odd { &["/bin/sh", "-c", r#"exec "$0" "$@""#] } else { &[] };
        let own = [&self.program].into_iter().chain(&self.arguments).map(String::as_str);
        let words = shell.iter().copied().chain(own).map(|word| quoted(&word.replace('$', "$$")));
        words.collect::<Vec<_>>().join(" ")
    }
}

/// Whether systemd needs no quotes around a word.
fn is_plain(word: &str) -> bool {
    !word.is_empty()
        && word
            .chars()
            .all(|character| character.is_ascii_alphanumeric() || "/._-=:,@+".contains(character))
}

/// A word as a unit file needs it.
pub(super) fn quoted(word: &str) -> String {
    if is_plain(word) {
        return word.to_owned();
    }
    let escape = |character: char| match character {
        '%' => "%%".to_owned(),
        '"' | '\\' => format!("\\{character}"),
        _ if character.is_control() => format!("\\u{:04x}", u32::from(character)),
        _ => character.to_string(),
    };
    format!("\"{}\"", word.chars().map(escape).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unit(folder: &str, words: &[&str]) -> Unit {
        Unit {
            user: "ada".to_owned(),
            folder: folder.to_owned(),
            path: Some("/a b/$x%n:/bin".to_owned()),
            program: "/opt/apolo".to_owned(),
            arguments: words.iter().map(ToString::to_string).collect(),
            binds_low_ports: false,
        }
    }

    #[test]
    fn spaces_quotes_percent_and_dollar_stay_text() {
        let text =
            unit("/srv/a %n $b\\", &["run", "a b", "'\"\\", "%n${HOME}", ";", "", "a\nb"]).text();

        for line in [
            "User=ada",
            r"WorkingDirectory=/srv/a %%n $b\/",
            r#"Environment="PATH=/a b/$x%%n:/bin""#,
            r#"ExecStart=/opt/apolo run "a b" "'\"\\" "%%n$${HOME}" ";" "" "a\u000ab""#,
            "KillMode=mixed",
        ] {
            assert!(text.lines().any(|other| other == line), "{line} in {text}");
        }
        assert!(!text.contains("node-1") && !text.contains("/usr/bin/apolo"), "{text}");
    }

    #[test]
    fn a_unit_takes_no_capability_away_and_gives_only_that_for_low_ports() {
        let capabilities = |binds_low_ports| {
            let text = Unit { binds_low_ports, ..unit("/srv/bot", &[]) }.text();
            let settings = text.lines().filter(|line| !line.starts_with('#'));
            settings.filter(|line| line.contains("Capabilit")).collect::<String>()
        };

        assert_eq!(capabilities(false), "");
        assert_eq!(capabilities(true), "AmbientCapabilities=CAP_NET_BIND_SERVICE");
    }

    #[test]
    fn two_folders_with_the_same_last_part_get_two_units() {
        let first = unit("/home/ada/my bot", &[]);
        let second = unit("/srv/my bot/current", &[]);
        let installed = |_: &str| Some(first.text());

        assert_eq!(second.name(|_| None), "apolo-my-bot");
        assert_eq!(first.name(installed), "apolo-my-bot");
        assert!(second.name(installed).starts_with("apolo-my-bot-"));
    }
}
