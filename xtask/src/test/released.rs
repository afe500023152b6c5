//! The check against the last release: the tests of tests/released, and rolling upgrades.

use super::long::LongTests;
use super::needs::Machine;
use super::results::Results;
use super::{cargo, clients, output};
use crate::{setup, shell, workspace};
use anyhow::{Context as _, Result, ensure};
use clap::Args;
use std::path::{Path, PathBuf};
use std::process::Command;

/// This suite shares its environment with that of the clients.
pub(super) const REQUIREMENTS: &str = "tests/clients/requirements.txt";
const PYTEST: [&str; 6] = ["-m", "pytest", "-rfE", "--color=no", "-p", "no:cacheprovider"];
/// This variable gives the tests the program of an earlier commit.
const EARLIER: &str = "PINION_EARLIER";
/// The tests that need more than Python, by the beginning of their names.
const NEEDS: [(&str, &str); 6] = [
    ("tests/released/test_schemas.py", "needs pycapnp and capnp"),
    ("tests/released/test_examples.py::test_pycapnp", "needs pycapnp"),
    ("tests/released/test_examples.py::test_cpp", "needs C++"),
    ("tests/released/test_examples.py::test_go", "needs Go"),
    ("tests/released/test_names.py::test_the_names_of_the_go", "needs Go"),
    ("tests/released/test_examples.py::test_typescript", "needs TypeScript"),
];

/// The program that `cargo xtask released` examines.
#[derive(Args)]
pub(crate) struct ReleasedArguments {
    /// Use this program, and not the one that the tests build
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
}

/// `cargo xtask released`: the tests of tests/released, as far as the machine allows.
pub(crate) fn released(arguments: &ReleasedArguments) -> Result<()> {
    let program = match &arguments.program {
        Some(program) => std::path::absolute(program)?,
        None => workspace::build_tested("pinion")?,
    };
    let mut results = Results::default();
    run_allowed(&program, &LongTests::default(), &[], &mut results)?;
    println!("{results}");
    ensure!(results.failed() == 0, "tests failed");
    ensure!(results.passed > 0, "no test ran");
    Ok(())
}

/// `cargo xtask upgrade`: a rolling upgrade under load, and others that use the mixed cluster's
/// leases, users, large values and snapshots.
pub(crate) fn upgrade(commit: &str) -> Result<()> {
    let earlier = earlier_program(commit)?;
    let test = "no_caller_gets_an_error_while_each_store_is_restarted";
    let mut under_load = cargo::cargo_test(&["--test", "commands", "--", test]);
    shell::run(under_load.env(EARLIER, &earlier))?;

    let program = workspace::build_tested("pinion")?;
    let mut pytest = python_with_store(&setup::python(REQUIREMENTS)?, &program)?;
    shell::run(pytest.args(PYTEST).arg("tests/released/test_upgrade.py").env(EARLIER, earlier))
}

/// The program that the environment names, or else a build of `commit`.
fn earlier_program(commit: &str) -> Result<PathBuf> {
    let program = match std::env::var_os(EARLIER) {
        Some(ready) => PathBuf::from(ready),
        None => workspace::Tree::at(commit)?.build_release("pinion", "pinion")?,
    };
    program.canonicalize().with_context(|| program.display().to_string())
}

/// The commit of the last release.
pub(crate) fn last_release() -> Result<String> {
    let path = workspace::root().join("tests/released/release.toml");
    let settings: toml::Value = toml::from_str(&std::fs::read_to_string(path)?)?;
    let commit = settings.get("commit").and_then(toml::Value::as_str);
    Ok(commit.context("release.toml names no commit")?.to_owned())
}

/// The need `history`: git has the commit of the last release.
pub(super) fn history() -> Result<()> {
    let commit = last_release()?;
    let mut git = shell::command("git", ["cat-file", "-e", &format!("{commit}^{{commit}}")]);
    let is_there = shell::succeeds(git.current_dir(workspace::root()));
    ensure!(is_there, "git lacks the last release, {commit}; try `git fetch --unshallow`");
    Ok(())
}

/// Runs those that the machine allows. A complete run may lack the needs in `optional`.
pub(super) fn run_allowed(
    program: &Path,
    skipped: &LongTests,
    optional: &[String],
    results: &mut Results,
) -> Result<()> {
    let mut machine = Machine::default();
    let reason = "needs history and Python";
    if let Some(why) = machine.lacks(reason) {
        let is_excused = machine.meets_all_but(reason, optional);
        let add = if is_excused { Results::excuse } else { Results::leave_out };
        add(results, "tests/released/test_*.py", why);
        return Ok(());
    }
    let mut pytest = python_with_store(&setup::python(REQUIREMENTS)?, program)?;
    pytest.env("PROFILE", workspace::TESTED_PROFILE);
    pytest.args(PYTEST).arg("tests/released").args(skipped.pytest_arguments());
    let command = "cargo xtask released";
    for (tests, reason) in NEEDS {
        // A module without its needs may fail as soon as it is collected.
        let is_module = !tests.contains("::");
        if (is_module || !skipped.covers(tests))
            && let Some(why) = machine.lacks(reason)
        {
            results.leave_out(tests, why);
            pytest.args([if is_module { "--ignore" } else { "--deselect" }, tests]);
        }
    }
    clients::add_conda_programs(&mut pytest)?;
    let failed = results.failed();
    let each = |line: &str| results.add_pytest(line, command);
    let has_passed = output::watch("released", pytest, each)?;
    results.end_step(has_passed, failed, command);
    Ok(())
}

/// A Python for tests that start stores of `program`.
pub(super) fn python_with_store(python: &Path, program: &Path) -> Result<Command> {
    let mut python = shell::command(&python.to_string_lossy(), []);
    python.current_dir(workspace::root());
    python.env("PINION_SERVER", program).env("PYTHONDONTWRITEBYTECODE", "1");
    // The stores need direct I/O, which the system's temporary folder may not have.
    let scratch = workspace::target().join("tmp");
    std::fs::create_dir_all(&scratch)?;
    python.env("TMPDIR", scratch);
    Ok(python)
}
