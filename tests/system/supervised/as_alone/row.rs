//! Reads `table.txt`, which explains its columns.

use std::{env, fs, path::PathBuf};

use crate::libraries::bot::{Script, place};

/// One habit.
pub(super) struct Row {
    pub(super) file: String,
    columns: Vec<(String, String)>,
}

/// The folder with the table and the bots. `TRIAL_HABITS` names another one.
pub(super) fn habits_folder() -> PathBuf {
    env::var_os("TRIAL_HABITS").map_or_else(|| place("as_alone"), PathBuf::from)
}

impl Row {
    pub(super) fn all() -> Vec<Self> {
        let table = fs::read_to_string(habits_folder().join("table.txt")).expect("a file");
        let mut rows = Vec::<Self>::new();
        for line in table.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            if let Some((name, value)) = line.trim().split_once(" = ") {
                let row = rows.last_mut().expect("a habit comes first");
                row.columns.push((name.to_owned(), value.to_owned()));
            } else {
                rows.push(Self { file: line.to_owned(), columns: Vec::new() });
            }
        }
        rows
    }

    pub(super) fn of(habit: &str) -> Self {
        Self::all().into_iter().find(|row| row.habit() == habit).expect("the table has the habit")
    }

    pub(super) fn habit(&self) -> &str {
        self.file.split('.').next().unwrap_or_default()
    }

    pub(super) fn is_python(&self) -> bool {
        self.file.ends_with(".py")
    }

    pub(super) fn can_run(&self) -> bool {
        Script(if self.is_python() { "plain.py" } else { "plain.mjs" }).can_run()
    }

    pub(super) fn values<'a>(&'a self, column: &'a str) -> impl Iterator<Item = &'a str> {
        self.columns.iter().filter(move |(name, _)| name == column).map(|(_, value)| value.as_str())
    }

    pub(super) fn has(&self, column: &str, value: &str) -> bool {
        self.values(column).any(|known| known == value)
    }
}
