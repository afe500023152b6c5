//! `pinion config`: what the settings are, and whether they can be used.

use crate::cli::server::{ConfigArguments, ConfigCommand};
use pinion_common::exit;
use pinion_common::printer;
use pinion_store::config::{Config, LogLevel};
use pinion_store::{logging, server};
use std::process::ExitCode;

/// Runs the mode.
pub(crate) fn run(arguments: &ConfigArguments) -> anyhow::Result<ExitCode> {
    let (arguments, print) = match &arguments.command {
        ConfigCommand::Print(arguments) => (arguments, true),
        ConfigCommand::Check(arguments) => (arguments, false),
    };
    let config = match arguments.settings() {
        Ok(config) => config,
        Err(error) => {
            eprintln!("pinion: {error:#}");
            return Ok(ExitCode::from(exit::USAGE));
        }
    };
    if print {
        printer::print(config.documented()?.as_bytes())?;
        return Ok(ExitCode::SUCCESS);
    }
    match config.checked_for_start().and_then(check_start) {
        Ok(_) => {
            printer::line(b"these settings can be used")?;
            Ok(ExitCode::SUCCESS)
        }
        Err(error) => {
            eprintln!("pinion: {error:#}");
            Ok(ExitCode::from(exit::USAGE))
        }
    }
}

/// Prints the warnings of a start, and returns its refusals.
fn check_start(config: Config) -> anyhow::Result<Config> {
    logging::start(LogLevel::Warn, config.log_format);
    let refusals: Vec<_> = server::refusals(&config).iter().map(|why| format!("{why:#}")).collect();
    log::logger().flush();
    config.unless(&refusals)
}
