//! The tests of tests/released that pytest drives.

use super::long::LongTests;
use super::needs::Machine;
use super::results::Results;
use super::{clients, output};
use crate::{setup, shell, workspace};
use anyhow::Result;
use clap::Args;
use std::path::{Path, PathBuf};
use std::process::Command;

/// This suite shares its environment with that of the clients.
pub(super) const REQUIREMENTS: &str = "tests/clients/requirements.txt";
const PYTEST: [&str; 7] =
    ["-m", "pytest", "-rfE", "--color=no", "-p", "no:cacheprovider", "tests/released"];
/// The tests that need more than Python, by the beginning of their names.
const NEEDS: [(&str, &str); 7] = [
    ("tests/released/test_offers.py", "needs pycapnp"),
    ("tests/released/test_schemas.py", "needs pycapnp and capnp"),
    ("tests/released/test_clients.py::test_python_client_runs", "needs pycapnp"),
    ("tests/released/test_clients.py::test_client_of_the_python_package", "needs pycapnp"),
    ("tests/released/test_clients.py::test_cpp_client", "needs C++"),
    ("tests/released/test_clients.py::test_go_client", "needs Go"),
    ("tests/released/test_clients.py::test_typescript_client", "needs TypeScript"),
];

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

/// `cargo xtask released`: the tests of tests/released. Those in Rust check the source, so they
/// are left out if a program is given.
pub(crate) fn released(arguments: &ReleasedArguments) -> Result<()> {
    ["cpp", "go", "typescript"].into_iter().try_for_each(clients::set_up_language)?;
    let program = match &arguments.program {
        Some(program) => std::path::absolute(program)?,
        None => workspace::build_tested("pinion")?,
    };
    if arguments.program.is_none() && arguments.record.is_none() {
        let mut tests = workspace::cargo_test();
        tests.args(["--test", "commands"]);
        shell::run(tests.args(["--profile", workspace::TESTED_PROFILE, "::released::"]))?;
    }
    match &arguments.record {
        Some(name) => {
            shell::run(released_python(&program)?.args(["tests/released/record.py", name]))
        }
        None => shell::run(released_python(&program)?.args(PYTEST)),
    }
}

/// Runs those that the machine allows.
pub(super) fn run_allowed(
    program: &Path,
    skipped: &LongTests,
    results: &mut Results,
) -> Result<()> {
    let mut machine = Machine::default();
    if let Some(why) = machine.lacks("needs Python") {
        results.leave_out("tests/released/test_*.py", why);
        return Ok(());
    }
    let mut pytest = released_python(program)?;
    pytest.args(PYTEST).args(skipped.pytest_arguments());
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
    let failed = results.failed();
    let command = "cargo xtask released";
    let each = |line: &str| results.add_pytest(line, command);
    let has_passed = output::watch("released", pytest, each)?;
    results.end_step(has_passed, failed, command);
    Ok(())
}

fn released_python(program: &Path) -> Result<Command> {
    python_with_store(&setup::python(REQUIREMENTS)?, program)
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
