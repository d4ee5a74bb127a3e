//! Tests of the scan, in real folders.

use std::{
    fs::{self, File},
    os::unix::fs::symlink,
    time::{Duration, UNIX_EPOCH},
};

use tempfile::TempDir;

use super::{
    folder::{BotFolder, FOLDER_ENTRIES_MAX},
    written::WrittenFiles,
};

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
        this.1.scan(true, WrittenFiles::default);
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
        self.1.scan(true, WrittenFiles::default);
        self.1.code().map(|it| it.checksum)
    }

    fn data_after(&mut self, paths: &[&str]) -> Option<String> {
        paths.iter().for_each(|path| self.add(path, "more"));
        self.1.scan(true, WrittenFiles::default);
        self.1.data_file()
    }
}

#[test]
fn a_data_file_that_changes_or_appears_is_named() {
    for path in ["levels.json", "data/guilds/1.json", "prisma/dev.db", "coins.sqlite3", "XP.txt"] {
        assert_eq!(Checkout::new().data_after(&[path]).as_deref(), Some(path));
    }
    assert_eq!(Checkout::new().data_after(&["bot.db-wal", "bot.db-shm"]).unwrap(), "bot.db");
}

#[test]
fn logs_caches_dependencies_and_build_output_are_no_data() {
    let paths = [
        "bot.log",
        "error.txt",
        "src/logs/today.json",
        "commandCache.json",
        ".cache/a.json",
        "dist/manifest.json",
        "node_modules/a/b.json",
        "env/lib/a.json",
        "package-lock.json",
        "node/own.json",
        "song.mp3",
    ];

    assert_eq!(Checkout::new().data_after(&paths), None);
}

#[test]
fn changes_that_the_owner_has_made_are_not_the_bots() {
    let mut checkout = Checkout::new();

    assert_eq!(checkout.data_after(&["levels.json", "bot.js"]), None);
    checkout.add("levels.json", "copied");
    checkout.backdate("levels.json");
    assert_eq!(checkout.data_after(&[]), None);
    checkout.add("levels.json", "while the bot is elsewhere");
    checkout.1.scan(false, WrittenFiles::default);

    assert_eq!(checkout.data_after(&[]), None);
}

#[test]
fn a_configuration_is_data_only_if_it_keeps_changing() {
    let mut checkout = Checkout::new();

    let named = [(); 3].map(|()| checkout.data_after(&["config.json"]).is_some());

    assert_eq!(named, [false, false, true]);
}

#[test]
fn a_data_file_stays_named_until_it_is_gone_or_forgotten() {
    let mut checkout = Checkout::new();
    checkout.data_after(&["levels.json"]);

    assert_eq!(checkout.data_after(&["coins.json"]).unwrap(), "levels.json");
    fs::remove_file(checkout.0.path().join("levels.json")).unwrap();
    assert_eq!(checkout.data_after(&[]).unwrap(), "coins.json");
    checkout.1.forget_changes();

    assert_eq!(checkout.data_after(&[]), None);
}

#[test]
fn only_the_text_of_the_sources_is_code() {
    let (mut one, mut other) = (Checkout::new(), Checkout::new());
    let beside = ".env levels.json config.json bot.log dist/bot.js lib/pay.js lib/pay.d.ts app.min.js \
                  node_modules/a/b.js env/bin/a.py .git/a.sh package-lock.json web/out/a.js";
    [&one, &other].iter().for_each(|it| it.add("web/package.json", "{}"));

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
fn a_full_folder_is_only_sampled_and_hides_no_code_beside_it() {
    let mut checkout = Checkout::new();
    let before = checkout.checksum();

    (0..2 * FOLDER_ENTRIES_MAX).for_each(|nth| checkout.add(&format!("users/{nth}.json"), "1"));

    assert_eq!(checkout.checksum(), before);
    assert!(checkout.1.data_file().unwrap().starts_with("users/"));
}

#[test]
fn code_that_was_not_seen_whole_is_not_compared() {
    let mut checkout = Checkout::new();

    (0..FOLDER_ENTRIES_MAX).for_each(|nth| checkout.add(&format!("{nth}.png"), ""));

    assert_eq!(checkout.checksum(), None);
}

#[test]
fn only_what_the_bot_writes_counts_and_it_may_be_anywhere() {
    let (mut checkout, home) = (
        Checkout::new(),
        tempfile::Builder::new().prefix("home").suffix("home").tempdir().unwrap(),
    );
    let [data, cache] = ["settings.json", "cache.json"].map(|it| home.path().join(it));
    let mut named_after = |path: &std::path::Path| {
        fs::write(path, "{}").unwrap();
        checkout.add("locales/de.json", "pulled");
        checkout.1.scan(true, || WrittenFiles { paths: vec![path.to_owned()], is_complete: true });
        checkout.1.data_file()
    };

    assert_eq!(named_after(&cache), None);
    assert!(named_after(&data).unwrap().ends_with("/settings.json"));
}
