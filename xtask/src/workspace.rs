//! What there is in the workspace: its root, its packages and their targets.

use crate::shell;
use anyhow::{Context, Result, bail};
use std::path::{Path, PathBuf};

/// The profile of Cargo.toml in which `cargo xtask test` builds.
pub const TESTED_PROFILE: &str = "ci";

/// The folder with the workspace's Cargo.toml.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap_or(Path::new("."))
}

/// The files under `root` that exist and that git does not ignore, relative to `root`.
pub fn files(root: &Path) -> Result<Vec<PathBuf>> {
    let listed = shell::output(
        shell::command("git", ["ls-files", "--cached", "--others", "--exclude-standard"])
            .current_dir(root),
    )?;
    Ok(listed.lines().map(PathBuf::from).filter(|path| root.join(path).exists()).collect())
}

/// Cargo's target folder, wherever the environment puts it.
pub fn target() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from)
}

/// Builds the program `binary` of `package` optimised, and gives its path.
pub fn build_release(package: &str, binary: &str) -> Result<PathBuf> {
    Tree::here().build_release(package, binary)
}

/// `cargo test` for the whole workspace. The caller's own wrapper of rustc replaces ours.
pub fn cargo_test() -> std::process::Command {
    let mut cargo = shell::cargo(["test", "--workspace"]);
    if std::env::var_os("RUSTC_WRAPPER").is_none() {
        cargo.env("RUSTC_WRAPPER", root().join("xtask/rustc-for-tests.sh"));
    }
    cargo
}

/// Builds all tests, and gives the path of a program that is built with them. After `cargo xtask
/// test` nothing is left to build. It is less optimised than that of [`build_release`].
pub fn build_tested(binary: &str) -> Result<PathBuf> {
    shell::run(cargo_test().args(["--no-run", "--profile", TESTED_PROFILE]))?;
    let path = target().join(TESTED_PROFILE).join(binary);
    if !path.exists() {
        bail!("cargo built the tests, but no {binary} at {}", path.display());
    }
    Ok(path)
}

/// The files of one commit, or those that are worked on, and where they are built.
pub struct Tree {
    root: PathBuf,
    target: PathBuf,
}

impl Tree {
    /// The files that are worked on.
    pub fn here() -> Self {
        Self { root: root().to_owned(), target: target() }
    }

    /// The files of a commit, in a folder of their own.
    pub fn at(commit: &str) -> Result<Self> {
        let folder = target().join("against");
        let root = folder.join("tree");
        checkout(commit, &root)?;
        Ok(Self { root, target: folder.join("target") })
    }

    /// The folder of its files.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The folder in which it is built.
    pub fn target(&self) -> &Path {
        &self.target
    }

    /// Builds the program `binary` of `package` optimised, and gives its path.
    pub fn build_release(&self, package: &str, binary: &str) -> Result<PathBuf> {
        build(&self.root, &self.target, package, binary, &[], &[])
    }

    /// Builds a program of benches/peers, a workspace of its own, and gives its path. A package
    /// there has the name of its program.
    pub fn build_peers(&self, package: &str) -> Result<PathBuf> {
        self.build_peers_with(package, &[])
    }

    /// The same with more variables in cargo's environment.
    pub fn build_peers_with(
        &self,
        package: &str,
        environment: &[(&str, PathBuf)],
    ) -> Result<PathBuf> {
        let target = self.target.join("peers");
        build(
            &self.root.join("benches/peers"),
            &target,
            package,
            package,
            &["--locked"],
            environment,
        )
    }
}

fn build(
    workspace: &Path,
    target: &Path,
    package: &str,
    binary: &str,
    more: &[&str],
    environment: &[(&str, PathBuf)],
) -> Result<PathBuf> {
    let mut cargo =
        shell::command("cargo", ["build", "--release", "--package", package, "--bin", binary]);
    cargo.envs(environment.iter().cloned());
    shell::run(cargo.args(more).current_dir(workspace).env("CARGO_TARGET_DIR", target))?;
    let path = target.join("release").join(binary);
    if !path.exists() {
        bail!("cargo built {binary}, but not at {}", path.display());
    }
    Ok(path)
}

/// Puts the files of a commit into `folder`. Those that are there already, and are the same, keep
/// their time, so that cargo builds only what differs.
pub fn checkout(commit: &str, folder: &Path) -> Result<()> {
    let mut parse =
        shell::command("git", ["rev-parse", "--verify", &format!("{commit}^{{commit}}")]);
    let commit = shell::output(parse.current_dir(root()))?;
    if !folder.join(".git").exists() {
        if folder.exists() {
            std::fs::remove_dir_all(folder)?;
        }
        std::fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
        let mut clone =
            shell::command("git", ["clone", "--quiet", "--shared", "--no-tags", "--no-checkout"]);
        shell::run(clone.arg(root()).arg(folder))?;
    }
    let mut reset = shell::command("git", ["reset", "--quiet", "--hard", commit.trim()]);
    shell::run(reset.current_dir(folder))?;
    shell::run(shell::command("git", ["clean", "--quiet", "-ffdx"]).current_dir(folder))
}
