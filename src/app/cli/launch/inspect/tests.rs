//! Tests of the scan, in real folders.

use std::{
    fs::{self, File},
    os::unix::fs::symlink,
    time::{Duration, UNIX_EPOCH},
};

use tempfile::TempDir;

use super::folder::{BotFolder, FOLDER_ENTRIES_MAX};

struct Checkout(TempDir, BotFolder);

impl Checkout {
    /// A small bot that has been scanned once.
    fn new() -> Self {
        let top = TempDir::new().unwrap();
        let folder = BotFolder::new(top.path().to_owned(), top.path().join("node"));
        let mut this = Self(top, folder);
        for path in ["bot.js", "src/pay.ts", "package.json", "levels.json", "env/pyvenv.cfg"] {
            this.add(path, "one\ntwo\n");
        }
        this.1.scan();
        this
    }

    fn add(&self, path: &str, text: &str) {
        let path = self.0.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let before = fs::read_to_string(&path).unwrap_or_default();
        fs::write(path, before + text).unwrap();
    }

    fn backdate(&self, path: &str) {
        let file = File::open(self.0.path().join(path)).unwrap();
        file.set_modified(UNIX_EPOCH + Duration::from_secs(1)).unwrap();
    }

    fn checksum(&mut self) -> Option<u32> {
        self.1.scan();
        self.1.code().map(|code| code.checksum)
    }
}

#[test]
fn only_the_text_of_the_sources_is_code() {
    let mut one = Checkout::new();
    let mut other = Checkout::new();
    let beside = ".env levels.json config.json bot.log dist/bot.js lib/pay.js lib/pay.d.ts app.min.js \
                  node_modules/a/b.js env/bin/a.py .git/a.sh package-lock.json web/out/a.js";
    [&one, &other].iter().for_each(|checkout| checkout.add("web/package.json", "{}"));

    beside.split(' ').for_each(|path| other.add(path, "differs"));
    fs::write(other.0.path().join("bot.js"), "one\r\ntwo\r\n").unwrap();
    other.backdate("src/pay.ts");
    symlink(".", other.0.path().join("loop")).unwrap();

    assert_eq!(one.checksum().unwrap(), other.checksum().unwrap());
}

#[test]
fn a_changed_or_added_source_is_other_code() {
    for path in ["bot.js", "src/pay.ts", "package.json", "cogs/new.py", "src/logs/ban.js"] {
        let mut checkout = Checkout::new();
        let before = checkout.checksum();

        checkout.add(path, "new");

        assert_ne!(checkout.checksum(), before, "{path}");
    }
}

#[test]
fn nodes_of_different_releases_compute_the_same_checksum() {
    assert_eq!(Checkout::new().checksum(), Some(3_403_677_042));
}

#[test]
fn a_full_folder_hides_no_code_beside_it() {
    let mut checkout = Checkout::new();
    let before = checkout.checksum();

    (0..2 * FOLDER_ENTRIES_MAX).for_each(|nth| checkout.add(&format!("users/{nth}.json"), "1"));

    assert_eq!(checkout.checksum(), before);
}

#[test]
fn code_that_was_not_seen_whole_is_not_compared() {
    let mut checkout = Checkout::new();

    (0..FOLDER_ENTRIES_MAX).for_each(|nth| checkout.add(&format!("{nth}.png"), ""));

    assert_eq!(checkout.checksum(), None);
}
