//! The `pinion` binary: one match over what it can be asked to do.

mod cli;
mod commands;
mod config;
mod lines;
mod logging;
mod reports;
mod server;

use clap::Parser;
use cli::{Cli, Mode};
use mimalloc::MiMalloc;
use pinion_runtime::CoreCached;
use std::io::Write as _;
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
    match run(Cli::parse().mode) {
        Ok(code) => code,
        Err(error) => {
            // `eprintln!` panics if the error is that nobody reads the output any more.
            let _ = writeln!(std::io::stderr(), "pinion: {error:#}");
            let refused = error.downcast_ref::<pinion_client::Error>();
            let is_unknown = refused.is_some_and(pinion_client::Error::is_undetermined);
            ExitCode::from(if is_unknown { cli::exit::UNKNOWN } else { cli::exit::ERROR })
        }
    }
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
        Mode::Completions(arguments) => Ok(commands::manual::completions(&arguments)),
        Mode::Man(arguments) => commands::manual::run(&arguments),
    }
}
