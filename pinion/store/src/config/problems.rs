//! Checks of the settings.

use super::{CORES_MAX, Config, Cpus, MEMORY_PER_CORE_MIN, REPLICAS_MAX, processors_rounded_up};
use pinion_console::size::Size;

/// Bytes that a key may be allowed to have: with what stands before and behind it, and encoded for
/// transactions, a table must take it.
const KEY_MAX: u64 = pinion_capnp::limits::KEY_BYTES_MAX as u64;
/// Bytes of the values of an answer at most. Cap'n Proto's libraries read messages of up to 64 MiB.
const ANSWER_MAX: u64 = 60 << 20;
const _: () = assert!((KEY_MAX / 8 + 1) * 9 + 16 <= pinion_engine::table::KEY_LEN_MAX as u64);

impl Config {
    /// Returns all problems of the settings. The list is empty if they are valid.
    pub(crate) fn problems(&self) -> Vec<String> {
        let mut problems = self.problems_anywhere();
        problems.extend(self.processor_problem());
        problems
    }

    /// Why this machine cannot pin the cores.
    pub(crate) fn processor_problem(&self) -> Option<String> {
        let (cores, processors) = (self.core_count(), processors_rounded_up());
        (cores > processors && self.cpus != Cpus::None).then(|| {
            format!(
                "cores is {cores}, and this process may use {processors} processors: use fewer \
                 cores, or set cpus to none"
            )
        })
    }

    /// The problems that the settings have on every machine, apart from those of the ports.
    pub(crate) fn problems_anywhere(&self) -> Vec<String> {
        let mut problems = Vec::new();
        let mut demand = |holds: bool, problem: String| {
            if !holds {
                problems.push(problem);
            }
        };
        let cores = self.core_count();
        demand(cores <= CORES_MAX, format!("cores is {cores}: 1 to {CORES_MAX} are allowed"));
        let least = self.memory_min();
        demand(
            self.memory_bytes() >= least,
            format!(
                "memory is {}: {cores} cores need at least {least} ({MEMORY_PER_CORE_MIN} each)",
                self.memory
            ),
        );
        demand(
            self.replicas <= REPLICAS_MAX,
            format!("replicas is {}: 0 to {REPLICAS_MAX} are allowed", self.replicas),
        );
        if let Some(host) = &self.advertise {
            demand(
                host.parse::<std::net::IpAddr>().is_ok()
                    || !(host.is_empty() || host.contains([':', '/', ' ', ','])),
                format!("advertise is {host:?}: a host's name or IP address, without a port"),
            );
        }
        if let Cpus::List(list) = &self.cpus {
            demand(
                list.len() >= cores,
                format!("cpus names {} processors for {cores} cores", list.len()),
            );
        }
        let rate = self.scrub.rate;
        demand(
            rate.0 == 0 || rate.0 >= 64 << 10,
            format!("scrub.rate is {rate}: 0, which turns the scrub off, or at least 64K"),
        );
        demand(
            self.scrub.interval_seconds > 0,
            "scrub.interval_seconds is 0: at least 1; scrub.rate turns the scrub off".to_owned(),
        );
        problems.extend(self.storage_problems());
        problems.extend(self.raft_problems());
        problems.extend(self.limits_problems());
        problems
    }

    fn storage_problems(&self) -> Vec<String> {
        let (log, limits) = (&self.log, &self.limits);
        let mut problems = Vec::new();
        let mut demand = |holds: bool, problem: String| {
            if !holds {
                problems.push(problem);
            }
        };
        demand(
            log.segment_size.0 >= 1 << 20
                && log.segment_size.0 >= limits.value_max.0.saturating_mul(4),
            format!(
                "log.segment_size is {}: at least 1M and four times limits.value_max",
                log.segment_size
            ),
        );
        demand(
            log.segment_size.0.is_multiple_of(4096),
            "log.segment_size is not a multiple of 4096".to_owned(),
        );
        demand(
            (1..=32).contains(&log.groups_in_flight),
            "log.groups_in_flight: 1 to 32 are allowed".to_owned(),
        );
        demand(
            log.replay_max.0 >= log.segment_size.0.saturating_mul(2),
            format!(
                "log.replay_max is {}: at least two segments ({} each)",
                log.replay_max, log.segment_size
            ),
        );
        demand(
            (1 << 10..=1 << 20).contains(&self.tree.block_size.0),
            format!("tree.block_size is {}: 1K to 1M are allowed", self.tree.block_size),
        );
        let region = &self.region;
        demand(
            region.split_size.0 == 0 || region.split_size.0 >= 1 << 20,
            format!("region.split_size is {}: 0, or at least 1M", region.split_size),
        );
        demand(
            region.split_keys == 0 || region.split_keys >= 1000,
            format!("region.split_keys is {}: 0, or at least 1000", region.split_keys),
        );
        demand(
            self.txn.retention_seconds >= 10,
            format!("txn.retention_seconds is {}: at least 10", self.txn.retention_seconds),
        );
        problems
    }

    fn raft_problems(&self) -> Vec<String> {
        let raft = &self.raft;
        let mut problems = Vec::new();
        let mut demand = |holds: bool, problem: String| {
            if !holds {
                problems.push(problem);
            }
        };
        demand(
            raft.log_entries_max >= 16,
            format!("raft.log_entries_max is {}: at least 16", raft.log_entries_max),
        );
        demand(
            raft.log_size_max.0 >= 64 << 10,
            format!("raft.log_size_max is {}: at least 64K", raft.log_size_max),
        );
        demand(
            raft.snapshot_rate.0 == 0 || raft.snapshot_rate.0 >= 1 << 20,
            format!(
                "raft.snapshot_rate is {}: 0, which is no bound, or at least 1M",
                raft.snapshot_rate
            ),
        );
        demand(
            raft.store_snapshot_rate.0 == 0 || raft.store_snapshot_rate.0 >= 1 << 20,
            format!("raft.store_snapshot_rate is {}: 0, or at least 1M", raft.store_snapshot_rate),
        );
        problems
    }

    fn limits_problems(&self) -> Vec<String> {
        let limits = &self.limits;
        let pair_bytes = limits.value_max.0.saturating_add(limits.key_max.0);
        let mut problems = Vec::new();
        let mut demand = |holds: bool, problem: String| {
            if !holds {
                problems.push(problem);
            }
        };
        demand(
            (1..=KEY_MAX).contains(&limits.key_max.0),
            format!("limits.key_max is {}: 1 to {}", limits.key_max, Size(KEY_MAX)),
        );
        demand(limits.value_max.0 >= 1, "limits.value_max is 0".to_owned());
        demand(
            limits.value_max.0.saturating_add(limits.scan_bytes_max.0) <= ANSWER_MAX,
            format!(
                "limits.value_max and limits.scan_bytes_max are more than {} together: clients \
                 could not read such an answer",
                Size(ANSWER_MAX)
            ),
        );
        demand(
            limits.message_max.0 >= pair_bytes.saturating_add(4096),
            format!(
                "limits.message_max is {}: a put of the largest key and value must fit",
                limits.message_max
            ),
        );
        demand(
            limits.inflight_bytes_max >= limits.message_max,
            format!(
                "limits.inflight_bytes_max is {}: the largest message must fit",
                limits.inflight_bytes_max
            ),
        );
        demand(limits.inflight_calls_max > 0, "limits.inflight_calls_max is 0".to_owned());
        demand(limits.connection_calls_max > 0, "limits.connection_calls_max is 0".to_owned());
        demand(
            (50..=100).contains(&limits.busy_percent),
            "limits.busy_percent: 50 to 100 are allowed".to_owned(),
        );
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{LimitsSection, RegionSection};

    #[test]
    fn every_bad_setting_is_named() {
        let config = Config { cores: CORES_MAX + 1, cpus: Cpus::None, ..Config::default() };
        assert!(config.problems()[0].starts_with("cores is 257"));
        let config = Config { cores: 2, cpus: Cpus::None, memory: Size(1), ..Config::default() };
        assert!(config.problems()[0].contains("at least 128M"));
        let cores = processors_rounded_up() + 1;
        let config = Config { cores, memory: Size(1 << 40), ..Config::default() };
        assert!(config.problems()[0].contains("set cpus to none"));
        let region = RegionSection { split_size: Size((1 << 20) - 1), split_keys: 999 };
        let problems = Config { cores: 1, region, ..Config::default() }.problems();
        assert!(
            problems[0].starts_with("region.split_size")
                && problems[1].starts_with("region.split_keys")
        );
        let region = RegionSection { split_size: Size(0), split_keys: 0 };
        assert_eq!(Config { cores: 1, region, ..Config::default() }.problems(), [""; 0]);
        let limits = |key_max| LimitsSection { key_max: Size(key_max), ..LimitsSection::default() };
        assert_eq!(
            Config { cores: 1, limits: limits(KEY_MAX), ..Config::default() }.problems(),
            [""; 0]
        );
        let problems =
            Config { cores: 1, limits: limits(KEY_MAX + 1), ..Config::default() }.problems();
        assert!(problems[0].starts_with("limits.key_max is 16385: 1 to 16K"), "{problems:?}");
        let config = Config { cores: 1, replicas: REPLICAS_MAX + 1, ..Config::default() };
        assert!(config.problems()[0].starts_with("replicas is 8"));
    }
}
