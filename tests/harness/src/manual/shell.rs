//! Parses as much of the shell's grammar as the documentation uses.

use std::mem::take;

/// A simple command.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Command {
    pub words: Vec<String>,
    /// The file to which the output goes.
    pub into: Option<String>,
}

/// Keywords that can stand before a command.
const KEYWORDS: [&str; 5] = ["until", "do", "done", "if", "then"];

/// The commands of a page's `sh` blocks.
pub fn commands(page: &str) -> Vec<Command> {
    let mut script = String::new();
    let mut in_block = false;
    for line in page.lines() {
        match line.trim() {
            "```sh" => in_block = true,
            "```" => in_block = false,
            line if in_block => script.extend([line, "\n"]),
            _ => {}
        }
    }
    parse(&script.replace("\\\n", " "))
}

fn parse(script: &str) -> Vec<Command> {
    let mut found = Vec::new();
    let mut command = Command::default();
    let mut word = String::new();
    let mut redirected = false;
    let mut chars = script.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '\'' | '"' => word.extend(chars.by_ref().take_while(|next| *next != c)),
            '#' if word.is_empty() => while chars.next_if(|next| *next != '\n').is_some() {},
            ' ' | '\n' | ';' | '|' | '&' | '>' => {
                let word = take(&mut word);
                match word.is_empty() {
                    true => {}
                    false if redirected => command.into = Some(word),
                    false => command.words.push(word),
                }
                redirected = c == '>' || c == ' ' && redirected && command.into.is_none();
                if "\n;|&".contains(c) {
                    found.push(take(&mut command));
                }
            }
            c => word.push(c),
        }
    }
    found.iter_mut().for_each(strip);
    found.retain(|command| !command.words.is_empty());
    found
}

/// Removes keywords, and variables that are set only for this command.
fn strip(command: &mut Command) {
    let is_set = |word: &str| {
        let name = word.split_once('=').map_or("", |(name, _)| name);
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_')
    };
    let before =
        command.words.iter().take_while(|word| KEYWORDS.contains(&&***word) || is_set(word));
    command.words.drain(..before.count());
}

#[test]
fn simple_commands_are_found_with_what_is_around_them() {
    let page = "text\n```sh\nA=1 apolo kv put a 'b c' > out  # why\n  until x --y; do z; done\n```\n`apolo`";

    let found = commands(page);

    let words: Vec<_> = found.iter().map(|command| command.words.join("|")).collect();
    assert_eq!(words, ["apolo|kv|put|a|b c", "x|--y", "z"]);
    assert_eq!(found[0].into.as_deref(), Some("out"));
}
