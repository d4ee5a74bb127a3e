//! `apolo startup`: prints a systemd unit for a line of `apolo run` or `apolo join`. It changes nothing itself.
//!
//! Every user may read a unit, so it gets no secret, and no variable of the shell but `PATH`.

mod places;
mod programs;
mod secrets;
mod unit;

use std::{
    env, fs,
    io::{self, Write as _},
    path::{self, Path, PathBuf},
    process::Command,
};

use clap::FromArgMatches as _;
use rustix::process::geteuid;

use super::{
    CommandFailure,
    configure::{configure, warn},
    definition,
    failure::USAGE,
    launch::bot_folder,
    output::say_bytes,
    shell::shell_word,
    tips,
};
use apolo_base::config::{
    Config, Environment, NOTIFY_URL_VARIABLE, NodeFlags, Origin, SECRETS, SETTINGS, dot_env,
};
use apolo_base::model::{Token, escaped_lines};
use places::Places;
use unit::{Unit, quoted};

const EXAMPLE: &str = "For example: apolo startup run -- npm start";

const UNITS: &str = "/etc/systemd/system";

#[derive(clap::Args, Debug)]
#[command(after_help = "\
Run this as the bot's user, in the bot's folder, without sudo. The unit gets this
user, folder and PATH, but no other variable and no secret. It goes to stdout,
and the commands that install it go to stderr.

Examples:
  apolo startup run -- npm start
  apolo startup join node-1 node-2 node-3 --expect 3 --ca-dir ./ca -- npm start")]
pub(super) struct Arguments {
    /// Your line of `apolo run` or `apolo join`, without the word apolo
    #[arg(value_name = "LINE", required = true, trailing_var_arg = true)]
    line: Vec<String>,
}

pub(super) fn run(Arguments { line }: Arguments) -> Result<(), CommandFailure> {
    let (config, command) = read_line(&line)?;
    let environment = Environment::of_process();
    let written = dot_env::token(Path::new(".env"), &Environment::default()).ok();
    secrets::refuse(&line, &config, written.as_ref())?;
    let places = Places::of_machine(&environment);
    let mut unit = Unit {
        user: user(),
        folder: text_of("folder", path::absolute(bot_folder()))?,
        path: environment.raw("PATH").map(|path| places.lasting_path(&path.to_string_lossy())),
        program: text_of("program", env::current_exe())?,
        arguments: line,
        binds_low_ports: false,
    };
    unit.binds_low_ports = programs::may_bind_low_ports(&command, &unit);
    say_bytes(unit.text().as_bytes())?;
    let in_shell =
        config.token.clone().or_else(|| dot_env::token(Path::new(".env"), &environment).ok());
    let bot_program = command.first().map(String::as_str);
    let name = unit.name(|name| fs::read_to_string(format!("{UNITS}/{name}.service")).ok());
    let about_token = match config.origin("DISCORD_TOKEN") {
        Origin::SecretFile { variable, path } => {
            let has_other_token = differ(in_shell.as_ref(), written.as_ref());
            Some(token_file_warning(&variable, &path, &name, has_other_token))
        }
        _ => token_warning(in_shell.as_ref(), written.as_ref()),
    };
    let warnings = about_token
        .into_iter()
        .chain(settings_warning(&config, &environment))
        .chain(places.warnings(&unit, bot_program))
        .chain(bot_program.and_then(|program| path_warning(program, &unit)));
    warnings.for_each(|warning| warn(&warning));
    if geteuid().is_root() && environment.raw("SUDO_USER").is_some() {
        warn("the bot would run as root; for your own user and PATH, leave out sudo");
    }
    let _ = io::stderr().write_all(escaped_lines(&instructions(&name)).as_bytes());
    Ok(())
}

/// A wrong line fails now, instead of at the next boot. Also returns the bot's command.
fn read_line(line: &[String]) -> Result<(Config, Vec<String>), CommandFailure> {
    let Some(name) = line.first().filter(|name| ["run", "join"].contains(&name.as_str())) else {
        return Err(CommandFailure::usage("the line must begin with `run` or `join`").help(EXAMPLE));
    };
    let words = ["apolo"].into_iter().chain(line.iter().map(String::as_str));
    let refuse = |error| {
        let _ = tips::add_to(error, Some(name)).print();
        CommandFailure::silent(USAGE)
    };
    let matches = definition().try_get_matches_from(words).map_err(refuse)?;
    let own = matches.subcommand_matches(name).expect("the line begins with this command");
    // Such a node would not read `.env`.
    if name == "run" && !own.contains_id("command") {
        return Err(CommandFailure::usage("the line has no command for the bot").help(EXAMPLE));
    }
    let words = own.get_raw("command").into_iter().flatten();
    let command = words.map(|word| word.to_string_lossy().into_owned()).collect();
    Ok((configure(NodeFlags::from_arg_matches(own).map_err(refuse)?)?, command))
}

/// systemd also takes the number of a user.
fn user() -> String {
    let output =
        Command::new("id").arg("-un").output().ok().filter(|output| output.status.success());
    let name = output.and_then(|output| String::from_utf8(output.stdout).ok());
    name.map_or_else(|| geteuid().as_raw().to_string(), |name| name.trim().to_owned())
}

fn text_of(what: &str, path: io::Result<PathBuf>) -> Result<String, CommandFailure> {
    let path =
        path.map_err(|error| CommandFailure::failed(format!("can't find the {what}: {error}")))?;
    let text = path.to_str().filter(|text| !text.contains(char::is_control)).map(str::to_owned);
    text.ok_or_else(|| {
        CommandFailure::failed(format!("a unit can't name the {what} {}", path.display()))
            .help("Rename it, so that its path is UTF-8 without control characters.")
    })
}

/// Whether there are two tokens, and they are not the same.
fn differ(one: Option<&Token>, other: Option<&Token>) -> bool {
    one.zip(other).is_some_and(|(one, other)| one.expose() != other.expose())
}

fn token_warning(in_shell: Option<&Token>, written: Option<&Token>) -> Option<String> {
    let problem = match (in_shell, written) {
        _ if differ(in_shell, written) => {
            "this shell has another token than .env, and the service will use that of .env"
        }
        (Some(_), None) => {
            "the token is only in this shell, and the unit has no secret: write DISCORD_TOKEN=… into .env"
        }
        (None, None) => "the service will find no token: write DISCORD_TOKEN=… into .env",
        (_, Some(_)) => return None,
    };
    Some(problem.to_owned())
}

/// A bot whose token is in a file of its own may refuse an unknown key in `.env`, or read the variable itself.
fn token_file_warning(variable: &str, file: &Path, service: &str, has_other_token: bool) -> String {
    let file = path::absolute(file).unwrap_or_else(|_| file.to_owned());
    let setting = quoted(&format!("{variable}={}", file.display()));
    let harm = if has_other_token { ", and would use the other token in .env" } else { "" };
    format!(
        "the service will not see {variable} from this shell{harm}: between the two commands below, add the lines `[Service]` and \
         `Environment={setting}` with `systemctl edit {service}`"
    )
}

fn settings_warning(config: &Config, shell: &Environment) -> Option<String> {
    let secrets = SECRETS.into_iter().filter(|secret| *secret != "DISCORD_TOKEN");
    let keys =
        SETTINGS.iter().map(|setting| setting.key).chain(secrets).chain([NOTIFY_URL_VARIABLE]);
    let variable = |key| match config.origin(key) {
        Origin::Environment(variable) | Origin::SecretFile { variable, .. } => Some(variable),
        Origin::Flag(_) | Origin::File { .. } | Origin::Host | Origin::Default => None,
    };
    let file = shell.raw("APOLO_CONFIG").map(|_| "APOLO_CONFIG".to_owned());
    let names = keys.filter_map(variable).chain(file).collect::<Vec<_>>().join(", ");
    (!names.is_empty()).then(|| {
        format!("the service will not see {names} from this shell: use flags, or add variables with `systemctl edit`")
    })
}

fn path_warning(program: &str, unit: &Unit) -> Option<String> {
    // Without a `PATH`, the service has that of systemd.
    let is_unknown = unit.path.is_none() && !program.contains('/');
    if is_unknown || programs::find(program, unit).is_some() {
        return None;
    }
    Some(format!("the service will not find {program}: run this in a shell that can start the bot"))
}

fn instructions(name: &str) -> String {
    let sudo = if geteuid().is_root() { "" } else { "sudo " };
    let again: Vec<_> =
        env::args_os().map(|word| shell_word(&word.to_string_lossy()).into_owned()).collect();
    format!(
        "
If the node runs already, stop it. Then install the service, and start it now and at every boot:

  {} 2>/dev/null | {sudo}tee {UNITS}/{name}.service >/dev/null
  {sudo}systemctl daemon-reload && {sudo}systemctl enable --now {name}

If it does not start, `journalctl -u {name}` says why.
",
        again.join(" ")
    )
}
