//! How much the quotas of processor time have held this process back.
//!
//! The kernel counts in `cpu.stat` of the group that has the quota, so the figures of a process's
//! group and of its ancestors are added. A container cannot see its ancestors, but from Linux 6.6
//! on `cpu.stat.local` has the time that any of their quotas has taken from a group.

use super::Cgroups;
use crate::resources::Throttling;
use pinion_types::cold_sort::ColdCollect as _;
use std::collections::BTreeSet;
use std::fs::read_to_string;
use std::path::Path;
use std::time::Duration;

impl Cgroups {
    /// The figures since the groups were made. A file that cannot be read adds nothing.
    pub(crate) fn throttling(&self) -> Throttling {
        // Several paths may lead to one group.
        let directories = self.directories("cpu");
        let groups: BTreeSet<_> =
            directories.iter().flat_map(|it| it.canonicalize()).cold_collect();
        let (mut sum, mut local_time) = (Throttling::default(), Duration::ZERO);
        for group in groups {
            let Throttling { periods, time } = read(&group.join("cpu.stat"));
            sum.periods = sum.periods.saturating_add(periods);
            sum.time = sum.time.saturating_add(time);
            local_time = local_time.max(read(&group.join("cpu.stat.local")).time);
        }
        Throttling { time: sum.time.max(local_time), ..sum }
    }
}

fn read(file: &Path) -> Throttling {
    let mut throttling = Throttling::default();
    for line in read_to_string(file).unwrap_or_default().lines() {
        let Some((name, value)) = line.split_once(' ') else { continue };
        let value = value.parse().unwrap_or(0);
        match name {
            "nr_throttled" => throttling.periods = value,
            // Version 2 has the first name, and version 1 the second.
            "throttled_usec" => throttling.time = Duration::from_micros(value),
            "throttled_time" => throttling.time = Duration::from_nanos(value),
            _ => {}
        }
    }
    throttling
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The periods and milliseconds. Version 2 is mounted at its usual path.
    fn throttling(own: &str, files: &[(&str, &str)]) -> (u64, u128) {
        let home = std::env::temp_dir().join(format!("pinion-cgroup-{:x}", crate::random_u64()));
        for (name, text) in files {
            std::fs::create_dir_all(home.join(name).parent().unwrap()).unwrap();
            std::fs::write(home.join(name), text).unwrap();
        }
        std::os::unix::fs::symlink("cpu,cpuacct", home.join("cpu")).unwrap();
        let mounts = "1 0 0:1 / HOME rw - cgroup2 cgroup2 rw\n\
                      2 0 0:2 / HOME/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct";
        let mounts = mounts.replace("HOME", home.to_str().unwrap());
        let groups = Cgroups { memberships: own.to_owned(), mounts, usual_mount: home.clone() };
        let Throttling { periods, time } = groups.throttling();
        std::fs::remove_dir_all(home).unwrap();
        (periods, time.as_millis())
    }

    #[test]
    fn each_group_above_the_process_counts_once() {
        let files = [
            ("cpu.stat", "usage_usec 900000\n"),
            ("a/cpu.stat", "nr_periods 90\nnr_throttled 2\nthrottled_usec 30000\n"),
            ("a/b/cpu.stat", "nr_throttled 5\nthrottled_usec 40000\n"),
            ("a/b/cpu.stat.local", "throttled_usec 60000\n"),
            ("pod/cpu.stat.local", "throttled_usec 8000\n"),
            ("odd/cpu.stat", "nr_throttled -1\nthrottled_usec\n"),
            ("cpu,cpuacct/c/cpu.stat", "nr_throttled 3\nthrottled_time 9000000\n"),
        ];
        assert_eq!(throttling("0::/a/b", &files), (7, 70));
        assert_eq!(throttling("0::/pod", &files), (0, 8));
        assert_eq!(throttling("1:cpu,cpuacct:/c/gone\n0::/", &files), (3, 9));
        assert_eq!(throttling("0::/odd", &files), (0, 0));
        assert_eq!(throttling("", &files), (0, 0));
    }
}
