//! `cargo xtask python`: ruff on the Python files that ruff.toml does not exclude, and mypy on
//! those of them that are not tests.

use crate::{setup, shell, workspace};
use anyhow::Result;
use std::path::Path;
use std::process::Command;

pub(crate) fn check() -> Result<()> {
    let python = setup::python("xtask/requirements.txt")?;
    let tool = |arguments: &[&str]| {
        let mut command = Command::new(&python);
        command.arg("-m").args(arguments).current_dir(workspace::root());
        command
    };
    shell::run(&mut tool(&["ruff", "check"]))?;
    shell::run(&mut tool(&["ruff", "format", "--check"]))?;
    let files = shell::output(&mut tool(&["ruff", "check", "--show-files"]))?;
    let root = workspace::root().canonicalize()?;
    let mut mypy = tool(&["mypy"]);
    for file in files.lines() {
        let file = Path::new(file).strip_prefix(&root)?;
        if !file.iter().any(|part| part == "tests") {
            mypy.arg(file);
        }
    }
    shell::run(&mut mypy)
}
