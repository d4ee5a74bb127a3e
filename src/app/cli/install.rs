//! `apolo install`.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

use tempfile::NamedTempFile;

use super::{CommandFailure, values};

#[derive(clap::Args, Debug)]
#[command(after_help = "\
apolo's image has no shell and no cp. With this, an init container brings the
binary into a pod that runs your bot's image.

Examples:
  apolo install /opt/apolo/apolo")]
pub(super) struct Arguments {
    /// Path of the copy; a file that is there is replaced
    #[arg(value_parser = values::path())]
    file: PathBuf,
}

pub(super) fn run(Arguments { file }: &Arguments) -> Result<(), CommandFailure> {
    copy_to(file).map_err(|error| {
        CommandFailure::failed(format!("can't write {}: {error}", file.display()))
            .help("Name a file in a directory that this user may write to.")
    })
}

/// Renames a complete copy, because the file may be running, or be this very program.
fn copy_to(file: &Path) -> io::Result<()> {
    let copy = NamedTempFile::new_in(file.parent().unwrap_or(file))?;
    fs::copy(env::current_exe()?, &copy)?;
    // Kubernetes keeps the volume over a power failure.
    copy.as_file().sync_all()?;
    copy.persist(file)?;
    Ok(())
}
