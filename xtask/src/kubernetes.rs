//! `cargo xtask kubernetes`: runs tests/kubernetes with the API server, the controller manager, the
//! scheduler and kubectl from conda-forge. The tests play the kubelet.
//!
//! All of it runs in namespaces of its own. So it reaches no network and no other cluster, and
//! leaves no process or mount behind.

use crate::{setup, shell, test, workspace};
use anyhow::{Context as _, Result, ensure};
use std::path::PathBuf;
use std::process::Command;

/// The server and kubectl must be of one version.
const PACKAGES: [&str; 3] = ["kubernetes-server=1.34", "kubernetes-client=1.34", "etcd"];

#[derive(clap::Args)]
pub(crate) struct KubernetesArguments {
    /// Use this `pinion` program. By default it is built with the tests
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// Use this program of the last release. By default it is built
    #[arg(long, value_name = "PATH")]
    released: Option<PathBuf>,
    /// Run only the tests with one of these words in their names
    names: Vec<String>,
}

pub(crate) fn run(arguments: KubernetesArguments) -> Result<()> {
    setup::debian(&["iproute2", "openssl"])?;
    ensure!(
        shell::succeeds(isolated().args(["ip", "link", "add", "name", "pods", "type", "bridge"])),
        "this task needs `unshare`, and a kernel that allows user namespaces and bridges"
    );
    let mut path = Vec::new();
    for package in PACKAGES {
        let prefix = setup::conda(package).context("this task needs micromamba and conda-forge")?;
        path.push(prefix.join("bin"));
    }
    path.extend(std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()));
    let python = setup::python("tests/interop/requirements.txt")?;
    let program = arguments.program.map_or_else(|| workspace::build_tested("pinion"), Ok)?;
    // The tests upgrade the manifests and the program of the last release.
    let release = test::last_release()?;
    let build = || workspace::Tree::at(&release)?.build_release("pinion", "pinion");
    let released = arguments.released.map_or_else(build, Ok)?;

    let mut pytest = isolated();
    pytest.arg(python).args(["-m", "pytest", "-v", "-p", "no:cacheprovider", "tests/kubernetes"]);
    pytest.args(["-k", &arguments.names.join(" or "), "--basetemp"]);
    pytest.arg(std::path::absolute(workspace::target().join("kubernetes"))?);
    pytest.current_dir(workspace::root()).env_clear().env("PATH", std::env::join_paths(path)?);
    pytest.env("PINION_SERVER", program.canonicalize()?);
    pytest.env("PINION_RELEASED", released.canonicalize()?);
    pytest.env("PINION_RELEASED_COMMIT", &release).env("PYTHONDONTWRITEBYTECODE", "1");
    shell::run(&mut pytest)
}

/// Runs its arguments as the first process of new namespaces.
fn isolated() -> Command {
    let mut unshare = shell::command("unshare", ["--map-root-user", "--net", "--mount", "--pid"]);
    unshare.args(["--kill-child", "--mount-proc"]);
    unshare
}
