use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::{OsStr, OsString},
};

/// Which sync makes a created, renamed or removed name durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NameRule {
    /// Only an fsync of its directory, as POSIX requires. A program that is safe with this rule is safe everywhere.
    #[default]
    DirectorySync,
    /// Any fsync stores all changes of names, as ext4 does in practice.
    AnySync,
}

/// The names in all directories: what programs see, what is durable, and the changes in order.
#[derive(Debug, Default)]
pub(super) struct Names {
    live: BTreeMap<u64, Entries>,
    durable: BTreeMap<u64, Entries>,
    journal: Vec<NameChange>,
}

/// The entries of one directory by name.
pub(super) type Entries = BTreeMap<OsString, u64>;

/// An atomic change. Renaming across directories is a single change with two edits.
pub(super) type NameChange = Vec<Edit>;

/// Sets a name (`Some(inode)`) or removes it (`None`).
#[derive(Clone, Debug)]
pub(super) struct Edit {
    pub(super) directory: u64,
    pub(super) name: OsString,
    pub(super) inode: Option<u64>,
}

impl Names {
    /// Whether programs see `inode` under this name.
    pub(super) fn is_named(&self, inode: u64, name: &str) -> bool {
        self.live.values().any(|entries| entries.get(OsStr::new(name)) == Some(&inode))
    }

    /// The names that programs see in `directory`.
    pub(super) fn entries(&self, directory: u64) -> Option<&Entries> {
        self.live.get(&directory)
    }

    /// Adds a new, empty directory. Its own name in the parent directory is a normal change.
    pub(super) fn add_directory(&mut self, inode: u64) {
        self.live.insert(inode, Entries::new());
        self.durable.insert(inode, Entries::new());
    }

    pub(super) fn change(&mut self, change: NameChange) {
        apply(&mut self.live, &change);
        self.journal.push(change);
    }

    /// Makes the changes of `directory` durable, and all earlier changes that they depend on. For example, a rename
    /// into the directory is atomic, so the earlier changes of the other directory are included.
    pub(super) fn sync(&mut self, directory: u64) {
        let mut touched = BTreeSet::from([directory]);
        let mut covered = vec![false; self.journal.len()];
        for (at, change) in self.journal.iter().enumerate().rev() {
            if change.iter().any(|edit| touched.contains(&edit.directory)) {
                covered[at] = true;
                touched.extend(change.iter().map(|edit| edit.directory));
            }
        }
        let mut covered = covered.into_iter();
        let durable = &mut self.durable;
        self.journal.retain(|change| {
            let synced = covered.next().unwrap_or(false);
            if synced {
                apply(durable, change);
            }
            !synced
        });
    }

    pub(super) fn sync_all(&mut self) {
        self.keep(self.journal.len());
    }

    /// The number of changes that are not durable.
    pub(super) fn pending(&self) -> usize {
        self.journal.len()
    }

    /// Cuts the power. Only the first `kept` changes survive.
    pub(super) fn lose_all_but(&mut self, kept: usize) {
        self.keep(kept);
        self.journal.clear();
        self.live.clone_from(&self.durable);
    }

    fn keep(&mut self, changes: usize) {
        for change in self.journal.drain(..changes) {
            apply(&mut self.durable, &change);
        }
    }

    /// All inodes with a name, either now or after a power cut.
    pub(super) fn referenced(&self) -> BTreeSet<u64> {
        let named =
            self.live.values().chain(self.durable.values()).flat_map(BTreeMap::values).copied();
        named.chain(self.journal.iter().flatten().filter_map(|edit| edit.inode)).collect()
    }

    /// Forgets directories that were removed for good.
    pub(super) fn retain(&mut self, keep: impl Fn(u64) -> bool) {
        self.live.retain(|inode, _| keep(*inode));
        self.durable.retain(|inode, _| keep(*inode));
    }

    /// Changes the numbers of all inodes after a power cut.
    pub(super) fn renumber(&mut self, renumber: impl Fn(u64) -> u64) {
        debug_assert!(self.journal.is_empty(), "only a restored disk is renumbered");
        let moved = |entries: &Entries| {
            entries
                .iter()
                .map(|(name, inode)| (name.clone(), renumber(*inode)))
                .collect::<Entries>()
        };
        self.live =
            self.live.iter().map(|(inode, entries)| (renumber(*inode), moved(entries))).collect();
        self.durable.clone_from(&self.live);
    }
}

fn apply(directories: &mut BTreeMap<u64, Entries>, change: &NameChange) {
    for edit in change {
        let entries = directories.entry(edit.directory).or_default();
        match edit.inode {
            Some(inode) => entries.insert(edit.name.clone(), inode),
            None => entries.remove(&edit.name),
        };
    }
}
