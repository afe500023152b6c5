//! Rates and percentiles of transactions, from the counters that `/metrics` has as `pinion_txn_…`.

use super::calls::{Calls, time_between};
use super::keys::Keys;
use super::model::{self, Store, float};
use super::round::Round;
use pinion_capnp::admin::ContendedKey;
use pinion_client::{StoreId, StoreLoad};

/// Contended keys in a view.
const KEYS_MAX: usize = 8;

/// The transactions and the forwarded calls of some time. All figures are rates.
#[derive(Default)]
struct Rates {
    commits: Calls,
    aborts: f64,
    conflicts: f64,
    retries: f64,
    lock_waits: f64,
    deadlocks: f64,
    forwarded: f64,
}

/// Sets the rate of each store's forwarded calls, and returns the transactions of all stores that
/// have counted them both times.
pub(super) fn between(
    previous: &Round,
    round: &Round,
    stores: &mut [Store],
) -> Option<model::Transactions> {
    let of = |store| Rates::between(previous.loads.get(&store)?, round.loads.get(&store)?);
    let mut all = None::<Rates>;
    for store in stores {
        let Some(rates) = of(StoreId(store.id)) else { continue };
        store.forwarded = Some(rates.forwarded);
        all.get_or_insert_default().add(&rates);
    }
    all.map(|all| model::Transactions {
        commits: all.commits.rate,
        aborts: all.aborts,
        conflicts: all.conflicts,
        retries: all.retries,
        lock_waits: all.lock_waits,
        deadlocks: all.deadlocks,
        latency_us: all.commits.latency_us(),
    })
}

/// The most contended keys of all stores.
pub(super) fn contended_keys(round: &Round, keys: Keys) -> Vec<model::ContendedKey> {
    let all = round.loads.values().flat_map(|load| &load.contended_keys).cloned().collect();
    let shown = |it: &ContendedKey| model::ContendedKey {
        key: keys.show(&it.key, ""),
        conflicts: it.conflicts,
        lock_waits: it.lock_waits,
        waited_seconds: it.waited.as_secs_f64(),
    };
    ContendedKey::ranked(all, KEYS_MAX).iter().map(shown).collect()
}

impl Rates {
    /// The rates of a store between two of its answers, without the cores that have stalled in
    /// either. `None` if the store has restarted, or counts no transactions.
    fn between(earlier: &StoreLoad, later: &StoreLoad) -> Option<Self> {
        let time = time_between(earlier, later)?;
        let rate =
            |before: u64, after: u64| Some(float(after.checked_sub(before)?) / time.as_secs_f64());
        let mut sum = None::<Self>;
        for (before, after) in earlier.cores.iter().zip(&later.cores) {
            let (Some(old), Some(new)) = (&before.transactions, &after.transactions) else {
                continue;
            };
            let mut commits = Calls::default();
            commits.add_between([&old.commits, &new.commits], &later.bucket_ends, time)?;
            sum.get_or_insert_default().add(&Self {
                commits,
                aborts: rate(old.aborts, new.aborts)?,
                conflicts: rate(old.conflicts, new.conflicts)?,
                retries: rate(old.retries, new.retries)?,
                lock_waits: rate(old.lock_waits, new.lock_waits)?,
                deadlocks: rate(old.deadlocks, new.deadlocks)?,
                forwarded: rate(before.forwarded, after.forwarded)?,
            });
        }
        sum
    }

    fn add(&mut self, other: &Self) {
        self.commits.add(&other.commits);
        self.aborts += other.aborts;
        self.conflicts += other.conflicts;
        self.retries += other.retries;
        self.lock_waits += other.lock_waits;
        self.deadlocks += other.deadlocks;
        self.forwarded += other.forwarded;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_capnp::admin::TxnCounts;
    use pinion_client::CoreLoad;
    use std::time::Duration;

    /// Each core has as many commits as conflicts. One without a count does not tell.
    fn answer(uptime_seconds: u64, counts: &[Option<u64>]) -> StoreLoad {
        let mut load = StoreLoad::default();
        load.uptime = Duration::from_secs(uptime_seconds);
        for count in counts {
            let mut core = CoreLoad::default();
            core.transactions = count.map(|count| {
                let mut counts = TxnCounts::default();
                counts.commits.buckets.push(count);
                counts.conflicts = count;
                counts
            });
            load.cores.push(core);
        }
        load
    }

    #[test]
    fn a_core_that_returns_makes_no_spike() {
        let earlier = answer(10, &[Some(100), None]);
        let rates = Rates::between(&earlier, &answer(12, &[Some(120), Some(9000)])).unwrap();
        assert_eq!((rates.commits.rate, rates.conflicts), (10.0, 10.0));
    }

    #[test]
    fn an_older_store_and_a_restart_give_no_rates() {
        assert!(Rates::between(&answer(1, &[None]), &answer(2, &[None])).is_none());
        assert!(Rates::between(&answer(1, &[Some(5)]), &answer(2, &[Some(4)])).is_none());
    }
}
