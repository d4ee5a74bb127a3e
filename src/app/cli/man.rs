//! `apolo man`.

use std::path::PathBuf;

use clap::CommandFactory;

use super::{
    Cli, CommandFailure,
    output::{say, say_bytes},
    values,
};

#[derive(clap::Args, Debug)]
#[command(after_help = "\
Examples:
  apolo man | man -l -                       read the page
  apolo man --dir /usr/share/man/man1        write a page for apolo and each command")]
pub(super) struct Arguments {
    /// Write a page for every command into this directory
    #[arg(long, value_parser = values::path())]
    dir: Option<PathBuf>,
}

pub(super) fn run(arguments: &Arguments) -> Result<(), CommandFailure> {
    let command = Cli::command();
    let Some(directory) = &arguments.dir else {
        let mut page = Vec::new();
        clap_mangen::Man::new(command)
            .render(&mut page)
            .map_err(|error| CommandFailure::failed(format!("can't write the page: {error}")))?;
        return say_bytes(&page);
    };
    let at = directory.display();
    std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(command, directory))
        .map_err(|error| {
            CommandFailure::failed(format!("can't write the pages into {at}: {error}"))
        })?;
    say(format_args!("wrote the manual pages to {at}"))
}
