//! `pinion init`.

use crate::cli::exit;
use crate::cli::server::{InitArguments, ServerArguments};
use crate::config::Config;
use crate::server;
use anyhow::Context as _;
use std::process::ExitCode;

/// Runs the mode.
pub(crate) fn run(arguments: &InitArguments) -> anyhow::Result<ExitCode> {
    let settings = ServerArguments {
        data_dir: Some(arguments.data_dir.clone()),
        config: arguments.config.clone(),
        io: arguments.io,
        ..ServerArguments::default()
    };
    let config = match Config::from_arguments(&settings).and_then(Config::checked) {
        Ok(config) => config,
        Err(error) => {
            eprintln!("pinion: {error:#}");
            return Ok(ExitCode::from(exit::USAGE));
        }
    };
    let id = format!("{:016x}", server::found(&config)?);
    super::printer::line(id.as_bytes()).with_context(|| format!("cluster {id} is founded"))?;
    let io = config.io.machine();
    let warning = async move { server::data_dir::durability_warning(&config.data_dir).await };
    if let Ok(Some(warning)) = io.block_on(warning) {
        eprintln!("pinion: warning: {warning}");
    }
    Ok(ExitCode::SUCCESS)
}
