//! Finds the settings that other settings override. The defaults alone give no warning.

use super::plan;
use crate::config::{Config, Cpus, LastLevelCompression, LimitsSection, RaftSection};
use pinion_console::size::Size;
use pinion_types::CoreId;

/// One warning for each override. The settings must be valid.
pub(super) fn warnings(config: &Config) -> Vec<String> {
    [of_retention(config), by_memory(config), by_wider_bounds(config)].concat()
}

fn of_retention(config: &Config) -> Vec<String> {
    let Some(retention) = config.retention() else { return Vec::new() };
    let (replay, retain) = (config.log.replay_max, config.log.retain_max);
    let warning = |cause: String, kept: &str| {
        format!("{cause} overrides log.retain_max = {retain}: {kept} for a store that is away")
    };
    let cause = format!("log.replay_max = {replay}");
    if retention.bytes_max == 0 {
        return vec![warning(cause, "below its default, it leaves no log")];
    }
    let mut warnings = Vec::new();
    if retention.is_within_replay && replay <= retain {
        warnings.push(warning(cause, "a core keeps no more"));
    }
    let causes = [
        retention.region_entries_max.map(|max| format!("raft.log_entries_max = {max}")),
        (retention.region_bytes_max.map(Size).filter(|max| *max < retain))
            .map(|max| format!("raft.log_size_max = {max}")),
    ];
    warnings.extend(causes.into_iter().flatten().map(|it| warning(it, "a region keeps no more")));
    warnings
}

/// The defaults of these settings are meant to shrink with the memory.
fn by_memory(config: &Config) -> Vec<String> {
    let (limits, usual) = (&config.limits, LimitsSection::default());
    let memtable = plan::engine(config, CoreId(0)).tree.memtable_bytes;
    let (calls, message) =
        (plan::shard(config).admission.bytes_max, plan::message_bytes_max(config));
    let mut warnings = Vec::new();
    for (name, set, default, used) in [
        ("tree.memtable_size", config.tree.memtable_size, Size(0), memtable),
        ("limits.inflight_bytes_max", limits.inflight_bytes_max, usual.inflight_bytes_max, calls),
        ("limits.message_max", limits.message_max, usual.message_max, message),
    ] {
        if set != default && used < set.bytes() {
            warnings.push(format!(
                "memory = {}M overrides {name} = {set}: the budget of a core is {}M",
                config.memory_bytes().0 >> 20,
                used >> 20
            ));
        }
    }
    warnings
}

/// A setting of a whole, such as a core, wins over that of a part, such as a region.
fn by_wider_bounds(config: &Config) -> Vec<String> {
    let Config { log, tree, raft, limits, .. } = config;
    let mut warnings = Vec::new();
    if !tree.compress && tree.last_level_compression != LastLevelCompression::Auto {
        let text = "tree.compress = false overrides tree.last_level_compression";
        warnings.push(format!("{text}: no level is compressed"));
    }
    for (name, set, default) in [
        ("tree.memtable_size", tree.memtable_size, Size(0)),
        ("raft.log_size_max", raft.log_size_max, RaftSection::default().log_size_max),
    ] {
        if set != default && set > log.replay_max {
            warnings.push(format!(
                "log.replay_max = {} overrides {name} = {set}: it bounds all regions of a core",
                log.replay_max
            ));
        }
    }
    let (all, each) = (raft.store_snapshot_rate, raft.snapshot_rate);
    if all.0 > 0 && all < each {
        warnings.push(format!(
            "raft.store_snapshot_rate = {all} overrides raft.snapshot_rate = {each}: it bounds all \
             snapshots of the store"
        ));
    }
    let (all, each) = (limits.inflight_calls_max, limits.connection_calls_max);
    if all < each {
        warnings.push(format!(
            "limits.inflight_calls_max = {all} overrides limits.connection_calls_max = {each}: it \
             bounds all connections of a core"
        ));
    }
    let cores = config.core_count();
    if let Cpus::List(list) = &config.cpus
        && list.len() > cores
    {
        warnings.push(format!("cores = {cores} overrides cpus: {:?} are not used", &list[cores..]));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warnings_of(text: &str) -> Vec<String> {
        warnings(&Config::from_toml(&format!("cores = 2\nmemory = '256M'\n{text}")).unwrap())
    }

    #[test]
    fn an_override_names_both_settings() {
        for (text, other) in [
            ("log.replay_max = '128M'", "log.retain_max"),
            ("log.replay_max = '1G'", "log.retain_max"),
            ("raft.log_entries_max = 99", "log.retain_max"),
            ("raft.log_size_max = '1M'", "log.retain_max"),
            ("raft.log_size_max = '1G'\nlog.retain_max = 0", "log.replay_max"),
            ("tree.memtable_size = '64M'", "memory"),
            ("limits.inflight_bytes_max = '1G'", "memory"),
            ("limits.message_max = '64M'", "memory"),
            ("tree.last_level_compression = 'zstd'\ntree.compress = false", "tree.compress"),
            ("raft.store_snapshot_rate = '1M'", "raft.snapshot_rate"),
            ("limits.inflight_calls_max = 9", "limits.connection_calls_max"),
            ("cpus = '0-2'", "cores"),
        ] {
            let (found, (name, _)) = (warnings_of(text), text.split_once(' ').unwrap());
            let names_both = matches!(&found[..], [it] if it.contains(name) && it.contains(other));
            assert!(names_both, "{text}: {found:?}");
        }
    }

    #[test]
    fn settings_that_take_effect_give_no_warning() {
        for text in [
            "",
            "log.replay_max = '128M'\nlog.retain_max = 0",
            "log.replay_max = '16G'",
            "tree.memtable_size = '4M'",
            "tree.compress = false",
            "raft.store_snapshot_rate = '100M'",
        ] {
            assert_eq!(warnings_of(text), [""; 0], "{text}");
        }
    }
}
