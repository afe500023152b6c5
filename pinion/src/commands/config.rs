//! `pinion config`: what the settings are, whether they can be used, and their reload.

use crate::cli::server::{CheckArguments, ConfigArguments, ConfigCommand, Machine};
use pinion_console::failure::Failure;
use pinion_console::{exit, printer};
use pinion_store::config::{Config, LogLevel};
use pinion_store::logging;
use pinion_store::server::check::{Refusals, refusals};
use std::process::ExitCode;

/// Runs the mode.
pub(crate) fn run(arguments: &ConfigArguments) -> anyhow::Result<ExitCode> {
    let usage = |error: anyhow::Error| Failure::new(exit::USAGE, format!("{error:#}"));
    match &arguments.command {
        ConfigCommand::Print(server) => {
            let config = server.settings().map_err(usage)?;
            printer::print(config.documented()?.as_bytes())?;
        }
        ConfigCommand::Check(CheckArguments { server, machine }) => {
            server
                .settings_for_start()
                .and_then(|config| check(config, *machine))
                .map_err(usage)?;
            printer::line(b"these settings can be used")?;
        }
        ConfigCommand::Reload(arguments) => super::reload::run(arguments)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the warnings of a start, and fails with its refusals.
fn check(config: Config, machine: Option<Machine>) -> anyhow::Result<()> {
    logging::start(LogLevel::Warn, config.log_format);
    let Refusals { anywhere: mut errors, here } = refusals(&config);
    let guessed = if config.data_dir.exists() { Machine::This } else { Machine::Other };
    if machine.unwrap_or(guessed) == Machine::This {
        errors.extend(here);
    } else if !here.is_empty() {
        for why in here {
            log::warn!("a start on this machine would be refused: {why}");
        }
        if machine.is_none() {
            log::warn!(
                "the data directory is not here, so the store is taken to run on another machine; \
                 with `--machine this` these refusals are errors"
            );
        }
    }
    log::logger().flush();
    config.unless(&errors).map(drop)
}
