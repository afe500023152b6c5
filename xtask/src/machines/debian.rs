//! Packages of any release of Debian, without installing them on this machine.
//!
//! They come from the mirror that the machine's apt uses, with its settings for downloads. apt
//! verifies them against Debian's keyring.

use super::{cached, folder};
use crate::{setup, shell};
use anyhow::{Context, Result, ensure};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fmt, fs};

const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";
const MIRROR_VARIABLE: &str = "PINION_DEBIAN_MIRROR";

/// A release of Debian for one kind of processor.
#[derive(Clone, Copy)]
pub(super) struct Suite {
    pub(super) name: &'static str,
    pub(super) architecture: Architecture,
}

#[derive(Clone, Copy)]
pub(super) enum Architecture {
    Amd64,
    Arm64,
}

impl Suite {
    /// Unpacks the packages into `root`, without their dependencies, and runs none of their
    /// scripts.
    pub(super) fn unpack(self, packages: &[&str], root: &Path) -> Result<()> {
        eprintln!("fetching {} of {self}", packages.join(" "));
        let downloads = tempfile::tempdir()?;
        shell::quietly(self.apt_get()?.arg("download").args(packages).current_dir(&downloads))?;
        for package in fs::read_dir(&downloads)? {
            shell::quietly(shell::command("dpkg-deb", ["-x"]).arg(package?.path()).arg(root))?;
        }
        Ok(())
    }

    /// The names of `package` and of all that it depends on.
    pub(super) fn resolve(self, package: &str) -> Result<Vec<String>> {
        let install = ["install", "--simulate", "--no-install-recommends", package];
        let plan = shell::output(self.apt_get()?.args(install))?;
        let names = plan.lines().filter_map(|line| line.strip_prefix("Inst ")?.split(' ').next());
        Ok(names.map(str::to_owned).collect())
    }

    /// A root in which the essential packages and these are installed.
    pub(super) fn bootstrap(self, packages: &[&str]) -> Result<PathBuf> {
        ensure!(setup::is_root()?, "installing Debian in a folder needs root");
        cached(&format!("{self}/root-{}", packages.join("-")), |root| {
            setup::debian(&["mmdebstrap"])?;
            // mmdebstrap does not read the machine's settings, such as a proxy.
            let settings = tempfile::NamedTempFile::new()?;
            let mut dump = shell::command("apt-config", ["dump", "--no-empty", "Acquire"]);
            fs::write(&settings, shell::output(&mut dump)?)?;
            let mut install = shell::command("mmdebstrap", ["--variant=essential", "--aptopt"]);
            install.arg(settings.path()).args(["--include", &packages.join(","), self.name]);
            eprintln!("installing {self} with {}", packages.join(" "));
            shell::quietly(install.arg(root).arg(self.source()?))
        })
    }

    /// An apt-get that has this suite's current lists, and knows no installed package.
    fn apt_get(self) -> Result<Command> {
        folder(&format!("{self}/apt/lists/partial"))?;
        let state = folder(&format!("{self}/apt"))?;
        let (path, architecture) = (state.display(), self.architecture);
        let settings = format!(
            r#"#clear APT::Architectures;
               #clear APT::Default-Release;
               #clear APT::Update;
               APT::Architecture "{architecture}";
               APT::Update::Error-Mode "any";
               Dir::Cache "{path}" {{ pkgcache "pkgcache.bin"; }};
               Dir::Etc {{ SourceList "{path}/sources.list"; SourceParts "/dev/null"; }};
               Dir::Etc {{ Preferences "/dev/null"; PreferencesParts "/dev/null"; }};
               Dir::State "{path}" {{ status "/dev/null"; }};
            "#
        );
        fs::write(state.join("apt.conf"), settings)?;
        fs::write(state.join("sources.list"), self.source()?)?;
        let apt_get = || {
            let mut command = shell::command("apt-get", ["--config-file"]);
            command.arg(state.join("apt.conf"));
            command
        };
        shell::quietly(apt_get().arg("update"))?;
        Ok(apt_get())
    }

    /// The suite's line for a sources.list.
    fn source(self) -> Result<String> {
        let options = format!("arch={} target=Packages signed-by={KEYRING}", self.architecture);
        Ok(format!("deb [{options}] {} {} main", mirror()?, self.name))
    }
}

fn mirror() -> Result<String> {
    if let Ok(named) = std::env::var(MIRROR_VARIABLE) {
        return Ok(named);
    }
    let query = ["indextargets", "--format", "$(REPO_URI)", "Label: Debian"];
    let mirrors = shell::output(&mut shell::command("apt-get", query))?;
    mirrors.lines().next().map(str::to_owned).with_context(|| {
        format!("apt knows no mirror of Debian: run `apt-get update`, or set {MIRROR_VARIABLE}")
    })
}

impl fmt::Display for Suite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.name, self.architecture)
    }
}

impl fmt::Display for Architecture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Amd64 => "amd64",
            Self::Arm64 => "arm64",
        })
    }
}
