//! Debian's kernel for virtual machines, with the modules that a guest needs for its disks.

use super::debian::Suite;
use super::{cached, sbin};
use crate::shell;
use anyhow::{Context, Result};
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

const DRIVERS: [&str; 4] = ["virtio_pci", "virtio_blk", "nvme", "ext4"];

/// A folder with `vmlinuz` and `modules`. The modules' names sort in the order of loading.
pub(super) fn fetch(suite: Suite) -> Result<PathBuf> {
    cached(&format!("{suite}/kernel"), |kernel| {
        let flavour = format!("cloud-{}", suite.architecture);
        let all = suite.resolve(&format!("linux-image-{flavour}"))?;
        let packages: Vec<_> =
            all.iter().map(String::as_str).filter(|name| name.ends_with(&flavour)).collect();
        let scratch = tempfile::tempdir_in(kernel)?;
        let root = scratch.path();
        suite.unpack(&packages, root)?;
        if !root.join("lib").exists() {
            symlink("usr/lib", root.join("lib"))?;
        }
        let modules = fs::read_dir(root.join("lib/modules"))?.next().context("no modules")??;
        let version = modules.file_name().to_string_lossy().into_owned();
        let images = [modules.path().join("vmlinuz"), root.join(format!("boot/vmlinuz-{version}"))];
        let image = images.iter().find(|image| image.exists());
        fs::copy(image.context("the packages have no vmlinuz")?, kernel.join("vmlinuz"))?;
        copy_modules(root, &version, &kernel.join("modules"))
    })
}

fn copy_modules(root: &Path, version: &str, to: &Path) -> Result<()> {
    fs::create_dir(to)?;
    shell::quietly(sbin("depmod").arg("--basedir").arg(root).arg(version))?;
    let mut modprobe = sbin("modprobe");
    modprobe.args(["--all", "--show-depends", "--config", "/dev/null", "--set-version", version]);
    let plan = shell::output(modprobe.arg("--dirname").arg(root).args(DRIVERS))?;
    let mut copied = BTreeSet::new();
    for line in plan.lines().filter_map(|line| line.strip_prefix("insmod ")) {
        // Options from the command line of this machine's kernel may follow the path.
        let (folder, rest) = line.rsplit_once('/').context("modprobe printed no path")?;
        let name = rest.split(' ').next().unwrap_or(rest);
        if copied.insert(name) {
            let module = fs::File::create(to.join(format!("{:02}.ko", copied.len())))?;
            // With --force, a module that is not compressed passes unchanged.
            let mut unpack = shell::command("xzcat", ["--force"]);
            shell::quietly(unpack.arg(Path::new(folder).join(name)).stdout(module))?;
        }
    }
    Ok(())
}
