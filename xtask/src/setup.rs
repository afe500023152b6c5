//! Installing what a task needs, on Debian and as root; elsewhere the task says what is missing.

use crate::{shell, workspace};
use anyhow::{Context, Result, bail, ensure};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The oldest Python that the client and the pinned packages support.
const PYTHON_MIN: &str = "3.10";

/// Debian's packages, each with a script that succeeds if the machine has what it brings.
const PROBES: &[(&str, &str)] = &[
    ("binutils", "command -v strip"),
    ("bubblewrap", "command -v bwrap"),
    ("capnproto", "command -v capnp"),
    ("e2fsprogs", "command -v mkfs.ext4"),
    ("etcd-server", "command -v etcd"),
    ("fuse3", "command -v fusermount3"),
    ("iproute2", "command -v ip"),
    ("libcapnp-dev", "echo '#include <capnp/rpc.h>' | g++ -E -x c++ -"),
    ("libnbd-bin", "command -v nbdfuse"),
    ("libseccomp2", "/sbin/ldconfig -p | grep libseccomp.so.2"),
    ("mount", "command -v mount && command -v losetup"),
    ("nftables", "command -v nft"),
    ("prometheus", "command -v promtool"),
    ("python3-venv", "python3 -c 'import venv, ensurepip'"),
    ("qemu-system-arm", "command -v qemu-system-aarch64"),
    ("qemu-system-x86", "command -v qemu-system-x86_64"),
    ("redis-tools", "command -v redis-benchmark"),
    ("valgrind", "command -v callgrind_control"),
    ("xfsprogs", "command -v mkfs.xfs"),
];

/// Makes sure that the machine has what these packages of Debian bring, from whatever source.
pub fn debian(packages: &[&str]) -> Result<()> {
    // The gate runs several tasks at a time. apt fails while another one runs, and a probe would
    // find a program that is not configured yet.
    let turn = std::fs::File::open(workspace::root())?;
    let locked = turn.lock();
    let mut missing: Vec<&str> =
        packages.iter().copied().filter(|package| !installed(package)).collect();
    missing.sort_unstable();
    missing.dedup();
    if missing.is_empty() {
        return Ok(());
    }
    let list = missing.join(" ");
    if !shell::succeeds(&mut shell::command("apt-get", ["--version"])) {
        bail!("there is no apt-get here: install what Debian has in {list}");
    }
    locked.context("cannot wait for another task's apt-get")?;
    let mut update = privileged("apt-get").with_context(|| format!("cannot install {list}"))?;
    shell::run(update.args(["update", "-qq"]))?;
    let mut install = privileged("apt-get")?;
    install.args(["install", "-y", "-qq", "--no-install-recommends"]).args(&missing);
    shell::run(install.env("DEBIAN_FRONTEND", "noninteractive"))
        .with_context(|| format!("this task needs Debian's packages {list}"))
}

/// Installs the newest version of a package of conda-forge, once, in a folder of its own under
/// target/conda. Returns that folder, or says why it cannot be had.
pub fn conda(package: &str) -> Option<PathBuf> {
    let install = || {
        let prefix = conda_prefix(package)?;
        let stamp = prefix.join("installed");
        if !stamp.exists() {
            eprintln!("installing {package} from conda-forge");
            let mut create = shell::command("micromamba", ["create", "--yes", "--quiet", package]);
            create.args(["--override-channels", "--channel", "conda-forge", "--prefix"]);
            shell::quietly(create.arg(&prefix))?;
            std::fs::write(stamp, "")?;
        }
        anyhow::Ok(prefix)
    };
    install()
        .inspect_err(|error| eprintln!("warning: no {package} from conda-forge: {error:#}"))
        .ok()
}

/// The folder in which [`conda`] installs a package.
pub fn conda_prefix(package: &str) -> Result<PathBuf> {
    Ok(std::path::absolute(workspace::target().join("conda").join(package))?)
}

/// A program of crates.io: the one on the path, or that of conda-forge, or else `version` is built.
pub fn cargo_tool(name: &str, version: &str) -> Result<PathBuf> {
    if installed(name) {
        return Ok(name.into());
    }
    install_cargo_tool(name, name, version)
}

/// As [`cargo_tool`], but only `version` will do.
pub fn pinned_cargo_tool(name: &str, version: &str) -> Result<PathBuf> {
    let printed = shell::output(&mut shell::command(name, ["--version"])).unwrap_or_default();
    if printed.split_whitespace().any(|word| word.trim_start_matches('v') == version) {
        return Ok(name.into());
    }
    install_cargo_tool(name, &format!("{name}={version}"), version)
}

fn install_cargo_tool(name: &str, conda_package: &str, version: &str) -> Result<PathBuf> {
    if let Some(prefix) = conda(conda_package) {
        return Ok(prefix.join("bin").join(name));
    }
    let root = std::path::absolute(workspace::target().join("tools"))?;
    let mut install = shell::cargo(["install", "--locked", "--debug", name, "--version", version]);
    shell::run(install.arg("--root").arg(&root))?;
    Ok(root.join("bin").join(name))
}

/// The version number that a program prints for `--version`.
pub fn version(program: &Path) -> Result<String> {
    let printed = shell::output(Command::new(program).arg("--version"))?;
    let number = version_number(&printed).map(str::to_owned);
    number.with_context(|| format!("{} printed no version: {printed}", program.display()))
}

fn version_number(printed: &str) -> Option<&str> {
    let is_number = |word: &&str| word.starts_with(|first: char| first.is_ascii_digit());
    printed.split([' ', '=', '\n']).find(is_number)
}

/// Fails if a program has printed a version before `oldest`. A program that prints none is
/// accepted: it was probably built from recent source.
pub fn check_version(printed: &str, oldest: &str) -> Result<()> {
    let numbers = |version: &str| -> Vec<u64> {
        version.split('.').map_while(|number| number.parse().ok()).collect()
    };
    let mut words = printed.split(|it: char| !it.is_ascii_digit() && it != '.');
    if let Some(found) = words.find(|word| numbers(word).len() > 1) {
        ensure!(numbers(found) >= numbers(oldest), "version {found} is older than {oldest}");
    }
    Ok(())
}

/// A package without a probe has a program of its own name, or only dpkg knows it.
fn installed(package: &str) -> bool {
    let usual = r#"command -v "$0" || dpkg-query -Wf '${db:Status-Status}' "$0" | grep ^installed"#;
    let probe = PROBES.iter().find(|(name, _)| *name == package).map_or(usual, |(_, probe)| probe);
    shell::succeeds(&mut shell::command("sh", ["-c", probe, package]))
}

/// `program` as root: directly, or through sudo.
fn privileged(program: &str) -> Result<Command> {
    if is_root()? {
        return Ok(Command::new(program));
    }
    if shell::succeeds(&mut shell::command("sudo", ["-n", "true"])) {
        return Ok(shell::command("sudo", [program]));
    }
    bail!("`{program}` needs root, and there is no sudo without a password here")
}

/// Whether this process is root.
pub fn is_root() -> Result<bool> {
    Ok(shell::output(&mut shell::command("id", ["-u"]))?.trim() == "0")
}

/// A Python of our own with the packages of `requirements`, made once; gives the path of its
/// interpreter.
pub fn python(requirements: &str) -> Result<PathBuf> {
    let owner = Path::new(requirements).parent().unwrap_or(Path::new(""));
    let folder = workspace::target().join("venv").join(owner);
    let requirements = workspace::root().join(requirements);
    let wanted = std::fs::read_to_string(&requirements)
        .with_context(|| format!("cannot read {}", requirements.display()))?;
    let interpreter = folder.join("bin/python");
    let stamp = folder.join("requirements.txt");
    // After an upgrade of the system's Python, the environment no longer finds its packages.
    let has_pip = || shell::succeeds(Command::new(&interpreter).args(["-c", "import pip"]));
    if std::fs::read_to_string(&stamp).is_ok_and(|made| made == wanted) && has_pip() {
        return Ok(interpreter);
    }
    debian(&["python3-venv"])?;
    check_version(&version(Path::new("python3"))?, PYTHON_MIN).context("python3")?;
    let mut venv = shell::command("python3", ["-m", "venv", "--clear"]);
    shell::run(venv.arg(&folder))?;
    let mut pip = Command::new(&interpreter);
    pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--requirement"]);
    shell::run(pip.arg(&requirements))?;
    std::fs::write(stamp, wanted)?;
    Ok(interpreter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_counts_whoever_has_installed_it() {
        assert!(installed("sh") && !installed("pinion-has-no-such-package"));
    }

    #[test]
    fn versions_are_compared_by_their_numbers() {
        for (printed, oldest, is_enough) in [
            ("go version go1.18.10 linux/amd64", "1.19", false),
            ("go version go1.19 linux/amd64", "1.19", true),
            ("Python 3.9.2", "3.10", false),
            ("Python 3.15.0rc1", "3.10", true),
            ("v18.20.4", "26", false),
            ("x86_64-linux-gnu-g++ (GCC) 8.5.0", "9", false),
            ("Cap'n Proto version 0.10.4", "0.9.2", true),
            ("OpenSSL 1.1.1w  11 Sep 2023", "3", false),
            ("(devel)", "1", true),
        ] {
            assert_eq!(check_version(printed, oldest).is_ok(), is_enough, "{printed}");
        }
    }

    #[test]
    fn the_version_is_the_first_number() {
        assert_eq!(version_number("Redis server v=8.8.0 sha=00000000:1 bits=64"), Some("8.8.0"));
        assert_eq!(version_number("etcd Version: 3.4.23\nGit SHA: none"), Some("3.4.23"));
        assert_eq!(version_number("unknown option"), None);
    }
}
