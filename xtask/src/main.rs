//! The front door for checks, tests, campaigns, measurements and code generation: `cargo xtask
//! --help`.
//!
//! Whatever a task needs beyond Rust and gcc it installs itself, and says so. Every campaign prints
//! its seed, and the command that plays it again.

#[cfg(test)]
mod builds;
mod campaign;
mod check;
mod codegen;
mod dist;
mod docs;
mod fixture;
mod fuzz;
mod hygiene;
mod kubernetes;
mod machines;
mod package;
mod planted;
mod python;
mod s3;
mod site;
mod test;
mod torture;

use anyhow::{Context as _, Result};
use clap::{Parser, Subcommand};
use pinion_harness::{server, stores};
use pinion_xtask::{orphans, setup, shell, workspace};
use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::ExitCode;

#[derive(Parser)]
#[command(
    name = "cargo xtask",
    about = "The front door for checks, tests, campaigns and code generation"
)]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Formatting, lints, documentation, dependencies and the repository's own rules
    Check,
    /// Lint the Python files with ruff, and check the types of those that are not tests with mypy
    Python,
    /// The tests that this machine allows, with their set-up; ends with those that it left out
    Test(test::suite::TestArguments),
    /// Check that the last release's examples and its manual's commands still work
    Released(test::ReleasedArguments),
    /// Play the scenarios of tests/clients in each language, and run each client's own tests
    Clients(test::clients::ClientsArguments),
    /// Build the program for production, with profile-guided optimization: target/dist/pinion
    Dist,
    /// Build the Debian package and the Python wheel, in target/packages
    Package(package::PackageArguments),
    /// Generate Rust from the Cap'n Proto schemas, and the examples and settings in the manual
    Codegen {
        /// Only compare: fails when a checked-in file is out of date
        #[arg(long)]
        check: bool,
    },
    /// Generate docs/commands.md from the program's help
    Commands(docs::commands::CommandsArguments),
    /// Build the manual as a site, in target/site, and check its links
    Docs {
        /// Leave out the references of the clients' APIs, which take most of the time
        #[arg(long)]
        no_apis: bool,
    },
    /// Make data directories as this version writes them, for later versions to open
    Fixture(fixture::FixtureArguments),
    /// Run the simulator over a range of seeds
    Sim(test::SimArguments),
    /// Play the steps of consensus or of transactions in many orders, and judge every step
    Explore(test::ExploreArguments),
    /// Play what happens to large clusters, in virtual time, and judge where the scheduler places
    /// regions: `cargo xtask scheduler grow --stores 100 --regions 30000`
    Scheduler {
        /// Passed on; --help lists the scenarios
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Fuzz what takes bytes from disk or network, guided by coverage
    Fuzz(fuzz::FuzzArguments),
    /// Kill real servers, or cut their power, and look for every acknowledged write
    Torture(torture::TortureArguments),
    /// Kill, pause and part three real stores under load, and check every answer
    Campaign(campaign::CampaignArguments),
    /// Run a store on other kernels, disks, processors and C libraries, and under systemd, in QEMU
    Machines(machines::MachinesArguments),
    /// Run the manifests of packaging/ under the real controllers of Kubernetes; needs micromamba
    Kubernetes(kubernetes::KubernetesArguments),
    /// Play shortages and abuse, and measure what other callers notice of them
    #[command(disable_help_flag = true)]
    Shortages {
        /// Passed on to benches/systems; --help lists them
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Bring a cluster from the program of a commit to this one, store by store, under load
    Upgrade {
        /// The commit
        commit: String,
    },
    /// Play golden scripts against the consensus core
    RaftGoldens {
        /// Script files or folders of them, besides the own ones; PINION_RAFT_GOLDENS in the
        /// environment does the same
        paths: Vec<PathBuf>,
    },
    /// Drive a real server from Python with nothing but the schemas
    Interop {
        /// Use the server that `cargo xtask test` has built
        #[arg(long)]
        tested: bool,
        /// Run only the C++ tests, with the Cap'n Proto of conda-forge; needs micromamba
        #[arg(long)]
        conda_capnp: bool,
    },
    /// Back a store up to a real S3 server on loopback, and restore it
    S3 {
        /// Use this `pinion` program. By default it is built with the tests
        #[arg(long, value_name = "PATH")]
        program: Option<PathBuf>,
    },
    /// Plant each known bug in a copy of the tree, and demand that its test fails
    Planted {
        /// Names of patches under tests/planted; all of them by default
        names: Vec<String>,
    },
    /// Measure
    #[command(disable_help_flag = true)]
    Bench {
        /// Passed on to benches/systems; --help lists them
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Run a program that counts its branches under all loads; `dist` runs this
    #[command(hide = true)]
    Train { pinion: PathBuf, directory: PathBuf },
}

fn main() -> ExitCode {
    let task = Arguments::parse().task;
    orphans::adopt();
    let outcome = run(task);
    orphans::kill();
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(task: Task) -> Result<()> {
    match task {
        Task::Check => check::run(),
        Task::Python => python::check(),
        Task::Test(arguments) => test::suite::run(&arguments),
        Task::Released(arguments) => test::released(&arguments),
        Task::Clients(arguments) => test::clients::run(&arguments),
        Task::Dist => dist::run(),
        Task::Package(arguments) => package::run(&arguments),
        Task::Codegen { check } => codegen::run(check),
        Task::Commands(arguments) => docs::commands::run(&arguments),
        Task::Docs { no_apis } => site::run(no_apis),
        Task::Fixture(arguments) => fixture::make(&arguments),
        Task::Sim(arguments) => test::sim(&arguments),
        Task::Explore(arguments) => test::explore(&arguments),
        Task::Scheduler { arguments } => test::scheduler(&arguments),
        Task::Fuzz(arguments) => fuzz::run(&arguments),
        Task::Torture(arguments) => torture::run(&arguments),
        Task::Campaign(arguments) => campaign::run(&arguments),
        Task::Machines(arguments) => machines::run(&arguments),
        Task::Kubernetes(arguments) => kubernetes::run(arguments),
        Task::Shortages { arguments } => bench(Some("shortages"), &arguments),
        Task::Upgrade { commit } => test::upgrade(&commit),
        Task::RaftGoldens { paths } => test::raft_goldens(&paths),
        Task::Interop { tested, conda_capnp } => test::interop(tested, conda_capnp),
        Task::S3 { program } => s3::run(program),
        Task::Planted { names } => planted::run(&names),
        Task::Bench { arguments } => bench(None, &arguments),
        Task::Train { pinion, directory } => dist::training::run(&pinion, &directory),
    }
}

/// Replaces this process with the program of benches/systems, in the caller's folder.
fn bench(name: Option<&str>, arguments: &[OsString]) -> Result<()> {
    let mut cargo = shell::command("cargo", ["run", "--quiet", "--manifest-path"]);
    cargo.arg(workspace::root().join("benches/systems/Cargo.toml"));
    Err(cargo.arg("--").args(name).args(arguments).exec()).context("cannot run cargo")
}
