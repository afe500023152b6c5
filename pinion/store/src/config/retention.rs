//! What the settings let a core keep for stores that are behind.

use super::{Config, LogSection, RaftSection};
use pinion_shard::Retention;

impl Config {
    /// A bound of the log that the user has changed holds for retained entries too. The log itself
    /// uses all of a lowered `log.replay_max`. `None` turns the archive off.
    pub(crate) fn retention(&self) -> Option<Retention> {
        let (log, raft) = (LogSection::default(), RaftSection::default());
        let changed = |value: u64, default: u64| (value != default).then_some(value);
        let bytes_max = self.log.retain_max.0;
        (bytes_max > 0).then_some(Retention {
            bytes_max: if self.log.replay_max.0 < log.replay_max.0 { 0 } else { bytes_max },
            is_within_replay: self.log.replay_max.0 > log.replay_max.0,
            region_entries_max: changed(self.raft.log_entries_max, raft.log_entries_max),
            region_bytes_max: changed(self.raft.log_size_max.0, raft.log_size_max.0),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_bounds_that_the_user_has_changed_limit_what_is_retained() {
        let free = Retention { bytes_max: 8 << 30, ..Retention::default() };
        for (text, expected) in [
            ("", Some(free)),
            ("log.retain_max = 0", None),
            ("log.replay_max = '128M'", Some(Retention::default())),
            ("log.replay_max = '1G'", Some(Retention { is_within_replay: true, ..free })),
            ("raft.log_entries_max = 99", Some(Retention { region_entries_max: Some(99), ..free })),
            (
                "raft.log_size_max = '1M'",
                Some(Retention { region_bytes_max: Some(1 << 20), ..free }),
            ),
        ] {
            assert_eq!(Config::from_toml(text).unwrap().retention(), expected, "{text}");
        }
    }
}
