//! Tests: the workspace's own, the simulator's campaigns, golden scripts, and other languages.

mod cargo;
pub(crate) mod clients;
mod excerpts;
mod long;
pub(crate) mod needs;
mod output;
mod released;
mod results;
pub(crate) mod suite;

pub(crate) use released::{ReleasedArguments, last_release, released, upgrade};

use crate::{setup, shell, site, workspace};
use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};
use std::path::PathBuf;
use std::process::Command;

/// Debian's packages for a C++ client.
const CPP_PACKAGES: &[&str] = &["capnproto", "g++", "libcapnp-dev"];

/// Which seeds the simulator runs.
#[derive(Args)]
pub(crate) struct SimArguments {
    /// How many seeds clusters_in_trouble and power_cuts take; the course's rows take at most 20 of
    /// them, and what has no seeds runs whole
    #[arg(long, default_value_t = 50)]
    seeds: u64,
    /// The first seed; a campaign says every few seconds from where it can go on
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Begin no more seeds of a campaign after this time, in seconds; the first 12 are always
    /// played
    #[arg(long)]
    seconds: Option<u64>,
    /// Only campaigns whose name contains this
    #[arg(long)]
    campaign: Option<String>,
    /// Play each seed of clusters_in_trouble in two processes, which must agree on every event and
    /// on what was reached
    #[arg(long)]
    twice: bool,
    /// Fail every operation of the disk in turn, not only some of them
    #[arg(long)]
    every_io: bool,
}

/// The campaign of which there can be many seeds: it runs alone, so that it has all processors, and
/// last.
const CLUSTERS: &str = "clusters_in_trouble";
/// Optimises like a release, and checks the invariants.
const CHECKED: &str = "--profile=checked";

/// `cargo xtask sim`: the campaigns of tests/sim, each over the range of seeds that the environment
/// names.
pub(crate) fn sim(arguments: &SimArguments) -> Result<()> {
    eprintln!("with PINION_SIM_LOG=1 a seed says what its stores do");
    match &arguments.campaign {
        Some(name) => shell::run(&mut campaigns(arguments, &[name])),
        None => {
            // Whatever the others come to.
            let others = shell::run(&mut campaigns(arguments, &["--skip", CLUSTERS]));
            shell::run(&mut campaigns(arguments, &[CLUSTERS])).and(others)
        }
    }
}

/// The tests of the simulator that `filter` lets through.
fn campaigns(arguments: &SimArguments, filter: &[&str]) -> Command {
    let mut cargo =
        shell::cargo(["test", CHECKED, "--package", "pinion-sim", "--test", "sim", "--"]);
    cargo.env("PINION_SIM_OPTIMISED", "1");
    cargo.args(filter).args(["--nocapture", "--test-threads", "2"]);
    cargo.env("PINION_SIM_SEEDS", arguments.seeds.to_string());
    cargo.env("PINION_SIM_FROM", arguments.from.to_string());
    if let Some(seconds) = arguments.seconds {
        cargo.env("PINION_SIM_SECONDS", seconds.to_string());
    }
    if arguments.twice {
        cargo.env("PINION_SIM_TWICE", "1");
    }
    if arguments.every_io {
        cargo.env("PINION_SIM_IO_STRIDE", "1");
    }
    cargo
}

/// `cargo xtask scheduler`: the scheduler's rules on large clusters, in virtual time.
pub(crate) fn scheduler(arguments: &[String]) -> Result<()> {
    let program = ["run", "--release", "--quiet", "--package", "pinion-placement", "--"];
    shell::run(shell::cargo(program).args(arguments))
}

/// What is explored.
#[derive(Clone, Copy, ValueEnum)]
enum ExploreTarget {
    /// The consensus core: random faults, a run for each seed
    Raft,
    /// The transaction protocol: every order of its steps, for a list of configurations
    Txn,
}

/// How long an explorer goes on.
#[derive(Args)]
pub(crate) struct ExploreArguments {
    /// What to explore
    #[arg(value_enum, default_value = "raft")]
    what: ExploreTarget,
    /// One configuration of transactions, in the place of the list; txn/tests/explorer/config.rs
    /// says how it is written
    #[arg(long)]
    config: Option<String>,
    /// How many runs, each of a seed; 300 unless a time is given
    #[arg(long)]
    seeds: Option<u64>,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Time limit in seconds. For txn it applies to each configuration, and the default is none
    #[arg(long)]
    seconds: Option<u64>,
}

/// `cargo xtask explore`: the steps of a protocol in many orders, with a judge behind every step.
pub(crate) fn explore(arguments: &ExploreArguments) -> Result<()> {
    match arguments.what {
        ExploreTarget::Raft => explore_raft(arguments),
        ExploreTarget::Txn => explore_txn(arguments),
    }
}

/// Runs one module of the test program of the crate in `folder`, and shows what it prints.
fn module_tests(folder: &str, module: &str, options: &[&str]) -> Command {
    let mut cargo =
        shell::cargo(["test", "--package", &format!("pinion-{folder}"), "--test", folder]);
    cargo.args(options).args(["--", &format!("{module}::"), "--nocapture"]);
    cargo
}

/// Every order of the steps of a few transactions.
fn explore_txn(arguments: &ExploreArguments) -> Result<()> {
    let mut cargo = module_tests("txn", "explorer", &["--release"]);
    cargo.arg("--test-threads=1");
    let seconds = arguments.seconds.map_or("all".to_owned(), |seconds| seconds.to_string());
    cargo.env("PINION_TXN_SECONDS", seconds);
    if let Some(config) = &arguments.config {
        cargo.env("PINION_TXN_CONFIG", config);
    }
    shell::run(&mut cargo)
}

/// Random faults for groups of the consensus core.
fn explore_raft(arguments: &ExploreArguments) -> Result<()> {
    eprintln!(
        "to play one seed again: cargo xtask explore --seeds 1 --from SEED; with \
         PINION_RAFT_LOG=1 it says what happens"
    );
    let mut cargo = module_tests("raft", "explorer", &[CHECKED]);
    cargo.env("PINION_RAFT_FROM", arguments.from.to_string());
    if let Some(seeds) = arguments.seeds {
        cargo.env("PINION_RAFT_SEEDS", seeds.to_string());
    }
    if let Some(seconds) = arguments.seconds {
        cargo.env("PINION_RAFT_SECONDS", seconds.to_string());
    }
    shell::run(&mut cargo)
}

/// `cargo xtask raft-goldens`: the tree's own scripts, and those named here or in the environment,
/// which are not part of the tree.
pub(crate) fn raft_goldens(paths: &[PathBuf]) -> Result<()> {
    let mut cargo = module_tests("raft", "goldens", &[]);
    if !paths.is_empty() || needs::goldens().is_ok() {
        cargo.arg("--include-ignored");
    }
    if !paths.is_empty() {
        // The test runs in its package's folder.
        let paths: std::io::Result<Vec<PathBuf>> =
            paths.iter().map(|path| path.canonicalize()).collect();
        cargo.env("PINION_RAFT_GOLDENS", std::env::join_paths(paths?)?);
    }
    shell::run(&mut cargo)
}

/// `cargo xtask interop`: python/tests and tests/interop by pytest, against a server built here.
pub(crate) fn interop(tested: bool, conda_capnp: bool) -> Result<()> {
    // A browser opens the pages of reports; Prometheus' own tool checks metrics and alert rules.
    setup::debian(
        &[&["chromium", "prometheus", "make", "libseccomp2", "openssl", "strace"], CPP_PACKAGES]
            .concat(),
    )?;
    clients::set_up_language("typescript")?;
    let python = setup::python("tests/interop/requirements.txt")?;
    let server = match tested {
        true => workspace::build_tested("pinion")?,
        false => workspace::build_release("pinion", "pinion")?,
    };
    let mut pytest = Command::new(python);
    clients::add_conda_programs(&mut pytest)?;
    pytest.args(["-m", "pytest", "-q", "-p", "no:cacheprovider", "--rootdir", "."]);
    // One run with one configuration lets both folders share their stores.
    pytest.args(["-c", "tests/interop/pytest.ini", "python/tests", "tests/interop"]);
    pytest.current_dir(workspace::root());
    pytest.env("PINION_SERVER", server);
    pytest.env("PINION_SCHEMAS", workspace::root().join("capnp/schema"));
    pytest.env("PYTHONDONTWRITEBYTECODE", "1");
    if conda_capnp {
        let prefix = setup::conda("capnproto").context("--conda-capnp needs that package")?;
        pytest.env("CAPNP_PREFIX", prefix).args(["-m", "cpp"]);
    } else {
        pytest.env("PINION_SITE", site::build("site-tested", site::Apis::LeftOut)?);
    }
    shell::run(&mut pytest)
}
