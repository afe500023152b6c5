//! `cargo xtask check`: what must hold of the tree before anybody reads it.

use crate::{hygiene, planted, setup, shell, workspace};
use anyhow::Result;
use std::path::Path;
use std::process::Command;

const CARGO_DENY_VERSION: &str = "0.19.0";
/// How long the download of the advisories may take.
const FETCH_TIME_MAX: &str = "60s";

pub(crate) fn run() -> Result<()> {
    // The main workspace and those beside it. A lock file that does not fit its workspace fails
    // here, and not only when somebody wants a benchmark.
    for folder in [".", "benches/clients/tokio", "benches/peers", "examples/rust", "tests/fuzz"] {
        let mut format = shell::command("cargo", ["fmt", "--all", "--check"]);
        shell::run(format.current_dir(workspace::root().join(folder)))?;
        let mut lock = shell::command("cargo", ["update", "--workspace", "--locked", "--quiet"]);
        shell::run(lock.current_dir(workspace::root().join(folder)))?;
    }
    let faults = hygiene::check(workspace::root())?;
    for fault in &faults {
        eprintln!("{fault}");
    }
    anyhow::ensure!(
        faults.is_empty(),
        "{} faults against the repository's own rules",
        faults.len()
    );
    planted::check()?;
    dependencies()?;
    clippy(&["--workspace", "--all-targets"])?;
    // The library without the program. With these, all dependencies keep their features.
    clippy(&[
        "--workspace",
        "--all-targets",
        "--no-default-features",
        "--features=pinion-backup/s3,pinion-backup/encryption",
    ])?;
    // Backups without S3 and encryption.
    clippy(&["--package=pinion-backup", "--no-deps"])?;
    documentation()
}

fn clippy(selection: &[&str]) -> Result<()> {
    shell::run(shell::cargo(["clippy"]).args(selection).args(["--", "--deny", "warnings"]))
}

/// The examples bring the features of the dev-dependencies, so rustdoc reuses the work of clippy.
fn documentation() -> Result<()> {
    let mut doc = shell::cargo(["doc", "--workspace", "--no-deps", "--document-private-items"]);
    doc.args(["--lib", "--examples"]);
    // The other programs have the names of their libraries.
    doc.args(["--bin=xtask", "--bin=pinion-bench-systems", "--bin=pinion-torture"]);
    shell::run(doc.env("RUSTDOCFLAGS", "--deny warnings --allow rustdoc::private_intra_doc_links"))
}

/// Licences, sources and duplicates of the dependencies, as deny.toml wants them.
fn dependencies() -> Result<()> {
    let program = setup::cargo_tool("cargo-deny", CARGO_DENY_VERSION)?;
    let mut deny = Command::new(&program);
    deny.args(["--workspace", "check", "bans", "licenses", "sources"]);
    shell::run(deny.current_dir(workspace::root()))?;
    advisories(&program)
}

/// Known vulnerabilities of the dependencies. Their database is on the network, and a machine that
/// cannot reach it passes with a warning.
fn advisories(cargo_deny: &Path) -> Result<()> {
    let mut fetch = shell::command("timeout", [FETCH_TIME_MAX]);
    fetch.arg(cargo_deny).args(["fetch", "db"]).current_dir(workspace::root());
    if let Err(error) = shell::quietly(&mut fetch) {
        eprintln!("warning: the advisories are NOT checked, for lack of their database: {error:#}");
        return Ok(());
    }
    let mut deny = Command::new(cargo_deny);
    deny.args(["--workspace", "check", "advisories"]);
    shell::run(deny.current_dir(workspace::root()))
}
