//! The call with which a store tells what its cores and replicas do.

use super::{ContendedKey, TxnCounts, schema};
use crate::Refusal;
use crate::convert::{DecodeError, check_length, list_length, text};
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;
use pinion_scheduler::load::{HotKey, Load};
use pinion_types::{CoreId, RegionId, StoreId};
use std::time::Duration;

/// Cores, kinds of calls, and buckets of an answer, each at most.
const ENTRIES_MAX: u32 = 1024;

/// Asks a store for its load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AskLoad;

/// What a store's cores and replicas do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreLoad {
    /// The store.
    pub store: StoreId,
    /// How long it had been serving when the calls were counted.
    pub uptime: Duration,
    /// The longest time in each of [`CallTimes::buckets`] but the last, which has no end.
    pub bucket_ends: Vec<Duration>,
    /// All cores, in their order.
    pub cores: Vec<CoreLoad>,
    /// The replicas with load, the busiest first.
    pub replicas: Vec<ReplicaLoad>,
    /// The keys with the most conflicts and lock waits, in that order.
    pub contended_keys: Vec<ContendedKey>,
}

impl StoreLoad {
    /// Replicas of an answer at most.
    pub const REPLICAS_MAX: usize = 16_384;
}

/// What a core does.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CoreLoad {
    /// The core.
    pub core: CoreId,
    /// Whether it has failed to answer within a second. `calls` is empty then.
    pub is_stalled: bool,
    /// Microseconds a second in which it runs or waits for a processor.
    pub busy_us: u64,
    /// Microseconds a second in which it runs.
    pub processor_us: u64,
    /// Its calls since the start, as in the metric `pinion_call_seconds`.
    pub calls: Vec<CallTimes>,
    /// Its transactions. `None` if it has stalled.
    pub transactions: Option<TxnCounts>,
    /// The calls that it has passed on to leaders since the start. Valid with `transactions`.
    pub forwarded: u64,
}

/// How long the calls of one kind have taken.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CallTimes {
    /// The kind, such as `raw_get`.
    pub call: String,
    /// The number of calls in each bucket: see [`StoreLoad::bucket_ends`].
    pub buckets: Vec<u64>,
    /// The time of all calls together.
    pub sum: Duration,
}

impl CallTimes {
    /// The number of calls.
    pub fn count(&self) -> u64 {
        self.buckets.iter().copied().fold(0, u64::saturating_add)
    }
}

/// What a replica does.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicaLoad {
    /// Its region.
    pub region: RegionId,
    /// Its core.
    pub core: CoreId,
    /// Whether it leads the region.
    pub is_leader: bool,
    /// Its load.
    pub load: Load,
    /// The key that gets most of its calls, if that gets a fifth of them.
    pub hot_key: Option<HotKey>,
}

impl Call for AskLoad {
    type Params = schema::admin::load_params::Owned;
    type Answer = StoreLoad;

    fn write(&self, _: schema::admin::load_params::Builder<'_>) {}

    fn read(
        _: schema::admin::load_params::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(Self)
    }
}

impl Answer for StoreLoad {
    type Results = schema::store_load::Owned;

    fn write(&self, mut results: schema::store_load::Builder<'_>) {
        results.set_store_id(self.store.0);
        results.set_uptime_ns(nanos(self.uptime));
        let mut ends = results.reborrow().init_bucket_ends_ns(list_length(self.bucket_ends.len()));
        for (index, end) in (0..).zip(&self.bucket_ends) {
            ends.set(index, nanos(*end));
        }
        let mut cores = results.reborrow().init_cores(list_length(self.cores.len()));
        for (index, core) in (0..).zip(&self.cores) {
            write_core(cores.reborrow().get(index), core);
        }
        let count = list_length(self.contended_keys.len());
        let mut keys = results.reborrow().init_contended_keys(count);
        for (index, key) in (0..).zip(&self.contended_keys) {
            key.write(keys.reborrow().get(index));
        }
        let mut replicas = results.init_replicas(list_length(self.replicas.len()));
        for (index, replica) in (0..).zip(&self.replicas) {
            let mut there = replicas.reborrow().get(index);
            there.set_region_id(replica.region.0);
            there.set_core(replica.core.0);
            there.set_is_leader(replica.is_leader);
            if let Some(hot) = &replica.hot_key {
                there.set_hot_key(&hot.key);
                there.set_hot_key_percent(hot.percent);
            }
            write_load(there.init_load(), replica.load);
        }
    }

    fn read(results: schema::store_load::Reader<'_>) -> Result<Result<Self, Refusal>, DecodeError> {
        let (ends, cores) = (results.get_bucket_ends_ns()?, results.get_cores()?);
        let replicas = results.get_replicas()?;
        check_length("the number of buckets", ends.len(), ENTRIES_MAX)?;
        check_length("the number of cores", cores.len(), ENTRIES_MAX)?;
        check_length("the number of replicas", replicas.len(), list_length(Self::REPLICAS_MAX))?;
        let keys = results.get_contended_keys()?;
        check_length("the number of contended keys", keys.len(), ENTRIES_MAX)?;
        Ok(Ok(Self {
            store: StoreId(results.get_store_id()),
            uptime: Duration::from_nanos(results.get_uptime_ns()),
            bucket_ends: ends.iter().map(Duration::from_nanos).collect(),
            cores: cores.iter().map(read_core).collect::<Result<_, _>>()?,
            replicas: replicas.iter().map(read_replica).collect::<Result<_, _>>()?,
            contended_keys: keys.iter().map(ContendedKey::read).collect::<Result<_, _>>()?,
        }))
    }

    fn words(&self) -> usize {
        let calls: usize = self.cores.iter().map(|core| core.calls.len() + 2).sum();
        let keys: usize = self.contended_keys.iter().map(|it| it.key.len() / 8 + 5).sum();
        calls * (self.bucket_ends.len() + 8) + 8 * self.replicas.len() + keys
    }
}

pub(super) fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

fn write_core(mut there: schema::store_load::core_load::Builder<'_>, core: &CoreLoad) {
    there.set_core(core.core.0);
    there.set_is_stalled(core.is_stalled);
    there.set_busy_us(core.busy_us);
    there.set_processor_us(core.processor_us);
    there.set_forwarded(core.forwarded);
    if let Some(counts) = &core.transactions {
        counts.write(there.reborrow().init_transactions());
    }
    let mut calls = there.init_calls(list_length(core.calls.len()));
    for (index, times) in (0..).zip(&core.calls) {
        write_times(calls.reborrow().get(index), times);
    }
}

pub(super) fn write_times(
    mut there: schema::store_load::call_times::Builder<'_>,
    times: &CallTimes,
) {
    there.set_call(times.call.as_str());
    there.set_sum_ns(nanos(times.sum));
    let mut buckets = there.init_buckets(list_length(times.buckets.len()));
    for (index, count) in (0..).zip(&times.buckets) {
        buckets.set(index, *count);
    }
}

pub(super) fn read_times(
    there: schema::store_load::call_times::Reader<'_>,
) -> Result<CallTimes, DecodeError> {
    let buckets = there.get_buckets()?;
    check_length("the number of buckets", buckets.len(), ENTRIES_MAX)?;
    Ok(CallTimes {
        call: text(there.get_call()?),
        buckets: buckets.iter().collect(),
        sum: Duration::from_nanos(there.get_sum_ns()),
    })
}

fn read_core(there: schema::store_load::core_load::Reader<'_>) -> Result<CoreLoad, DecodeError> {
    let calls = there.get_calls()?;
    check_length("the number of kinds of calls", calls.len(), ENTRIES_MAX)?;
    let transactions = there.has_transactions().then(|| TxnCounts::read(there.get_transactions()?));
    Ok(CoreLoad {
        core: CoreId(there.get_core()),
        is_stalled: there.get_is_stalled(),
        busy_us: there.get_busy_us(),
        processor_us: there.get_processor_us(),
        calls: calls.iter().map(read_times).collect::<Result<_, _>>()?,
        transactions: transactions.transpose()?,
        forwarded: there.get_forwarded(),
    })
}

fn read_replica(
    there: schema::store_load::replica::Reader<'_>,
) -> Result<ReplicaLoad, DecodeError> {
    let mut hot = HotKey::default();
    (hot.key, hot.percent) = (there.get_hot_key()?.to_vec(), there.get_hot_key_percent());
    Ok(ReplicaLoad {
        region: RegionId(there.get_region_id()),
        core: CoreId(there.get_core()),
        is_leader: there.get_is_leader(),
        load: read_load(there.get_load()?),
        hot_key: there.has_hot_key().then_some(hot),
    })
}

/// Writes the load of a replica or a region.
pub fn write_load(mut there: schema::store_load::rates::Builder<'_>, load: Load) {
    there.set_processor_us(load.processor_us);
    there.set_serving_us(load.serving_us);
    there.set_reads(load.reads);
    there.set_writes(load.writes);
}

/// Reads the load of a replica or a region.
pub fn read_load(there: schema::store_load::rates::Reader<'_>) -> Load {
    let mut load = Load::default();
    (load.processor_us, load.serving_us) = (there.get_processor_us(), there.get_serving_us());
    (load.reads, load.writes) = (there.get_reads(), there.get_writes());
    load
}
