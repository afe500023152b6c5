//! What an administrator can set for the whole cluster while it runs; most of it is about the
//! placement.

use std::time::Duration;

/// How a setting's value is meant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Seconds.
    Seconds,
    /// Thousandths of a second.
    Milliseconds,
    /// Percent.
    Percent,
    /// 0 for no, 1 for yes.
    Switch,
}

/// A setting that an administrator can change while the cluster runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SettingInfo {
    /// Its name.
    pub name: &'static str,
    /// How its value is meant.
    pub unit: Unit,
    /// The least and the greatest value.
    pub range: (u64, u64),
    /// What it does, in one line.
    pub about: &'static str,
}

/// The name of the setting that turns balance off for a time.
pub const BALANCE_OFF_FOR: &str = "balance_off_for";
/// The name of the setting that switches splits by load.
pub const SPLIT_BY_LOAD: &str = "split_by_load";

/// The settings that can be changed while the cluster runs.
pub const SETTINGS: [SettingInfo; 13] = [
    SettingInfo {
        name: "store_down_after",
        unit: Unit::Seconds,
        range: (10, 7 * 86_400),
        about: "how long a store may be silent before its replicas are replaced",
    },
    SettingInfo {
        name: "domain_down_after",
        unit: Unit::Seconds,
        range: (10, 7 * 86_400),
        about: "the same for stores that fell silent together",
    },
    SettingInfo {
        name: "balance",
        unit: Unit::Switch,
        range: (0, 1),
        about: "whether data and leaders are spread evenly; lost replicas are always replaced",
    },
    SettingInfo {
        name: BALANCE_OFF_FOR,
        unit: Unit::Seconds,
        range: (0, 7 * 86_400),
        about: "for how long from now on nothing is spread, whatever `balance` is",
    },
    SettingInfo {
        name: "space_tolerance",
        unit: Unit::Percent,
        range: (1, 100),
        about: "how much emptier a store must be to get data from a fuller one",
    },
    SettingInfo {
        name: "leader_tolerance",
        unit: Unit::Percent,
        range: (0, 100),
        about: "by how much the numbers of leaders of two stores may differ",
    },
    SettingInfo {
        name: "slow_call_after",
        unit: Unit::Milliseconds,
        range: (0, 600_000),
        about: "a call that takes longer is logged by its store; 0 logs none",
    },
    SettingInfo {
        name: SPLIT_BY_LOAD,
        unit: Unit::Switch,
        range: (0, 1),
        about: "whether busy regions are split; while it is not set, transactional ones are",
    },
    SettingInfo {
        name: "split_load",
        unit: Unit::Percent,
        range: (1, 100),
        about: "how much of a busy core's time a region may take before it is split",
    },
    SettingInfo {
        name: "load_tolerance",
        unit: Unit::Percent,
        range: (1, 100),
        about: "by how many points a store's cores may be busier than the cluster's mean",
    },
    SettingInfo {
        name: "merge",
        unit: Unit::Switch,
        range: (0, 1),
        about: "whether small, cold regions merge again that were split by size or by load",
    },
    SettingInfo {
        name: "merge_after",
        unit: Unit::Seconds,
        range: (1, 7 * 86_400),
        about: "how long regions that were split by load must be cold before they merge",
    },
    SettingInfo {
        name: "hold_max",
        unit: Unit::Seconds,
        range: (0, 30 * 86_400),
        about: "up to which age a program may hold a snapshot beyond the retention",
    },
];

/// Why a setting was not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SettingError {
    /// There is no such setting.
    #[error("there is no setting {0}")]
    Unknown(String),
    /// The value is too small or too large.
    #[error("{name} is from {min} to {max}, not {value}")]
    OutOfRange {
        /// The setting.
        name: &'static str,
        /// Its least value.
        min: u64,
        /// Its greatest value.
        max: u64,
        /// What was asked for.
        value: u64,
    },
}

/// What is set for the whole cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the settings are independent")]
pub struct Settings {
    /// How many stores keep a copy of each region, if there are as many. Default 3. 0 leaves the
    /// placement to the administrator. PD: `max-replicas`.
    pub replicas: usize,
    /// How long a store may be silent before its replicas are replaced. Default 5 min. Too short:
    /// the data of a store that restarts is copied for nothing. Too long: a second loss may come
    /// first. PD: `max-store-down-time`.
    pub store_down_after: Duration,
    /// The same for stores that fell silent together: all of one failure domain, or a third of the
    /// cluster. Default 30 min. Power and switches usually come back.
    pub domain_down_after: Duration,
    /// Whether data and leaders are balanced. Default yes. Lost replicas are always replaced.
    pub balance: bool,
    /// For how long nothing is balanced, whatever `balance` says. Default 0.
    pub balance_off_for: Duration,
    /// How much emptier a store must be to get data from a fuller one, in percent. Default 10. Too
    /// low: data moves to and fro. PD: `tolerant-size-ratio`.
    pub space_tolerance_percent: u64,
    /// By how much the leaders of two stores may differ, in percent of the mean. Default 5.
    pub leader_tolerance_percent: u64,
    /// The size at which a region is split, in bytes. Default 256 MiB. Stores whose data differs by
    /// less are as good as equal.
    pub split_size_bytes: u64,
    /// Labels that say where a store stands, the widest failure domain first. Default zone, rack,
    /// host. Voters of a region are kept apart by them.
    pub location_labels: Vec<String>,
    /// Stores log calls that take longer. Default 1 s; 0 logs none. Too short: the log is full of
    /// lines, at most ten a second for each core. Too long: it does not tell why callers wait.
    pub slow_call_after: Duration,
    /// Whether raw regions are split by load. Default yes, unless the cluster is older than such
    /// splits: its programs may rely on batches whose keys have always been in one region.
    pub splits_raw: bool,
    /// Whether transactional regions are split by load. Default yes.
    pub splits_transactional: bool,
    /// The share of a core from which a region is split, in percent. Default 25. Too low: many
    /// small regions. Too high: cores are unevenly busy. TiKV:
    /// `region-cpu-overload-threshold-ratio`.
    pub split_load_percent: u64,
    /// By how much a store's cores may be busier than the mean, in percent of a core. Default 15.
    /// Too low: leaders move to and fro. Too high: one store limits the cluster.
    pub load_tolerance_percent: u64,
    /// Whether regions merge by themselves. Default yes.
    pub merges: bool,
    /// How long regions that were split by load must be cold before they merge. Default 10 min. Too
    /// short: a load that pauses has to be split again. Too long: more regions than are needed. PD:
    /// `split-merge-interval`.
    pub merge_after: Duration,
    /// Up to which age a program may hold a snapshot. Default 1 h. Too short: long scans fail. Too
    /// long: one forgotten hold fills the disks with old versions.
    pub hold_max: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            replicas: 3,
            store_down_after: Duration::from_mins(5),
            domain_down_after: Duration::from_mins(30),
            balance: true,
            balance_off_for: Duration::ZERO,
            space_tolerance_percent: 10,
            leader_tolerance_percent: 5,
            split_size_bytes: 256 << 20,
            location_labels: ["zone", "rack", "host"].map(str::to_owned).to_vec(),
            slow_call_after: Duration::from_secs(1),
            splits_raw: true,
            splits_transactional: true,
            split_load_percent: 25,
            load_tolerance_percent: 15,
            merges: true,
            merge_after: Duration::from_mins(10),
            hold_max: Duration::from_hours(1),
        }
    }
}

impl Settings {
    /// The value of a setting of [`SETTINGS`]. `None` if there is none of this name.
    pub fn get(&self, name: &str) -> Option<u64> {
        Some(match name {
            "store_down_after" => self.store_down_after.as_secs(),
            "domain_down_after" => self.domain_down_after.as_secs(),
            "balance" => u64::from(self.balance),
            BALANCE_OFF_FOR => self.balance_off_for.as_secs(),
            "space_tolerance" => self.space_tolerance_percent,
            "leader_tolerance" => self.leader_tolerance_percent,
            "slow_call_after" => {
                u64::try_from(self.slow_call_after.as_millis()).unwrap_or(u64::MAX)
            }
            SPLIT_BY_LOAD => u64::from(self.splits_raw),
            "split_load" => self.split_load_percent,
            "load_tolerance" => self.load_tolerance_percent,
            "merge" => u64::from(self.merges),
            "merge_after" => self.merge_after.as_secs(),
            "hold_max" => self.hold_max.as_secs(),
            _ => return None,
        })
    }

    /// Changes a setting of [`SETTINGS`].
    ///
    /// # Errors
    /// If there is no such setting, or if the value is out of its range. Nothing has changed then.
    pub fn set(&mut self, name: &str, value: u64) -> Result<(), SettingError> {
        check(name, value)?;
        match name {
            "store_down_after" => self.store_down_after = Duration::from_secs(value),
            "domain_down_after" => self.domain_down_after = Duration::from_secs(value),
            "balance" => self.balance = value == 1,
            BALANCE_OFF_FOR => self.balance_off_for = Duration::from_secs(value),
            "space_tolerance" => self.space_tolerance_percent = value,
            "leader_tolerance" => self.leader_tolerance_percent = value,
            "slow_call_after" => self.slow_call_after = Duration::from_millis(value),
            SPLIT_BY_LOAD => [self.splits_raw, self.splits_transactional] = [value == 1; 2],
            "split_load" => self.split_load_percent = value,
            "load_tolerance" => self.load_tolerance_percent = value,
            "merge" => self.merges = value == 1,
            "merge_after" => self.merge_after = Duration::from_secs(value),
            "hold_max" => self.hold_max = Duration::from_secs(value),
            _ => return Err(SettingError::Unknown(name.to_owned())),
        }
        Ok(())
    }
}

/// Refuses an unknown name, and a value outside of its range.
fn check(name: &str, value: u64) -> Result<(), SettingError> {
    let info = SETTINGS.iter().find(|info| info.name == name);
    let info = info.ok_or_else(|| SettingError::Unknown(name.to_owned()))?;
    let (min, max) = info.range;
    if !(min..=max).contains(&value) {
        return Err(SettingError::OutOfRange { name: info.name, min, max, value });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_can_be_changed_within_its_range() {
        let mut settings = Settings::default();
        for info in SETTINGS {
            let (min, max) = info.range;
            for value in [min, max] {
                assert_eq!(settings.set(info.name, value), Ok(()), "{}", info.name);
                assert_eq!(settings.get(info.name), Some(value), "{}", info.name);
            }
            let error = settings.set(info.name, max + 1).unwrap_err();
            assert!(matches!(error, SettingError::OutOfRange { .. }), "{error}");
            assert_eq!(settings.get(info.name), Some(max), "nothing has changed");
        }
        let unknown = settings.set("speed", 1).unwrap_err();
        assert_eq!(unknown.to_string(), "there is no setting speed");
    }
}
