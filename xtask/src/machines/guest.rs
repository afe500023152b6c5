//! The files of a virtual machine: a root in memory with BusyBox and the scripts, and disk images.

use super::debian::Suite;
use super::qemu::{Bus, Disk, Qemu};
use super::{cached, copy_into, folder, kernel, sbin};
use crate::{shell, workspace};
use anyhow::{Context, Result};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// A machine that is being put together. Dropping it removes its files.
pub(super) struct Guest {
    name: String,
    suite: Suite,
    scratch: TempDir,
}

impl Guest {
    pub(super) fn new(name: &str, suite: Suite) -> Result<Self> {
        let scratch = tempfile::tempdir_in(folder("scratch")?)?;
        let guest = Self { name: name.to_owned(), suite, scratch };
        for merged in ["bin", "lib", "lib64"] {
            let target = format!("usr/{merged}");
            guest.folder(&target)?;
            symlink(target, guest.root().join(merged))?;
        }
        guest.add_packages(&["busybox-static"])?;
        copy_into(&workspace::root().join("xtask/src/machines/scripts"), &guest.folder("test")?)?;
        Ok(guest)
    }

    /// Makes a folder in the guest's root, and returns its path on this machine.
    pub(super) fn folder(&self, path: impl AsRef<Path>) -> Result<PathBuf> {
        let folder = self.root().join(path);
        fs::create_dir_all(&folder)?;
        Ok(folder)
    }

    /// Adds the files of these packages of the guest's suite.
    pub(super) fn add_packages(&self, packages: &[&str]) -> Result<()> {
        let name = format!("{}/{}", self.suite, packages.join("-"));
        copy_into(&cached(&name, |root| self.suite.unpack(packages, root))?, &self.root())
    }

    /// Adds the shared libraries that `program` uses on this machine.
    pub(super) fn add_host_libraries(&self, program: &Path) -> Result<()> {
        // For a static program, ldd fails and lists nothing.
        let listed = Command::new("ldd").arg(program).output().context("cannot run ldd")?.stdout;
        for word in String::from_utf8(listed)?.split_whitespace() {
            if let Some((folder, name)) = word.strip_prefix('/').and_then(|p| p.rsplit_once('/')) {
                fs::copy(word, self.folder(folder)?.join(name))?;
            }
        }
        Ok(())
    }

    /// Makes a sparse disk with a filesystem of the ext family, which holds a copy of `contents`.
    pub(super) fn disk(
        &self,
        name: &'static str,
        bus: Bus,
        filesystem: &str,
        contents: Option<&Path>,
    ) -> Result<Disk> {
        let image = self.scratch.path().join(format!("{name}.img"));
        let mut format = sbin("mke2fs");
        // Otherwise the guest would write the inode tables while it should be idle.
        format.args(["-q", "-t", filesystem, "-N", "32768", "-E", "lazy_itable_init=0"]);
        if let Some(contents) = contents {
            format.arg("-d").arg(contents);
        }
        shell::quietly(format.arg(&image).arg("8G"))?;
        Ok(Disk { name, bus, image })
    }

    /// Boots the machine, and fails unless `script`, a name with its arguments, passes.
    pub(super) fn boot(&self, disks: &[Disk], script: &str) -> Result<()> {
        let kernel = kernel::fetch(self.suite)?;
        copy_into(&kernel.join("modules"), &self.folder("modules")?)?;
        let mut pack = shell::command("sh", ["-c", "find . | cpio -o -H newc -R 0:0 >../initrd"]);
        shell::quietly(pack.current_dir(self.root()))?;
        let qemu = Qemu {
            name: &self.name,
            architecture: self.suite.architecture,
            kernel: &kernel.join("vmlinuz"),
            initrd: &self.scratch.path().join("initrd"),
            init: &format!("rdinit=/bin/busybox -- sh /test/init.sh {script}"),
            disks,
        };
        qemu.run()
    }

    fn root(&self) -> PathBuf {
        self.scratch.path().join("root")
    }
}
