//! The lease keeper's task: it reads the leases, counts their time, and ends them.
//!
//! A lease ends in two transactions. The first deletes the grants of many leases. The second
//! deletes the keys of one, so a key that is locked or unavailable holds up no other lease.

use super::cleaner::Cleaner;
use super::writer::{self, AT_ONCE, Writer};
use super::{LeaseService, WRITE_MAX};
use crate::cluster::own_client;
use crate::coordinator::oracle::monotonic;
use crate::core::Shard;
use crate::core::leases::Keeper;
use futures_util::future::select;
use futures_util::{FutureExt as _, select_biased};
use pinion_client::{At, Cluster, Error, TxnScan};
use pinion_runtime::Notify;
use pinion_runtime::{pause, sleep};
use pinion_txn::lease::LeaseId;
use pinion_txn::lease::record::{self, Grant, Record};
use pinion_txn::lease::table::LeaseTable;
use pinion_types::key::Zone;
use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// How often a core looks whether it leads, and a keeper whether leases are due.
const LOOK_EVERY: Duration = Duration::from_millis(500);
const TICK: Duration = Duration::from_millis(100);
/// What a new keeper adds to each lease, for holders that have yet to find a living store.
const TAKEOVER_GRACE: Duration = Duration::from_secs(3);
/// The keeper lets no more leases expire while so many ends are unwritten.
const ENDING_MAX: usize = 4 * AT_ONCE;

/// Runs a keeper whenever the core leads the system region of a cluster with leases.
pub(crate) async fn keep(shard: Shard) {
    let mut unused_in = None;
    loop {
        select_biased! {
            () = shard.0.placement.leases.wanted.wait().fuse() => unused_in = None,
            () = pause(LOOK_EVERY).fuse() => {}
        }
        let region = shard.router().find(&[Zone::System.prefix()]).map(|route| route.region.id);
        let system = region.and_then(|region| shard.peer(region)).filter(|peer| peer.serves());
        let Some(system) = system.filter(|peer| unused_in != Some(peer.term())) else { continue };
        let (service, term) = (LeaseService { shard: &shard, system: &system }, system.term());
        match service.has_had_leases().await {
            Ok(false) => unused_in = Some(term),
            Ok(true) => {
                if let Err(error) = Box::pin(run(service)).await {
                    log::debug!("the lease keeper has stopped: {error}");
                }
                sleep(TICK).await;
            }
            Err(_) => {}
        }
    }
}

async fn run(service: LeaseService<'_>) -> Result<(), Error> {
    let office = service.office();
    let cluster =
        own_client::connect(service.shard).await?.with_timeout(WRITE_MAX).with_lease_records();
    let fence = writer::take_office(&cluster).await?;
    service.confirm(office).await?;
    let (table, ended) = load(&cluster).await?;
    let keeper = Rc::new(Keeper {
        office,
        is_running: Cell::new(true),
        cluster,
        table: RefCell::new(table),
        ending: RefCell::default(),
        granting: RefCell::default(),
        more_to_write: Notify::default(),
    });
    service.shard.0.placement.leases.present.replace(Rc::downgrade(&keeper));
    let writer = Writer::new(&keeper, fence, ended);
    let cleaner = Cleaner::new(&keeper, &writer);
    let counting = count(service, &keeper, &cleaner);
    select(select(pin!(counting), pin!(writer.run())), pin!(cleaner.run())).await;
    keeper.is_running.set(false);
    keeper.granting.take();
    Ok(())
}

/// The leases that live, and those that have ended and still have keys.
async fn load(cluster: &Cluster) -> Result<(LeaseTable, Vec<LeaseId>), Error> {
    let snapshot = cluster.with_lease_records().snapshot(At::Now).await?;
    let scan = |(start, end)| snapshot.scan(TxnScan { start, end, limit: usize::MAX });
    let (grants, counts) =
        (scan(record::all(Record::Grant)).await?, scan(record::all(Record::Count)).await?);
    let mut table = LeaseTable::default();
    for (key, value) in &grants {
        let Some(Record::Grant(id)) = Record::parse(key) else { continue };
        match Grant::decode(value) {
            Ok(grant) => table.insert(id, grant, monotonic(), TAKEOVER_GRACE),
            Err(error) => log::error!("lease {id} cannot be used, and its keys stay: {error}"),
        }
        if pinion_runtime::should_yield() {
            pinion_runtime::yield_now().await;
        }
    }
    table.expect_waiters(monotonic());
    let ended = counts.iter().filter_map(|(key, _)| {
        let Some(Record::Count(id)) = Record::parse(key) else { return None };
        let grant = Record::Grant(id).key();
        grants.binary_search_by(|(key, _)| key.cmp(&grant)).is_err().then_some(id)
    });
    Ok((table, ended.collect()))
}

/// Decides the end of leases that are due, until the keeper is out of office.
async fn count(service: LeaseService<'_>, keeper: &Keeper, cleaner: &Cleaner<'_>) {
    while service.confirm(keeper.office).await.is_ok()
        && keeper.cluster.id() == service.shard.cluster()
    {
        // A lease that has to wait for its end can still be kept alive.
        let room = ENDING_MAX.saturating_sub(keeper.ending.borrow().len());
        keeper.ending.borrow_mut().extend(keeper.table.borrow_mut().tick(monotonic(), room));
        keeper.more_to_write.notify();
        cleaner.tick();
        let is_idle = keeper.table.borrow().count() == 0;
        pause(if is_idle { LOOK_EVERY } else { TICK }).await;
    }
}
