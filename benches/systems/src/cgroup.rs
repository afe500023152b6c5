//! Limits on one process, by a control group of either version; see cgroups(7). They need root.

use anyhow::{Context, Result};
use std::path::{Path, PathBuf};

const MOUNT: &str = "/sys/fs/cgroup";
/// The period of a quota. The kernel takes no quota below 1 ms, which is 2 % of this.
const PERIOD_US: u32 = 50_000;

/// A bound on the memory of a process, until this is dropped.
pub(crate) struct MemoryLimit {
    _group: Group,
}

impl MemoryLimit {
    pub(crate) fn set(process: u32, bytes: u64) -> Result<Self> {
        let group = Group::new("memory", process)?;
        let name = if group.is_version_1 { "memory.limit_in_bytes" } else { "memory.max" };
        group.write(name, &bytes.to_string())?;
        group.write("cgroup.procs", &process.to_string())?;
        Ok(Self { _group: group })
    }
}

/// A quota of processor time for a process, which can be imposed and lifted within a millisecond.
pub(crate) struct ProcessorQuota {
    group: Group,
    quota_us: u32,
}

impl ProcessorQuota {
    /// Prepares a quota of so many percent of a processor. It is lifted at first.
    pub(crate) fn new(process: u32, percent: u32) -> Result<Self> {
        let group = Group::new("cpu", process)?;
        let quota = Self { group, quota_us: PERIOD_US / 100 * percent };
        quota.lift()?;
        quota.group.write("cgroup.procs", &process.to_string())?;
        Ok(quota)
    }

    pub(crate) fn impose(&self) -> Result<()> {
        self.set(&self.quota_us.to_string())
    }

    pub(crate) fn lift(&self) -> Result<()> {
        self.set(if self.group.is_version_1 { "-1" } else { "max" })
    }

    fn set(&self, quota: &str) -> Result<()> {
        if self.group.is_version_1 {
            self.group.write("cpu.cfs_period_us", &PERIOD_US.to_string())?;
            self.group.write("cpu.cfs_quota_us", quota)
        } else {
            self.group.write("cpu.max", &format!("{quota} {PERIOD_US}"))
        }
    }
}

/// A control group that ends with its owner.
struct Group {
    folder: PathBuf,
    is_version_1: bool,
}

impl Group {
    /// Makes an empty group, which is named after the process that will join it.
    fn new(controller: &str, process: u32) -> Result<Self> {
        // The first version has a folder for each controller.
        let hierarchy = Path::new(MOUNT).join(controller);
        let is_version_1 = hierarchy.is_dir();
        let root = if is_version_1 { hierarchy } else { MOUNT.into() };
        let folder = root.join(format!("pinion-{process}"));
        std::fs::create_dir(&folder).with_context(|| folder.display().to_string())?;
        Ok(Self { folder, is_version_1 })
    }

    fn write(&self, name: &str, value: &str) -> Result<()> {
        let file = self.folder.join(name);
        std::fs::write(&file, value).with_context(|| file.display().to_string())
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        // A group with processes cannot be removed, so they move to the root.
        let root = self.folder.with_file_name("cgroup.procs");
        let processes = std::fs::read_to_string(self.folder.join("cgroup.procs"));
        for process in processes.unwrap_or_default().lines() {
            let _ = std::fs::write(&root, process);
        }
        if let Err(error) = std::fs::remove_dir(&self.folder) {
            eprintln!("{}: {error}", self.folder.display());
        }
    }
}
