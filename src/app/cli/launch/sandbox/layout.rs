//! Decides which files the bot of `apolo dev` sees, and where its changes go.

use std::{
    env::split_paths,
    fs,
    path::{Path, PathBuf},
};

use super::HOSTS_FILE;
use apolo_base::config::Environment;
use apolo_base::system::sandbox::{Cover, SandboxLayout};

/// Programs must be able to write to these, and servers have their sockets there.
const EMPTY: [&str; 3] = ["/tmp", "/run", "/dev/shm"];

/// The variables with the folders in which the scripts write their reports.
const REPORTS: [&str; 2] = ["APOLO_REPORTS", "APOLO_PROCESS_REPORTS"];

/// The layout for a process in this real folder, with these variables.
pub(super) fn of_bot(
    folder: &Path,
    program: &Path,
    layers: &Path,
    own: &Environment,
) -> SandboxLayout {
    let named = |variable: &str| own.raw(variable).map(PathBuf::from);
    let overlay = |name, is_needed| Cover::Overlay { layer: layers.join(name), is_needed };
    let run_folder = layers.parent().unwrap_or(layers);

    // A later cover of the same path replaces an earlier one.
    let mut wanted = Vec::new();
    let empty = EMPTY.map(PathBuf::from).into_iter().chain(named("TMPDIR"));
    wanted.extend(empty.chain([run_folder.into()]).map(|path| (path, Cover::Empty)));
    wanted.extend(named("HOME").map(|home| (home, overlay("home", false))));
    wanted.extend(REPORTS.into_iter().filter_map(named).map(|path| (path, Cover::Shared)));
    wanted.push(("/etc/hosts".into(), Cover::ReadOnly(run_folder.join(HOSTS_FILE))));
    let mut layout = SandboxLayout::default();
    for (path, cover) in &wanted {
        // Some containers have the root as their home. It can't be covered.
        let real = fs::canonicalize(path).ok().filter(|real| real.parent().is_some());
        layout.covers.extend(real.map(|real| (real, cover.clone())));
    }
    layout.covers.insert(folder.into(), overlay("folder", true));

    let mut needed: Vec<_> = own.raw("PATH").into_iter().flat_map(split_paths).collect();
    needed.extend(program.parent().map(Path::to_owned));
    needed.extend(["APOLO_SCRIPTS", "PWD"].into_iter().filter_map(named));
    needed.extend(wanted.into_iter().map(|(path, _)| path));
    for path in needed {
        keep_visible(&mut layout, path);
    }
    layout
}

/// Brings a folder back that an empty one would hide, or the link that leads to it.
fn keep_visible(layout: &mut SandboxLayout, path: PathBuf) {
    let Ok(real) = fs::canonicalize(&path) else { return };
    let is_hidden = |layout: &SandboxLayout, path: &Path| {
        layout.cover_of(path) == Some(&Cover::Empty) && !layout.covers.contains_key(path)
    };
    // The programs in a folder `bin` need the libraries beside it.
    let installation =
        real.parent().filter(|above| real.ends_with("bin") && is_hidden(layout, above));
    let shown = installation.unwrap_or(&real);
    if shown.is_dir() && is_hidden(layout, shown) {
        layout.covers.insert(shown.into(), Cover::ReadOnly(shown.into()));
    }
    if path != real && is_hidden(layout, &path) {
        layout.links.insert(path, real);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use tempfile::TempDir;

    use super::*;

    #[test]
    fn of_a_temporary_folder_the_bot_sees_only_what_it_needs() {
        let temporary = TempDir::new().unwrap();
        let top = fs::canonicalize(temporary.path()).unwrap();
        for name in ["bot/tools", "venv/bin", "bin", "reports", "other", "run/0"] {
            fs::create_dir_all(top.join(name)).unwrap();
        }
        symlink(top.join("venv"), top.join("link")).unwrap();
        let at = top.display();
        let path = format!("{at}/link/bin:{at}/bin:{at}/bot/tools:{at}/gone:{at}");
        let reports = format!("{at}/reports");
        let own = [("TMPDIR", &*at.to_string()), ("PATH", &*path), ("APOLO_REPORTS", &*reports)]
            .into_iter()
            .collect();

        let layout = of_bot(&top.join("bot"), "node".as_ref(), &top.join("run/0"), &own);

        let cover = |name| layout.cover_of(&top.join(name)).cloned();
        let overlay = Cover::Overlay { layer: top.join("run/0/folder"), is_needed: true };
        assert_eq!(cover("bot/tools"), Some(overlay));
        assert_eq!(cover("venv/lib"), Some(Cover::ReadOnly(top.join("venv"))));
        assert_eq!(cover("bin"), Some(Cover::ReadOnly(top.join("bin"))));
        assert_eq!(cover("reports"), Some(Cover::Shared));
        assert_eq!(cover("other"), Some(Cover::Empty));
        assert_eq!(layout.links.get(&top.join("link/bin")), Some(&top.join("venv/bin")));
    }
}
