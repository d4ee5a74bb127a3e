//! Parses the times and paths in the arguments of commands, by the rules of the settings.

use std::{path::PathBuf, time::Duration};

use clap::builder::{PathBufValueParser, TypedValueParser};

use apolo_base::config::{Invalid, expand_home, parse_duration};

pub(super) fn duration(text: &str) -> Result<Duration, String> {
    parse_duration(text).map_err(sentence)
}

pub(super) fn path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| expand_home(path).map_err(sentence))
}

fn sentence(Invalid { problem, .. }: Invalid) -> String {
    format!("it {problem}")
}

#[cfg(test)]
mod tests {
    use std::{any::TypeId, env};

    use clap::{Arg, ArgMatches, Command};

    use super::*;
    use crate::app::cli::definition;

    /// The visible arguments of this type, in a command and those below it.
    fn arguments_of<T: 'static>(command: &Command) -> Vec<Arg> {
        let has_type = |argument: &&Arg| argument.get_value_parser().type_id() == TypeId::of::<T>();
        let own = command.get_arguments().filter(has_type).filter(|flag| !flag.is_hide_set());
        own.cloned().chain(command.get_subcommands().flat_map(arguments_of::<T>)).collect()
    }

    fn parse(argument: &Arg, text: &str) -> Result<ArgMatches, clap::Error> {
        let alone = Arg::new("value").value_parser(argument.get_value_parser().clone());
        Command::new("apolo").arg(alone).try_get_matches_from(["apolo", text])
    }

    #[test]
    fn every_flag_refuses_an_unclear_time_with_its_likely_meanings() {
        let arguments = arguments_of::<Duration>(&definition());

        assert!(arguments.iter().any(|argument| argument.get_id() == "delay"));
        for argument in &arguments {
            for (text, meanings) in [("600", "600s, 600min or 600ms"), ("10M", "10min or 10months")]
            {
                let error = parse(argument, text).unwrap_err().to_string();
                assert!(error.contains(meanings), "{}: {error}", argument.get_id());
            }
        }
    }

    #[test]
    fn every_path_may_begin_with_a_tilde() {
        let mut arguments = arguments_of::<PathBuf>(&definition());
        // This one is expanded with the settings.
        arguments.retain(|argument| argument.get_id() != "config");

        assert!(arguments.iter().any(|argument| argument.get_id() == "ca_dir"));
        for argument in &arguments {
            let path = parse(argument, "~/x").unwrap().remove_one::<PathBuf>("value");
            assert_eq!(path, env::home_dir().map(|home| home.join("x")), "{}", argument.get_id());
        }
    }
}
