//! The settings that were added after [`Settings`](super::Settings), which gets no new fields.

use super::{SettingError, SettingInfo, Unit, check};
use std::time::Duration;

/// The name of the setting that switches splits by load.
pub const SPLIT_BY_LOAD: &str = "split_by_load";

/// The settings of [`MoreSettings`].
pub const MORE_SETTINGS: &[SettingInfo] = &[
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
];

/// More of what is set for the whole cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MoreSettings {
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
}

impl Default for MoreSettings {
    fn default() -> Self {
        Self {
            splits_raw: true,
            splits_transactional: true,
            split_load_percent: 25,
            load_tolerance_percent: 15,
            merges: true,
            merge_after: Duration::from_mins(10),
        }
    }
}

impl MoreSettings {
    /// The value of a setting of [`MORE_SETTINGS`]. `None` if there is none of this name.
    pub fn get(&self, name: &str) -> Option<u64> {
        Some(match name {
            SPLIT_BY_LOAD => u64::from(self.splits_raw),
            "split_load" => self.split_load_percent,
            "load_tolerance" => self.load_tolerance_percent,
            "merge" => u64::from(self.merges),
            "merge_after" => self.merge_after.as_secs(),
            _ => return None,
        })
    }

    /// Changes a setting of [`MORE_SETTINGS`].
    ///
    /// # Errors
    /// If there is no such setting, or if the value is out of its range. Nothing has changed then.
    pub fn set(&mut self, name: &str, value: u64) -> Result<(), SettingError> {
        check(MORE_SETTINGS, name, value)?;
        match name {
            SPLIT_BY_LOAD => [self.splits_raw, self.splits_transactional] = [value == 1; 2],
            "split_load" => self.split_load_percent = value,
            "load_tolerance" => self.load_tolerance_percent = value,
            "merge" => self.merges = value == 1,
            "merge_after" => self.merge_after = Duration::from_secs(value),
            _ => return Err(SettingError::Unknown(name.to_owned())),
        }
        Ok(())
    }
}
