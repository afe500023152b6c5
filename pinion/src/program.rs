//! The program `pinion`: one match over what it can be asked to do.

use crate::cli::{self, Cli, Mode};
use crate::{commands, thread_limit};
use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _};
use pinion_console::deadline::{self, Deadline, LAST_OUTPUT_MAX, Termination};
use pinion_console::{connection, exit, failure, signals};
use std::process::ExitCode;
use std::time::Duration;

/// How long the report of a panic may take. A backtrace takes seconds on a busy machine.
const PANIC_REPORT_MAX: Duration = Duration::from_secs(10);
/// How long the error of a command waits for a person, who may read its output in a pager.
const PAGED_OUTPUT_MAX: Duration = Duration::from_mins(10);
/// The status of a Rust program that has panicked.
const PANICKED: u8 = 101;

/// Does what the process's arguments say. Only the binary calls this.
pub fn run_program() -> ExitCode {
    signals::emulate_defaults_in_first_process();
    limit_panic_reports();
    let mut output_max = LAST_OUTPUT_MAX;
    let ended = commands::lock::helper::run_if_asked().unwrap_or_else(|| {
        let line = parse();
        cli::unmet::check(&line)?;
        let mode = line.mode;
        if !runs_unattended(&mode) {
            output_max = PAGED_OUTPUT_MAX;
        }
        let is_store = runs_a_store(&mode);
        run(mode).map_err(|error| if is_store { thread_limit::explain(error) } else { error })
    });
    let _deadline = ended.as_ref().err().map(|error| {
        let termination = Termination::Status(failure::status(error));
        deadline::decide(termination);
        Deadline::after(output_max, termination)
    });
    log::logger().flush();
    failure::flush_warnings(LAST_OUTPUT_MAX);
    ended.unwrap_or_else(|error| failure::report(&error))
}

fn runs_a_store(mode: &Mode) -> bool {
    matches!(mode, Mode::Init(_) | Mode::Server(_) | Mode::Demo(_))
}

/// Whether a service manager or a scheduler may wait for the end of this command.
fn runs_unattended(mode: &Mode) -> bool {
    use Mode::{Backup, Bench, Import, Lease, Lock, Restore, Watch};
    let is_job = matches!(mode, Backup(_) | Restore(_) | Import(_) | Bench(_));
    runs_a_store(mode) || is_job || matches!(mode, Lease(_) | Lock(_) | Watch(_))
}

/// Ends the process if nobody reads the report of a panic.
fn limit_panic_reports() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let _deadline = Deadline::after(PANIC_REPORT_MAX, Termination::Status(PANICKED));
        thread_limit::end_if_reached(panic);
        report(panic);
    }));
}

/// Parses the arguments. It ends the process after the help, the version or a mistake.
fn parse() -> Cli {
    let matches = cli::spelling::lenient(Cli::command()).try_get_matches();
    if let Some(command) = matches.as_ref().ok().and_then(ArgMatches::subcommand_name) {
        connection::name_connections(command);
    }
    matches.and_then(|matches| Cli::from_arg_matches(&matches)).unwrap_or_else(|error| {
        // The help has no deadline: a pager takes its time.
        if error.use_stderr() {
            Deadline::after(LAST_OUTPUT_MAX, Termination::Status(exit::USAGE)).keep();
        }
        error.exit()
    })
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
        Mode::Export(arguments) => pinion_bulk::export::run(&arguments, commands::txn::explain),
        Mode::Import(arguments) => pinion_bulk::import::run(&arguments),
        Mode::Cluster(arguments) => commands::cluster::run(&arguments),
        Mode::Top(arguments) => commands::top::run(&arguments),
        Mode::Backup(arguments) => commands::backup::run(arguments),
        Mode::Restore(arguments) => commands::backup::restore::run(arguments),
        Mode::Cert(arguments) => commands::cert::run(arguments),
        Mode::User(arguments) => commands::access::run(arguments),
        Mode::Role(arguments) => commands::access::run(arguments),
        Mode::Token(arguments) => commands::access::run(arguments),
        Mode::Quota(arguments) => commands::access::run(arguments),
        Mode::Bench(arguments) => pinion_bulk::bench::run(&arguments),
        Mode::Report(arguments) => pinion_bulk::report::run(&arguments),
        Mode::Inspect(arguments) => commands::inspect::run(&arguments),
        Mode::Salvage(arguments) => commands::salvage::run(&arguments),
        Mode::Config(arguments) => commands::config::run(&arguments),
        Mode::Completions(arguments) => commands::manual::completions(&arguments),
        Mode::Man(arguments) => commands::manual::run(&arguments),
    }
}
