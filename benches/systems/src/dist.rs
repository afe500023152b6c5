//! The profile-guided build as the program of a benchmark.

use crate::shell;
use anyhow::{Context, Result};
use clap::Args;
use std::cell::OnceCell;
use std::path::{Path, PathBuf};

/// Which program a benchmark measures.
#[derive(Args)]
pub(crate) struct ProgramArguments {
    /// Measure this `pinion` program, as server and as client. By default it is that of `cargo
    /// xtask dist`, which takes several times as long to build as target/release/pinion
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    #[arg(skip)]
    found: OnceCell<PathBuf>,
}

impl ProgramArguments {
    /// The path of the program. It is built if none was named.
    pub(crate) fn path(&self) -> Result<PathBuf> {
        let path = match &self.program {
            Some(named) => named.canonicalize().with_context(|| named.display().to_string())?,
            None => build()?,
        };
        Ok(self.found.get_or_init(|| path).clone())
    }

    /// The result of an earlier call of [`Self::path`]. This builds nothing.
    pub(crate) fn found(&self) -> Option<&Path> {
        self.found.get().map(PathBuf::as_path)
    }
}

fn build() -> Result<PathBuf> {
    let printed = shell::output(&mut shell::cargo(["xtask", "dist"]))?;
    Ok(printed.lines().last().context("cargo xtask dist printed no path")?.into())
}
