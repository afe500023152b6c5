//! `cargo xtask package`: the Debian package and the Python wheel, in target/packages.

pub(crate) mod debian;

use crate::{dist, setup, shell, workspace};
use anyhow::{Context, Result};
use clap::Args;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Which program is packaged.
#[derive(Args)]
pub(crate) struct PackageArguments {
    /// Package this `pinion` program, and not that of `cargo xtask dist`. It must run here
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
}

/// Builds the packages, and prints their paths.
pub(crate) fn run(arguments: &PackageArguments) -> Result<()> {
    // Before the build, so that a missing tool does not waste it.
    setup::debian(&["binutils", "dpkg-dev"])?;
    let program = match &arguments.program {
        Some(named) => named.canonicalize().with_context(|| named.display().to_string())?,
        None => dist::build()?,
    };
    let folder = std::path::absolute(workspace::target().join("packages"))?;
    fs::create_dir_all(&folder)?;
    // The modes of the packaged files must not depend on who builds them.
    rustix::process::umask(0o022.into());
    let built = tempfile::tempdir_in(&folder)?;
    debian::build(&program, built.path())?;
    wheel(built.path())?;
    for entry in fs::read_dir(&built)? {
        let entry = entry?;
        let package = folder.join(entry.file_name());
        fs::rename(entry.path(), &package)?;
        println!("{}", package.display());
    }
    Ok(())
}

fn wheel(folder: &Path) -> Result<()> {
    let mut pip = Command::new(setup::python("xtask/requirements.txt")?);
    pip.args(["-m", "pip", "wheel", "--quiet", "--disable-pip-version-check", "--no-deps"]);
    shell::run(pip.arg("--wheel-dir").arg(folder).arg(workspace::root().join("python")))
}
