//! The cases: a bot, and the chore that it goes through. Pure.

use std::fmt;

/// How the bot saves. Its script gets the variant's name.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Storage {
    /// It overwrites its JSON before each answer.
    InPlace,
    /// Every two seconds, if it has new coins.
    Timer,
    /// In place, and also in the background when it starts, before it opens its port.
    AlsoAtStart,
    /// Only at SIGTERM.
    OnlyAtExit,
    /// It adds a row for each coin, with a write-ahead log.
    Sqlite,
    /// It reads one row with all coins at its start, and writes that row at each change.
    SqliteRow,
    /// It appends a line for each coin.
    Appended,
    /// In place, in Python's format.
    Pickle,
    /// Each machine has its own server on `localhost`.
    Postgres,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Chore {
    GoodDeploy,
    /// The new code has a syntax error. The owner restores the old code, and deploys that.
    BrokenDeploy,
    GoodShip,
    BrokenShip,
    Rollback,
    /// The bot exceeds `--bot-memory`.
    Renewal,
    Crash,
    /// Each process that gets a certain message books its coin, and then crashes.
    Poison,
    /// Each node restarts, one after the other.
    Restarts,
    /// The bot's machine is drained, and reboots.
    Drain,
    /// The bot's machine loses its power, until the cluster has had the time to start the bot elsewhere.
    PowerOff,
}

/// The bots on Bun and in Go only save [in place](Storage::InPlace).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Language {
    Node,
    Python,
    Bun,
    /// It has no scripts.
    Go,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Case {
    pub(super) storage: Storage,
    pub(super) chore: Chore,
    /// In the bot's folder. PostgreSQL has its own.
    pub(super) file: &'static str,
    pub(super) language: Language,
    pub(super) nodes: usize,
}

/// Those that go through every chore.
const STORAGES: [Storage; 5] = {
    use Storage::*;
    [InPlace, Timer, AlsoAtStart, OnlyAtExit, Sqlite]
};
const CHORES: [Chore; 11] = {
    use Chore::*;
    [
        GoodDeploy,
        BrokenDeploy,
        GoodShip,
        BrokenShip,
        Rollback,
        Renewal,
        Crash,
        Poison,
        Restarts,
        Drain,
        PowerOff,
    ]
};
const SETUPS: [(Language, usize); 4] =
    [(Language::Node, 1), (Language::Python, 3), (Language::Node, 3), (Language::Python, 1)];

/// Further bots, each with the chore in which a move or a second process would cost it coins.
const OTHER_BOTS: [Case; 11] = {
    use {Chore::*, Language::*, Storage::*};
    [
        Case::new(Postgres, Restarts, Node, 3),
        Case::new(Postgres, PowerOff, Python, 3),
        Case::new(Appended, Restarts, Python, 3),
        Case::new(Appended, Poison, Node, 3),
        Case { file: "cache/coins.json", ..Case::PLAIN },
        Case::new(Pickle, GoodDeploy, Python, 1),
        Case::new(SqliteRow, GoodDeploy, Node, 1),
        Case::new(SqliteRow, GoodShip, Python, 3),
        Case::new(InPlace, GoodDeploy, Bun, 1),
        Case::new(InPlace, GoodDeploy, Go, 1),
        Case::new(InPlace, Restarts, Go, 3),
    ]
};

impl Storage {
    pub(super) const fn is_sqlite(self) -> bool {
        matches!(self, Self::Sqlite | Self::SqliteRow)
    }

    const fn usual_file(self) -> &'static str {
        match self {
            Self::InPlace | Self::Timer | Self::AlsoAtStart | Self::OnlyAtExit => "coins.json",
            Self::Sqlite | Self::SqliteRow => "coins.db",
            Self::Appended => "coins.txt",
            Self::Pickle => "coins.p",
            Self::Postgres => "localhost",
        }
    }
}

impl Chore {
    /// Whether the bot ends without a signal, so that it may miss the messages of that moment.
    pub(super) const fn is_sudden(self) -> bool {
        matches!(self, Self::Crash | Self::Poison | Self::PowerOff)
    }
}

impl Language {
    /// The bot's source in `tests/libraries/data`.
    pub(super) const fn script(self) -> &'static str {
        match self {
            Self::Node | Self::Bun => "bot.mjs",
            Self::Python => "bot.py",
            Self::Go => "bot.go",
        }
    }
}

impl Case {
    /// The plainest case. Tests change some of its fields.
    pub(super) const PLAIN: Self =
        Self::new(Storage::InPlace, Chore::GoodDeploy, Language::Node, 1);

    pub(super) const fn new(
        storage: Storage,
        chore: Chore,
        language: Language,
        nodes: usize,
    ) -> Self {
        Self { storage, chore, file: storage.usual_file(), language, nodes }
    }

    /// Each storage meets each chore, and either meets both main languages on one node and on three.
    pub(super) fn all() -> Vec<Self> {
        let mut cases = OTHER_BOTS.to_vec();
        for (row, storage) in STORAGES.into_iter().enumerate() {
            for (column, chore) in CHORES.into_iter().enumerate() {
                let (language, nodes) = SETUPS[(row + column) % SETUPS.len()];
                cases.push(Self::new(storage, chore, language, nodes));
            }
        }
        cases
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { storage, chore, file, language, nodes } = self;
        write!(f, "{storage:?}+{chore:?}+{file}+{language:?}+{nodes}")
    }
}
