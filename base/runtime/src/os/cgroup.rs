//! The limits that control groups put on this process; see cgroups(7).
//!
//! Both versions are read. A limit of an ancestor binds its descendants, so the lowest one counts.

mod throttling;

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

/// Version 2 is usually mounted here, and each controller of version 1 in a directory below.
const USUAL_MOUNT: &str = "/sys/fs/cgroup";
/// The kernel throttles a group above `memory.high`, and kills a process above the other two.
const MEMORY_LIMITS: [&str; 3] = ["memory.high", "memory.max", "memory.limit_in_bytes"];

/// The control groups of a process.
pub(crate) struct Cgroups {
    /// The text of /proc/self/cgroup.
    memberships: String,
    /// The text of /proc/self/mountinfo.
    mounts: String,
    usual_mount: PathBuf,
}

impl Cgroups {
    /// The groups of this process. There are none if /proc cannot be read.
    pub(crate) fn own() -> Self {
        let read = |path| String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into();
        Self {
            memberships: read("/proc/self/cgroup"),
            mounts: read("/proc/self/mountinfo"),
            usual_mount: USUAL_MOUNT.into(),
        }
    }

    /// The lowest limit on memory, in bytes.
    pub(crate) fn memory_bytes(&self) -> Option<u64> {
        let groups = self.directories("memory");
        let files = groups.iter().flat_map(|group| MEMORY_LIMITS.map(|name| group.join(name)));
        files.filter_map(|file| number(&file, 0)).min()
    }

    /// The lowest quota of processor time, in processors, rounded down.
    pub(crate) fn processor_quota(&self) -> Option<usize> {
        self.processor_quota_millis().map(|millis| millis / 1000)
    }

    /// The same in thousandths of a processor.
    pub(crate) fn processor_quota_millis(&self) -> Option<usize> {
        let quota = |group: &PathBuf| {
            let read = |name, index| number(&group.join(name), index);
            let time = read("cpu.max", 0).or_else(|| read("cpu.cfs_quota_us", 0))?;
            let period = read("cpu.max", 1).or_else(|| read("cpu.cfs_period_us", 0))?;
            usize::try_from(time.saturating_mul(1000).checked_div(period)?).ok()
        };
        self.directories("cpu").iter().filter_map(quota).min()
    }

    /// The directories that may hold a limit of `controller`: those of the process's groups and of
    /// their ancestors.
    fn directories(&self, controller: &str) -> Vec<PathBuf> {
        let mut directories = Vec::new();
        // A line is `number:controllers:path`. Version 2 lists no controllers.
        for line in self.memberships.lines() {
            let mut fields = line.splitn(3, ':').skip(1);
            let (Some(controllers), Some(group)) = (fields.next(), fields.next()) else { continue };
            let hierarchy = match controllers {
                "" => None,
                _ if lists(controllers, controller) => Some(controller),
                _ => continue,
            };
            let usual = self.usual_mount.join(hierarchy.unwrap_or_default());
            let mounts = self.mounts.lines().filter_map(|line| mount(line, hierarchy));
            for (top, mount_point) in mounts.chain([("/", usual.as_path())]) {
                if let Ok(below) = Path::new(group).strip_prefix(top) {
                    directories.extend(below.ancestors().map(|group| mount_point.join(group)));
                }
            }
        }
        directories
    }
}

/// The topmost visible group and the mount point, if this line of mountinfo mounts `hierarchy`: a
/// controller of version 1, or `None` for version 2. A container often sees only its own subtree.
fn mount<'a>(line: &'a str, hierarchy: Option<&str>) -> Option<(&'a str, &'a Path)> {
    let (mount, file_system) = line.split_once(" - ")?;
    let (mut mount, mut file_system) = (mount.split(' '), file_system.split(' '));
    let is_wanted = match (file_system.next()?, hierarchy) {
        ("cgroup", Some(controller)) => lists(file_system.nth(1)?, controller),
        ("cgroup2", None) => true,
        _ => false,
    };
    is_wanted.then_some((mount.nth(3)?, Path::new(mount.next()?)))
}

fn lists(names: &str, wanted: &str) -> bool {
    names.split(',').any(|name| name == wanted)
}

/// The word at `index` of a file, as a number. A group without a limit has `max` or -1 there.
fn number(file: &Path, index: usize) -> Option<u64> {
    read_to_string(file).ok()?.split_whitespace().nth(index)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limits on memory and processors. `HOME` in `mounts` is the directory of `files`.
    fn limits(own: &str, mounts: &str, files: &[(&str, &str)]) -> (Option<u64>, Option<usize>) {
        let home = std::env::temp_dir().join(format!("pinion-cgroup-{:x}", crate::random_u64()));
        for (name, text) in files {
            std::fs::create_dir_all(home.join(name).parent().unwrap()).unwrap();
            std::fs::write(home.join(name), format!("{text}\n")).unwrap();
        }
        let mounts = mounts.replace("HOME", home.to_str().unwrap());
        let groups = Cgroups { memberships: own.to_owned(), mounts, usual_mount: home.clone() };
        let limits = (groups.memory_bytes(), groups.processor_quota());
        std::fs::remove_dir_all(home).unwrap();
        limits
    }

    #[test]
    fn the_lowest_limit_of_a_group_and_its_ancestors_counts() {
        let files = [
            ("memory.max", "900"),
            ("a/memory.high", "500"),
            ("a/cpu.max", "250000 100000"),
            ("a/b/memory.max", "700"),
            ("a/b/cpu.max", "200000 50000"),
            ("memory/a/memory.limit_in_bytes", "300"),
            ("memory/a/b/memory.limit_in_bytes", "9223372036854771712"),
            ("cpu/c/cpu.cfs_quota_us", "50000"),
            ("cpu/c/cpu.cfs_period_us", "100000"),
        ];
        assert_eq!(limits("0::/a/b", "", &files), (Some(500), Some(2)));
        assert_eq!(limits("0::/other", "", &files), (Some(900), None));
        assert_eq!(limits("4:memory:/a/b\n1:cpu,cpuacct:/c/d", "", &files), (Some(300), Some(0)));
        assert_eq!(limits("3:cpuset:/c\nnonsense", "nonsense - ", &files), (None, None));
    }

    #[test]
    fn a_group_without_a_limit_has_none() {
        let files = [
            ("memory.high", "max"),
            ("cpu.max", "max 100000"),
            ("cpu/cpu.cfs_quota_us", "-1"),
            ("cpu/cpu.cfs_period_us", "100000"),
        ];
        assert_eq!(limits("1:cpu:/\n0::/", "", &files), (None, None));
        assert!(crate::resources::memory_bytes() > 64 << 20);
    }

    #[test]
    fn groups_are_found_in_subtrees_and_at_other_mount_points() {
        let mounts = "40 36 0:36 /pod/7 HOME/m rw master:9 - cgroup cgroup rw,memory\n\
                      46 36 0:42 / HOME/unified rw - cgroup2 cgroup2 rw";
        let files = [("m/unit/memory.limit_in_bytes", "300"), ("unified/a/cpu.max", "3000 1000")];
        assert_eq!(limits("4:memory:/pod/7/unit\n0::/a", mounts, &files), (Some(300), Some(3)));
    }
}
