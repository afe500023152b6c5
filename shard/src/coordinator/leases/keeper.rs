//! The lease keeper's task: it reads the leases, counts their time, and ends them.
//!
//! A lease ends in two steps. One transaction deletes the grants of many leases. Then others
//! delete the keys of one, so a key that is locked or unavailable holds up no other lease.

use super::checkpointer::{self, Stored};
use super::cleaner::Cleaner;
use super::writer::{self, AT_ONCE, LeaseWriter};
use super::{BUSY, Keeper, WRITE_MAX};
use crate::coordinator::{Coordinator, SystemRegion, monotonic};
use futures_util::future::select;
use pinion_client::{At, Cluster, Error, Snapshot, TxnPair, TxnRange};
use pinion_runtime::Notify;
use pinion_runtime::time::timeout;
use pinion_runtime::{pause, sleep};
use pinion_txn::lease::LeaseId;
use pinion_txn::lease::record::{self, Grant, Record};
use pinion_txn::lease::table::LeaseTable;
use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// The delay before another try to start a keeper.
const RETRY_EVERY: Duration = Duration::from_millis(500);
/// How often a keeper looks for leases that are due: while it has none, and otherwise.
const IDLE_TICK: Duration = Duration::from_millis(500);
const TICK: Duration = Duration::from_millis(100);
/// The keeper lets no more leases expire while so many ends are unwritten.
const ENDING_MAX: usize = 4 * AT_ONCE;

/// Runs a keeper if the cluster has leases, and another one after each failure. It never returns.
pub(crate) async fn keep(coordinator: &Coordinator<impl SystemRegion>) {
    let (region, wanted) = (&coordinator.region, &coordinator.leases.wanted);
    // A new leader must first apply an entry of its term.
    timeout(TICK, wanted.wait()).await;
    loop {
        let has_leases =
            if region.serves() { coordinator.has_had_leases().await } else { Err(BUSY) };
        match has_leases {
            Ok(false) => {
                wanted.wait().await;
                continue;
            }
            Ok(true) => {
                if let Err(error) = Box::pin(run(coordinator)).await {
                    log::debug!("the lease keeper has stopped: {error}");
                }
                sleep(TICK).await;
            }
            Err(_) => {}
        }
        timeout(RETRY_EVERY, wanted.wait()).await;
    }
}

/// Refuses the keeper's waiting calls when its task ends or is dropped.
struct StopOnDrop<'a>(&'a Keeper);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.is_running.set(false);
        self.0.granting.take();
        self.0.settled.notify();
    }
}

async fn run(coordinator: &Coordinator<impl SystemRegion>) -> Result<(), Error> {
    let generation = coordinator.leases.generation.get();
    let cluster = coordinator.region.client().await?.with_timeout(WRITE_MAX).with_lease_records();
    cluster.find_leaders_of_leases().await;
    let fence = writer::write_epoch(&cluster).await?;
    coordinator.confirm_keeper(generation).await?;
    let stored = checkpointer::load(coordinator).await?;
    let is_adopted = stored.is_some();
    let (table, ended) = load(&cluster, stored.unwrap_or_default()).await?;
    let keeper = Rc::new(Keeper {
        generation,
        is_running: Cell::new(true),
        cluster,
        table: RefCell::new(table),
        ending: RefCell::default(),
        granting: RefCell::default(),
        more_to_write: Notify::default(),
        more_to_save: Notify::default(),
        settled: Notify::default(),
    });
    coordinator.leases.keeper.replace(Rc::downgrade(&keeper));
    let _stop = StopOnDrop(&keeper);
    let writer = LeaseWriter::new(&keeper, fence, ended);
    let cleaner = Cleaner::new(&keeper, &writer);
    let counting = count(coordinator, &keeper, &cleaner);
    let saving = checkpointer::run(coordinator, &keeper, is_adopted);
    select(select(pin!(counting), pin!(writer.run())), select(pin!(cleaner.run()), pin!(saving)))
        .await;
    Ok(())
}

/// The leases that live, and those that have ended and still have keys.
async fn load(cluster: &Cluster, stored: Stored) -> Result<(LeaseTable, Vec<LeaseId>), Error> {
    let snapshot = cluster.with_lease_records().snapshot(At::Now).await?;
    let grants = scan(&snapshot, Record::Grant).await?;
    let counts = scan(&snapshot, Record::Count).await?;
    let Stored { clock, mut checkpoints } = stored;
    let mut table = LeaseTable::resume(clock, monotonic());
    for TxnPair { key, value, commit_ts } in &grants {
        let Some(Record::Grant(id)) = Record::parse(key) else { continue };
        match Grant::decode(value) {
            Ok(grant) => {
                let saved = checkpoints.get(&id).copied().flatten();
                let saved = saved.filter(|it| it.granted == *commit_ts);
                if saved.is_some() {
                    checkpoints.remove(&id);
                }
                table.inherit(id, grant, *commit_ts, saved, monotonic());
            }
            Err(error) => log::error!("lease {id} cannot be used, and its keys stay: {error}"),
        }
        if pinion_runtime::should_yield() {
            pinion_runtime::yield_now().await;
        }
    }
    for id in checkpoints.into_keys() {
        table.discard_checkpoint(id);
    }
    table.expect_waiters(monotonic());
    let ended = counts.iter().filter_map(|count| {
        let Some(Record::Count(id)) = Record::parse(&count.key) else { return None };
        let grant = Record::Grant(id).key();
        grants.binary_search_by(|it| it.key.cmp(&grant)).is_err().then_some(id)
    });
    Ok((table, ended.collect()))
}

/// All records of one kind.
async fn scan(
    snapshot: &Snapshot,
    kind: fn(LeaseId) -> Record<'static>,
) -> Result<Vec<TxnPair>, Error> {
    let (start, end) = record::all(kind);
    let mut pairs = Vec::new();
    let mut rest = Some(TxnRange::new(&start, &end));
    while let Some(range) = rest {
        let page = snapshot.scan_page(&range).await?;
        rest = range.after(&page);
        pairs.extend(page.pairs);
    }
    Ok(pairs)
}

/// Decides the end of leases that are due, until the keeper is replaced.
async fn count(
    coordinator: &Coordinator<impl SystemRegion>,
    keeper: &Keeper,
    cleaner: &Cleaner<'_>,
) {
    while coordinator.confirm_keeper(keeper.generation).await.is_ok()
        && keeper.cluster.id() == coordinator.cluster()
    {
        // A lease that has to wait for its end can still be kept alive.
        let capacity = ENDING_MAX.saturating_sub(keeper.ending.borrow().len());
        keeper.ending.borrow_mut().extend(keeper.table.borrow_mut().tick(monotonic(), capacity));
        keeper.more_to_write.notify();
        keeper.more_to_save.notify();
        cleaner.tick();
        let is_idle = keeper.table.borrow().count() == 0;
        pause(if is_idle { IDLE_TICK } else { TICK }).await;
    }
}
