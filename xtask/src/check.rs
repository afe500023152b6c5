//! `cargo xtask check`: what must hold of the tree before anybody reads it.

use crate::{hygiene, planted, shell, workspace};
use anyhow::Result;

pub(crate) fn run() -> Result<()> {
    // The main workspace and those beside it. A lock file that does not fit its workspace fails
    // here, and not only when somebody wants a benchmark.
    for folder in [".", "benches/peers", "examples/rust", "tests/fuzz"] {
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
    shell::run(&mut shell::cargo([
        "clippy",
        "--workspace",
        "--all-targets",
        "--",
        "--deny",
        "warnings",
    ]))?;
    // With the whole workspace, all other crates keep their features and are not checked again.
    let bare = ["clippy", "--workspace", "--all-targets", "--no-default-features"];
    shell::run(shell::cargo(bare).args(["--", "--deny", "warnings"]))?;
    shell::run(
        shell::cargo(["doc", "--workspace", "--no-deps", "--document-private-items"])
            .env("RUSTDOCFLAGS", "--deny warnings --allow rustdoc::private_intra_doc_links"),
    )?;
    dependencies()
}

/// Licences, sources and duplicates of the dependencies, as deny.toml wants them.
fn dependencies() -> Result<()> {
    if !shell::succeeds(&mut shell::cargo(["deny", "--version"])) {
        eprintln!(
            "cargo-deny is not installed: licences and sources of dependencies go unchecked \
             (cargo install cargo-deny)"
        );
        return Ok(());
    }
    shell::run(&mut shell::cargo(["deny", "--workspace", "check", "bans", "licenses", "sources"]))
}
