//! The path of the bot's folder. Each start follows it anew, because a release may switch a link such as `current`.

use std::{
    env, fs,
    path::{Path, PathBuf},
    sync::LazyLock,
};

use apolo_base::config::Environment;

/// The path by which apolo's folder was reached at the first call, or `.` while that leads nowhere.
pub(in crate::app::cli) fn bot_folder() -> &'static Path {
    static PATH: LazyLock<Option<PathBuf>> = LazyLock::new(|| {
        Some(path_to(env::current_dir().ok()?, Environment::of_process().raw("PWD").map(Path::new)))
    });
    PATH.as_deref().filter(|path| path.is_dir()).unwrap_or_else(|| Path::new("."))
}

/// Notes the bot's folder. If a link leads there, the data directory gets a path that outlasts this folder.
pub(in crate::app::cli) fn settle_folders(data_dir: &mut PathBuf) {
    if env::current_dir().is_ok_and(|real| real != bot_folder()) && data_dir.is_relative() {
        let new = || Some(fs::canonicalize(data_dir.parent()?).ok()?.join(data_dir.file_name()?));
        if let Some(real) = fs::canonicalize(&*data_dir).ok().or_else(new) {
            *data_dir = real;
        }
    }
}

/// A shell names the path in `PWD`. systemd does not, so the usual link is looked for in the folders above.
fn path_to(real: PathBuf, named: Option<&Path>) -> PathBuf {
    let usual = real.ancestors().skip(1).filter_map(|above| {
        let mut link = above.join("current");
        link.extend(real.strip_prefix(fs::canonicalize(&link).ok()?).ok()?);
        Some(link)
    });
    let leads_there = |path: &PathBuf| {
        path.is_absolute() && fs::canonicalize(path).is_ok_and(|target| target == real)
    };
    let found = named.map(Path::to_owned).into_iter().chain(usual).find(leads_there);
    found.unwrap_or(real)
}
