//! The program `pinion`: one match over what it can be asked to do.

use crate::cli::{self, Cli, Mode};
use crate::commands;
use clap::{CommandFactory as _, FromArgMatches as _};
use pinion_common::failure;
use std::process::ExitCode;

/// Does what the process's arguments say. Only the binary calls this.
pub fn run_program() -> ExitCode {
    if let Some(ended) = commands::lock::helper::run_if_asked() {
        return ended.unwrap_or_else(|error| failure::report(&error));
    }
    let matches = cli::spelling::lenient(Cli::command()).get_matches();
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let ended = run(cli.mode);
    log::logger().flush();
    ended.unwrap_or_else(|error| failure::report(&error))
}

fn run(mode: Mode) -> anyhow::Result<ExitCode> {
    match mode {
        Mode::Init(arguments) => commands::init::run(&arguments),
        Mode::Server(arguments) => commands::server::run(&arguments),
        Mode::Demo(arguments) => commands::demo::run(&arguments),
        Mode::Raw(arguments) => commands::raw::run(&arguments),
        Mode::Txn(arguments) => commands::txn::run(&arguments),
        Mode::Lease(arguments) => commands::lease::run(arguments),
        Mode::Lock(arguments) => commands::lock::run(arguments),
        Mode::Shell(arguments) => commands::shell::run(&arguments),
        Mode::Watch(arguments) => commands::watch::run(&arguments),
        Mode::Export(arguments) => pinion_load::export::run(&arguments, commands::txn::explain),
        Mode::Import(arguments) => pinion_load::import::run(&arguments),
        Mode::Region(arguments) => commands::region::run(&arguments),
        Mode::Cluster(arguments) => commands::cluster::run(&arguments),
        Mode::Top(arguments) => commands::top::run(&arguments),
        Mode::Backup(arguments) => commands::backup::run(arguments),
        Mode::Restore(arguments) => commands::backup::restore::run(arguments),
        Mode::Cert(arguments) => commands::cert::run(arguments),
        Mode::User(arguments) => commands::access::run(arguments),
        Mode::Role(arguments) => commands::access::run(arguments),
        Mode::Token(arguments) => commands::access::run(arguments),
        Mode::Bench(arguments) => pinion_load::bench::run(&arguments),
        Mode::Report(arguments) => pinion_load::report::run(&arguments),
        Mode::Inspect(arguments) => commands::inspect::run(&arguments),
        Mode::Config(arguments) => commands::config::run(&arguments),
        Mode::Completions(arguments) => commands::manual::completions(&arguments),
        Mode::Man(arguments) => commands::manual::run(&arguments),
    }
}
