//! The lease keeper's task: it reads the leases, counts their time, and ends them.
//!
//! A lease ends in two transactions. The first deletes the grants of many leases. The second
//! deletes the keys of one, so a key that is locked or unavailable holds up no other lease.

use super::{LeaseService, WRITE_MAX};
use crate::cluster::own_client;
use crate::core::Shard;
use crate::core::event::Event;
use crate::core::leases::Keeper;
use crate::system::oracle::monotonic;
use bytes::Bytes;
use futures_channel::mpsc::{UnboundedSender, unbounded};
use futures_util::future::select;
use futures_util::{FutureExt as _, StreamExt as _, select_biased};
use pinion_client::{At, Cluster, Error, TxnScan};
use pinion_runtime::{pause, sleep};
use pinion_txn::lease::LeaseId;
use pinion_txn::lease::record::{self, Grant, Record};
use pinion_txn::lease::table::LeaseTable;
use pinion_txn::{Change, Condition, Key, Mutation};
use pinion_types::TxnRefusal;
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
/// Grants that one transaction deletes at most. With the epoch they fit a one-phase commit.
const ENDS_AT_ONCE: usize = 255;
/// Leases whose keys are deleted at the same time.
const CLEANUPS_MAX: usize = 64;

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
    let cluster = own_client::connect(service.shard).await?.with_timeout(WRITE_MAX);
    let epoch = Bytes::copy_from_slice(&cluster.timestamp().await?.0.to_le_bytes());
    let put = Mutation::new(Key::new(&Record::Epoch.key()), Change::Put(epoch.clone()));
    cluster.write_all(&[put], WRITE_MAX, WRITE_MAX).await?;
    service.confirm(office).await?;
    let (table, ended) = load(&cluster).await?;
    let keeper = Rc::new(Keeper {
        office,
        is_running: Cell::new(true),
        cluster,
        table: RefCell::new(table),
        ending: RefCell::default(),
        more_ending: Event::default(),
    });
    service.shard.0.placement.leases.present.replace(Rc::downgrade(&keeper));
    let (ended, (cleanups, due)) = (RefCell::new(ended), unbounded());
    let cleaning = due.for_each_concurrent(CLEANUPS_MAX, async |id| {
        if let Err(error) = keeper.cluster.delete_lease_keys(id).await {
            log::debug!("the keys of lease {id} stay for now: {error}");
            ended.borrow_mut().push(id);
        }
    });
    let (counting, ending) =
        (count(service, &keeper, &ended, cleanups), end(&keeper, epoch, &ended));
    select(select(pin!(counting), pin!(ending)), pin!(cleaning)).await;
    keeper.is_running.set(false);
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
    let ended = counts.iter().filter_map(|(key, _)| {
        let Some(Record::Count(id)) = Record::parse(key) else { return None };
        let grant = Record::Grant(id).key();
        grants.binary_search_by(|(key, _)| key.cmp(&grant)).is_err().then_some(id)
    });
    Ok((table, ended.collect()))
}

/// Decides the end of leases that are due, until the keeper is out of office.
async fn count(
    service: LeaseService<'_>,
    keeper: &Keeper,
    ended: &RefCell<Vec<LeaseId>>,
    cleanups: UnboundedSender<LeaseId>,
) {
    while service.confirm(keeper.office).await.is_ok()
        && keeper.cluster.id() == service.shard.cluster()
    {
        // A lease that has to wait for its end can still be kept alive.
        let room = (4 * ENDS_AT_ONCE).saturating_sub(keeper.ending.borrow().len());
        keeper.ending.borrow_mut().extend(keeper.table.borrow_mut().tick(monotonic(), room));
        keeper.more_ending.ring();
        // Who has revoked a lease has mostly deleted its keys by now.
        for id in ended.take() {
            cleanups.unbounded_send(id).expect("the receiver lives as long as this loop");
        }
        let is_idle = keeper.table.borrow().count() == 0;
        pause(if is_idle { LOOK_EVERY } else { TICK }).await;
    }
}

/// Deletes the grants of leases whose end is decided, until another keeper has written its epoch.
async fn end(keeper: &Keeper, epoch: Bytes, ended: &RefCell<Vec<LeaseId>>) {
    let (key, condition) = (Key::new(&Record::Epoch.key()), Some(Condition::Equals(epoch)));
    let (fence, mut at_once) = (Mutation { key, change: Change::Check, condition }, ENDS_AT_ONCE);
    loop {
        let next = || keeper.ending.borrow_mut().pop_front();
        let ids: Vec<LeaseId> = std::iter::from_fn(next).take(at_once).collect();
        if ids.is_empty() {
            keeper.more_ending.wait().await;
            continue;
        }
        let delete =
            |id: &LeaseId| Mutation::new(Key::new(&Record::Grant(*id).key()), Change::Delete);
        let changes: Vec<Mutation> = ids.iter().map(delete).chain([fence.clone()]).collect();
        match keeper.cluster.write_all(&changes, WRITE_MAX, TICK).await {
            Ok(_) => {
                for id in &ids {
                    keeper.table.borrow_mut().remove(*id);
                }
                ended.borrow_mut().extend(ids);
                at_once = ENDS_AT_ONCE.min(2 * at_once);
            }
            Err(Error::Txn(TxnRefusal::ConditionFailed(_))) => return,
            Err(error) => {
                log::debug!("{} leases do not end yet: {error}", ids.len());
                // A commit that demands one of them may be stuck.
                at_once = ids.len().div_ceil(2);
                keeper.ending.borrow_mut().extend(ids);
                sleep(TICK).await;
            }
        }
    }
}
