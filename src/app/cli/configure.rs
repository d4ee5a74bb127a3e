//! Turns flags, variables and the settings file into a configuration.

use std::io::{self, Write};

use crate::base::config::{Config, Environment, Flags, LogFormat, load};
use crate::base::log::warn;
use crate::base::model::escaped;
use crate::base::telemetry;

use super::CommandFailure;

/// Loads the configuration. For a node, it prints warnings to stderr.
pub(super) fn configure<const CLIENT: bool>(
    flags: Flags<CLIENT>,
) -> Result<Config, CommandFailure> {
    let loaded = load(&flags.sources(Environment::of_process())?)?;
    for warning in loaded.warnings.iter().filter(|_| !CLIENT) {
        warn_in_log(&loaded.config, warning);
    }
    Ok(loaded.config)
}

/// Like [`warn`], but in the node's log format. The log has not started yet, but a collector of JSON must be able to
/// read every line.
pub(super) fn warn_in_log(config: &Config, warning: &str) {
    match config.log_format {
        LogFormat::Text => warn(warning),
        LogFormat::Json => {
            let log = telemetry::subscriber(config, io::stderr);
            tracing::subscriber::with_default(log, || warn!("{warning}"));
        }
    }
}

/// Prints a warning to stderr.
pub(super) fn warn(warning: &str) {
    let _ = writeln!(io::stderr().lock(), "warning: {}", escaped(warning));
}
