//! Joins each script from its parts, so that a bot loads one file.
//!
//! A part has one job, and is an ordinary module, which linters and type checkers can read.

/// A part's file name and its text.
type Part = (&'static str, &'static str);

macro_rules! parts {
    ($folder:literal: $($name:literal),+ $(,)?) => {
        &[$(($name, include_str!(concat!($folder, "/", $name)))),+]
    };
}

/// Each part stands after those that it requires.
const PRELOAD: &[Part] = parts!["preload":
    "wrappers.cjs",
    "environment.cjs",
    "reports.cjs",
    "signals.cjs",
    "children.cjs",
    "exits.cjs",
    "connections.cjs",
    "failures.cjs",
    "readiness.cjs",
    "threads.cjs",
    "redirect.cjs",
    "ws.cjs",
    "discordjs.cjs",
    "eris.cjs",
    "managers.cjs",
    "emitters.cjs",
    "pm2.cjs",
    "ports.cjs",
    "main.cjs",
];

/// Each part stands after those that it imports.
const SITECUSTOMIZE: &[Part] = parts!["sitecustomize":
    "__init__.py",
    "wrappers.py",
    "environment.py",
    "reports.py",
    "children.py",
    "exits.py",
    "signals.py",
    "readiness.py",
    "failures.py",
    "connections.py",
    "redirect.py",
    "discord_py.py",
    "hikari.py",
    "ports.py",
    "main.py",
];

/// Runs a part of `preload.cjs`, with a `require` that finds the earlier parts.
const LOADER: &str = "'use strict';

const parts = new Map();

function runPart(name, run) {
  const part = {};
  run(part, (id) => parts.get(id) ?? require(id));
  parts.set(name, part.exports);
}
";

/// The text of `preload.cjs`. Each part keeps its own scope.
pub(super) fn preload() -> String {
    let mut script = LOADER.to_owned();
    for (name, text) in PRELOAD {
        script.extend(["\nrunPart('./", name, "', (module, require) => {\n", text, "});\n"]);
    }
    script
}

/// The text of `sitecustomize.py`. The parts share one namespace, so their imports from each other are left out.
pub(super) fn sitecustomize() -> String {
    let mut script = SITECUSTOMIZE[0].1.to_owned();
    for (_, text) in &SITECUSTOMIZE[1..] {
        let mut lines = text.lines();
        script.push('\n');
        while let Some(line) = lines.next() {
            if !line.starts_with("from .") && !line.starts_with("from __future__") {
                script.extend([line, "\n"]);
            } else if line.ends_with('(') {
                lines.find(|line| *line == ")");
            }
        }
    }
    script
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, fs, path::Path};

    use super::*;

    #[test]
    fn every_file_of_a_script_is_joined() {
        let launch = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/app/cli/launch");

        for (folder, parts) in [("preload", PRELOAD), ("sitecustomize", SITECUSTOMIZE)] {
            for file in fs::read_dir(launch.join(folder)).unwrap().map(Result::unwrap) {
                let is_listed = parts.iter().any(|(name, _)| file.file_name() == *name);
                assert!(is_listed || file.path().is_dir(), "{}", file.path().display());
            }
        }
    }

    #[test]
    fn no_two_parts_of_the_python_script_define_the_same_name() {
        let script = sitecustomize();
        let mut names = BTreeSet::new();

        for line in script.lines() {
            let definition = line.strip_prefix("def ").or_else(|| line.strip_prefix("class "));
            let is_variable = line.contains(" = ") && !line.starts_with([' ', '#']);
            let Some(rest) = definition.or_else(|| is_variable.then_some(line)) else { continue };
            let name = rest.split(['(', ':', ' ']).next().unwrap();
            assert!(name == "TYPE_CHECKING" || names.insert(name), "{name}");
        }
    }
}
