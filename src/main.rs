//! The `pinion` binary: one match over what it can be asked to do.

mod cli;
mod commands;
mod config;
mod failure;
mod lines;
mod logging;
mod reports;
mod server;

use clap::{CommandFactory as _, FromArgMatches as _};
use cli::{Cli, Mode};
use mimalloc::MiMalloc;
use pinion_runtime::CoreCached;
use std::process::ExitCode;

/// Cores allocate and free small things all the time: puts are a tenth faster with mimalloc than
/// with the C library's allocator.
#[global_allocator]
// SAFETY: this is the global allocator.
static ALLOCATOR: CoreCached<MiMalloc> = unsafe { CoreCached::new(MiMalloc) };

fn main() -> ExitCode {
    // The allocator asks for huge pages, and each core would hold several that are almost empty. If
    // the kernel does not know this call, the process takes more memory, and that is all.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    let matches = cli::spelling::lenient(Cli::command()).get_matches();
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    run(cli.mode).unwrap_or_else(|error| failure::report(&error))
}

fn run(mode: Mode) -> anyhow::Result<ExitCode> {
    match mode {
        Mode::Init(arguments) => commands::init::run(&arguments),
        Mode::Server(arguments) => commands::server::run(&arguments),
        Mode::Demo(arguments) => commands::demo::run(&arguments),
        Mode::Raw(arguments) => commands::raw::run(&arguments),
        Mode::Txn(arguments) => commands::txn::run(&arguments),
        Mode::Region(arguments) => commands::region::run(&arguments),
        Mode::Cluster(arguments) => commands::cluster::run(&arguments),
        Mode::Bench(arguments) => commands::bench::run(&arguments),
        Mode::Report(arguments) => commands::report::run(&arguments),
        Mode::Inspect(arguments) => commands::inspect::run(&arguments),
        Mode::Config(arguments) => commands::config::run(&arguments),
        Mode::Completions(arguments) => commands::manual::completions(&arguments),
        Mode::Man(arguments) => commands::manual::run(&arguments),
    }
}
