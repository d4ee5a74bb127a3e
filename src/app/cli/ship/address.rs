//! Parses `[USER@]HOST:FOLDER`, as scp does.

use std::{fmt, str::FromStr};

/// A machine, and the bot's folder there.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct MachineAddress {
    /// `[USER@]HOST`. An IPv6 address is in brackets.
    login: String,
    folder: String,
}

impl MachineAddress {
    /// The argument for ssh, which takes no brackets.
    pub(super) fn destination(&self) -> String {
        self.login.replace(['[', ']'], "")
    }

    pub(super) fn host(&self) -> &str {
        self.login.rsplit('@').next().unwrap_or_default()
    }

    /// The path as seen from the user's home, where ssh begins. No shell expands it.
    pub(super) fn folder(&self) -> &str {
        match self.folder.as_str() {
            "~" | "~/" => ".",
            folder => folder.strip_prefix("~/").unwrap_or(folder),
        }
    }
}

impl FromStr for MachineAddress {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let first = text.split(':').next().unwrap_or_default();
        let end = if first.contains('[') {
            text.find("]:").map(|position| position + 1)
        } else {
            text.find(':')
        };
        let (login, folder) = end
            .map(|end| (&text[..end], &text[end + 1..]))
            .filter(|(_, folder)| !folder.is_empty())
            .ok_or("expected a machine and the bot's folder there, such as node-1:/srv/bot")?;
        // ssh puts the name into the shell command of a `ProxyCommand`.
        let is_name = |name: &str| {
            name.starts_with(|character| character != '-')
                && name.chars().all(|character| {
                    character.is_ascii_alphanumeric() || "._-:".contains(character)
                })
        };
        let address = Self { login: login.to_owned(), folder: folder.to_owned() };
        if !address.destination().split('@').all(is_name) {
            return Err(
                "a user or host has only letters, digits, '.', '_' and '-', and begins with no '-'",
            );
        }
        Ok(address)
    }
}

impl fmt::Display for MachineAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.login, self.folder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_may_have_any_name() {
        for (text, destination, folder) in [
            ("node-1:/srv/bot", "node-1", "/srv/bot"),
            ("bot@10.0.0.7:~/my bot", "bot@10.0.0.7", "my bot"),
            ("bot@[fd00::7]:a:b", "bot@fd00::7", "a:b"),
            ("a:-b; $(c) ']:", "a", "-b; $(c) ']:"),
        ] {
            let address: MachineAddress = text.parse().unwrap();

            assert_eq!((&*address.destination(), address.folder()), (destination, folder));
            assert_eq!(address.to_string(), text);
        }
    }

    #[test]
    fn a_host_is_never_an_option_or_code() {
        for text in
            ["node-1", "node-1:", ":/srv", "-v:/srv", "bot@-v:/srv", "@a:b", "a b:c", "$(a):b"]
        {
            assert!(text.parse::<MachineAddress>().is_err(), "{text}");
        }
    }
}
