//! Tests: the workspace's own, the simulator's campaigns, golden scripts, and other languages.

mod overlap;
mod results;

use crate::{setup, shell, workspace};
use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};
use results::Results;
use std::path::{Path, PathBuf};
use std::process::Command;

/// `cargo xtask test`: every test of the workspace and, unless `arguments` select some, those of
/// tests/released. A failure does not end the run.
pub(crate) fn workspace(arguments: &[String]) -> Result<()> {
    // Tests run the schema compiler, make networks, and mount file systems.
    let packages = ["capnproto", "iproute2", "nftables", "e2fsprogs", "mount"];
    let is_whole = arguments.is_empty();
    setup::debian(&[&packages[..], if is_whole { CPP_PACKAGES } else { &[] }].concat())?;
    let mut results = Results::default();
    let passed = match is_whole {
        true => overlap::run_all(&mut results)?,
        false => shell::watch(&mut cargo_test(arguments), |line| results.add_cargo(line))?,
    };
    if !passed && results.failed() == 0 {
        results.fail("cargo failed, but not in a test", "cargo test --workspace");
    }
    // Cargo has built the program if it has run a test.
    if is_whole && results.passed > 0 {
        let (server, failed) = (workspace::target().join("debug/pinion"), results.failed());
        if let Err(error) = run_released(&server, &mut results)
            && results.failed() == failed
        {
            results.fail(&format!("{error:#}"), "cargo xtask released");
        }
    }
    println!("{results}");
    ensure!(results.failed() == 0, "tests failed");
    ensure!(results.passed > 0, "no test ran");
    Ok(())
}

/// `cargo test` with the output that [`Results`] reads.
fn cargo_test(arguments: &[String]) -> Command {
    let mut cargo = shell::cargo(["test", "--workspace", "--no-fail-fast"]);
    // Cargo refuses a flag that is given twice.
    cargo.args(arguments.iter().filter(|argument| *argument != "--no-fail-fast"));
    cargo.env("CARGO_TERM_COLOR", "never");
    cargo
}

/// Debian's packages for a C++ client.
const CPP_PACKAGES: &[&str] = &["capnproto", "g++", "libcapnp-dev"];

/// Which program `cargo xtask released` examines.
#[derive(Args)]
pub(crate) struct ReleasedArguments {
    /// Do not test: record what the program offers, as the new folder tests/released/NAME
    #[arg(long, value_name = "NAME")]
    record: Option<String>,
    /// Use this program, and not the one that the tests build
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
}

/// `cargo xtask released`: the tests of tests/released that are not written in Rust.
pub(crate) fn released(arguments: &ReleasedArguments) -> Result<()> {
    setup::debian(CPP_PACKAGES)?;
    let program = match &arguments.program {
        Some(program) => std::path::absolute(program)?,
        None => workspace::build_tested("pinion")?,
    };
    match &arguments.record {
        Some(name) => {
            shell::run(released_python(&program)?.args(["tests/released/record.py", name]))
        }
        None => run_released(&program, &mut Results::default()),
    }
}

fn run_released(program: &Path, results: &mut Results) -> Result<()> {
    let mut pytest = released_python(program)?;
    pytest.args(["-m", "pytest", "-rfE", "--color=no", "-p", "no:cacheprovider", "tests/released"]);
    let passed = shell::watch(&mut pytest, |line| results.add_pytest(line))?;
    ensure!(passed, "the tests of tests/released failed");
    Ok(())
}

fn released_python(program: &Path) -> Result<Command> {
    let mut python = Command::new(setup::python("tests/released/requirements.txt")?);
    python.current_dir(workspace::root());
    python.env("PINION_SERVER", program).env("PYTHONDONTWRITEBYTECODE", "1");
    // The stores need direct I/O, which the system's temporary folder may not have.
    let scratch = workspace::target().join("tmp");
    std::fs::create_dir_all(&scratch)?;
    python.env("TMPDIR", scratch);
    Ok(python)
}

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
        shell::cargo(["test", "--release", "--package", "pinion", "--test", "sim", "--"]);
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
enum Explored {
    /// The consensus core: random trouble, a run for each seed
    Raft,
    /// The transaction protocol: every order of its steps, for a list of configurations
    Txn,
}

/// How long an explorer goes on.
#[derive(Args)]
pub(crate) struct ExploreArguments {
    /// What to explore
    #[arg(value_enum, default_value = "raft")]
    what: Explored,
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
        Explored::Raft => explore_raft(arguments),
        Explored::Txn => explore_txn(arguments),
    }
}

/// Every order of the steps of a few transactions.
fn explore_txn(arguments: &ExploreArguments) -> Result<()> {
    let mut cargo = shell::cargo([
        "test",
        "--release",
        "--package",
        "pinion-txn",
        "--test",
        "explorer",
        "--",
        "--nocapture",
        "--test-threads=1",
    ]);
    let seconds = arguments.seconds.map_or("all".to_owned(), |seconds| seconds.to_string());
    cargo.env("PINION_TXN_SECONDS", seconds);
    if let Some(config) = &arguments.config {
        cargo.env("PINION_TXN_CONFIG", config);
    }
    shell::run(&mut cargo)
}

/// Random trouble for groups of the consensus core.
fn explore_raft(arguments: &ExploreArguments) -> Result<()> {
    eprintln!(
        "to play one seed again: cargo xtask explore --seeds 1 --from SEED; with \
         PINION_RAFT_LOG=1 it says what happens"
    );
    let mut cargo = shell::cargo([
        "test",
        "--release",
        "--package",
        "pinion-raft",
        "--test",
        "explorer",
        "--",
        "--nocapture",
    ]);
    cargo.env("PINION_RAFT_FROM", arguments.from.to_string());
    if let Some(seeds) = arguments.seeds {
        cargo.env("PINION_RAFT_SEEDS", seeds.to_string());
    }
    if let Some(seconds) = arguments.seconds {
        cargo.env("PINION_RAFT_SECONDS", seconds.to_string());
    }
    shell::run(&mut cargo)
}

/// `cargo xtask upgrade`: a rolling restart that begins with an earlier program.
pub(crate) fn upgrade(commit: &str) -> Result<()> {
    let earlier = workspace::Tree::at(commit)?.build_release("pinion", "pinion", &[])?;
    let test = "no_caller_gets_an_error_while_each_store_is_restarted";
    let mut cargo = shell::cargo(["test", "--workspace", "--test", "commands", "--", test]);
    shell::run(cargo.env("PINION_EARLIER", earlier))
}

/// `cargo xtask raft-goldens`: the tree's own scripts, and those named here or in the environment,
/// which are not part of the tree.
pub(crate) fn raft_goldens(paths: &[PathBuf]) -> Result<()> {
    let mut cargo = shell::cargo([
        "test",
        "--package",
        "pinion-raft",
        "--test",
        "goldens",
        "--",
        "--nocapture",
    ]);
    if !paths.is_empty() {
        // The test runs in its package's folder.
        let paths: std::io::Result<Vec<PathBuf>> =
            paths.iter().map(|path| path.canonicalize()).collect();
        cargo.env("PINION_RAFT_GOLDENS", std::env::join_paths(paths?)?);
    }
    shell::run(&mut cargo)
}

/// `cargo xtask interop`: tests/interop by pytest, against a server built here.
pub(crate) fn interop(tested: bool) -> Result<()> {
    // A browser opens the pages of reports; Prometheus' own tool checks metrics and alert rules.
    setup::debian(
        &[&["chromium", "prometheus", "make", "libseccomp2", "openssl"], CPP_PACKAGES].concat(),
    )?;
    let python = setup::python("tests/interop/requirements.txt")?;
    let server = match tested {
        true => workspace::build_tested("pinion")?,
        false => workspace::build_release("pinion", "pinion", &[])?,
    };
    let mut pytest = Command::new(python);
    pytest.args(["-m", "pytest", "-q", "-p", "no:cacheprovider", "tests/interop"]);
    pytest.current_dir(workspace::root());
    pytest.env("PINION_SERVER", server);
    pytest.env("PINION_SCHEMAS", workspace::root().join("capnp/schema"));
    pytest.env("PYTHONDONTWRITEBYTECODE", "1");
    shell::run(&mut pytest)
}
