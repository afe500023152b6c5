//! How garbage is found and removed: expired raw values, and old versions of transactional keys.
//!
//! For transactional keys:
//! 1. Each core refuses transactions that began before the txn safe point in the regions that it
//!    leads, rolls back what such transactions have locked, and reports the regions that are clean.
//! 2. When all regions are, the leader of the system region raises the GC safe point.
//! 3. Each core sets it as the watermark of its regions' trees, and compaction removes what ended
//!    before. Replicas do so at different times. This is safe because a leader refuses reads below
//!    the GC safe point: one that leads already raises its clock before the watermark, and a new
//!    one hears the safe points from the oracle before it answers anything.
//! 4. Leaders delete the value records of those versions.

mod values;

use crate::agent::ClusterAgent;
use crate::cluster::hibernating_leaders::Confirmations;
use crate::cluster::own_client;
use crate::cluster::system_region::ClusterCall;
use crate::replica::clock::wall_time;
use crate::replica::{Peer, is_transactional};
use pinion_capnp::txn::SafePointsReport;
use pinion_capnp_server::link::{CLEAN_RANGES_MAX, CleanReport};
use pinion_runtime::cold::join_all;
use pinion_runtime::{now, pause};
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::key::Zone;
use pinion_types::{LockInfo, Refusal, Term, Timestamp};
use std::rc::Rc;
use std::time::Duration;

/// Regions that are cleaned at once.
const REGIONS_AT_ONCE: usize = 16;
/// How often a core looks who leads the system region.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Old transactions that one round rolls back at most.
const OLD_LOCKS_MAX: usize = 1000;

/// What one round has found.
#[derive(Default)]
struct RoundFindings {
    clean: Vec<(Vec<u8>, Vec<u8>)>,
    /// A lock of each transaction that is too old.
    old: Vec<LockInfo>,
}

impl ClusterAgent {
    /// Removes garbage again and again, until the core stops.
    pub(crate) async fn collect_garbage(self) {
        let mut points = SafePointsReport::default();
        let mut sweeper = values::Sweeper::default();
        loop {
            self.collect_expired().await;
            match self.collect_once(&points).await {
                Ok(new) => points = new,
                Err(refusal) => log::debug!("garbage stays for now: {refusal}"),
            }
            sweeper.run(&self).await;
            self.wait_for_next_round().await;
        }
    }

    /// Waits until the next round is due: sooner if another store leads the system region now. Its
    /// timestamp oracle needs the wall clocks of most stores, which the reports carry.
    async fn wait_for_next_round(&self) {
        let due = now() + self.core.limits().collect_every();
        let term = self.system_term();
        while now() < due && self.system_term() == term {
            pause(LOOK_EVERY.min(due.since(now()))).await;
        }
    }

    /// The term of the system region, if this core has a peer of it.
    fn system_term(&self) -> Option<Term> {
        let router = self.core.router();
        let route = router.find(&[Zone::System.prefix()])?;
        Some(self.core.peer(route.region.id)?.term())
    }

    /// Removes expired values from regions that nobody writes to. Compaction judges them by the
    /// stamp of the last entry that is in tables. So the leader proposes an entry that changes
    /// nothing, and each replica flushes. Scans pass expired values as soon as it is applied.
    async fn collect_expired(&self) {
        for peer in self.core.peers() {
            let tree = peer.tree();
            if is_transactional(&peer.region()) {
                continue;
            }
            let due = tree.next_garbage().filter(|due| tree.watermarks().flushed < *due);
            let awaited = due.filter(|due| tree.watermark() < *due).into_iter();
            if let Some(awaited) = awaited.chain(tree.take_awaited_watermark()).min()
                && peer.serves()
                && peer.stamp().ms() >= awaited
                && let Err(refusal) = self.proposer.wait_for_entries(&peer).await
            {
                log::debug!("region {}: expired values stay for now: {refusal}", peer.id());
            }
            if due.is_some_and(|due| tree.watermark() >= due)
                && let Err(error) = self.core.engine().flush_region(peer.id()).await
            {
                log::debug!("region {}: expired values stay for now: {error}", peer.id());
            }
        }
        self.core.engine().after_watermark();
    }

    /// One round with the safe points that are known. Returns the new ones.
    async fn collect_once(&self, points: &SafePointsReport) -> Result<SafePointsReport, Refusal> {
        let mut round = RoundFindings::default();
        if points.txn > Timestamp::ZERO {
            let has_versions = |peer: &Rc<Peer>| is_transactional(&peer.region());
            let peers: Vec<_> = self.core.peers().into_iter().filter(has_versions).collect();
            let confirmations = Confirmations::ask(&self.core, &peers).await;
            for some in peers.chunks(REGIONS_AT_ONCE) {
                let cleaned = some.iter().map(|peer| self.clean(peer, points, &confirmations));
                for RoundFindings { clean, old } in join_all(cleaned).await.into_iter().flatten() {
                    round.clean.extend(clean);
                    round.old.extend(old);
                }
                round.old.truncate(OLD_LOCKS_MAX);
                if pinion_runtime::should_yield() {
                    pinion_runtime::yield_now().await;
                }
            }
            self.core.engine().after_watermark();
        }
        let ranges = united(round.clean);
        let mut reports: Vec<_> = ranges.chunks(CLEAN_RANGES_MAX).map(<[_]>::to_vec).collect();
        if reports.is_empty() {
            // It is a question, too.
            reports.push(Vec::new());
        }
        let mut new = points.clone();
        for ranges in reports {
            let clock = Some((self.core.store(), wall_time()));
            let report = CleanReport { up_to: points.txn, ranges, clock };
            new = self
                .cluster
                .ask_system_region(ClusterCall::ReportClean(report))
                .await?
                .safe_points()?;
        }
        self.roll_back_old(round.old).await;
        Ok(new)
    }

    /// Lets a replica remove versions up to the GC safe point. If it leads its region, it refuses
    /// transactions from before the txn safe point from now on, and looks for their locks.
    async fn clean(
        &self,
        peer: &Rc<Peer>,
        points: &SafePointsReport,
        confirmations: &Confirmations,
    ) -> Result<RoundFindings, Refusal> {
        if !peer.is_leader() {
            peer.tree().set_watermark(points.gc.0);
            return Ok(RoundFindings::default());
        }
        if !peer.serves() {
            return Err(peer.not_leader());
        }
        let leadership = peer.leadership();
        if !leadership.clock.borrow().is_started() && peer.tree().last_sequence() > 0 {
            leadership.hear(self.cluster.timestamp().await?);
        }
        if !peer.is_led_by(&leadership) {
            return Err(peer.not_leader());
        }
        // Reads below the new GC safe point are refused before anything is removed.
        leadership.clock.borrow_mut().raise_safe_points(points.txn, points.gc);
        peer.tree().set_watermark(points.gc.0);
        let range = (peer.region().start.clone(), peer.region().end.clone());
        match leadership.latches.is_idle() {
            // Whoever leads later learns the txn safe point first.
            true if peer.is_readable() || confirmations.confirm(peer) => {}
            true => self.reads.wait_until_readable(peer).await?,
            false => self.proposer.wait_for_entries(peer).await?,
        }
        if !peer.is_led_by(&leadership) {
            return Err(peer.not_leader());
        }
        let old = peer.with_locks(|locks| locks.transactions_before(points.txn, OLD_LOCKS_MAX));
        let clean = if old.is_empty() { vec![range] } else { Vec::new() };
        Ok(RoundFindings { clean, old })
    }

    /// Resolves locks of transactions that are too old. Their primary keys may be on any store, so
    /// this store is a client here like any other.
    async fn roll_back_old(&self, locks: Vec<LockInfo>) {
        if locks.is_empty() {
            return;
        }
        let cluster = match own_client::connect(&self.cluster).await {
            Ok(cluster) => cluster,
            Err(error) => return log::warn!("old locks stay for now: {error}"),
        };
        for lock in locks {
            match cluster.resolve(&lock).await {
                Ok(_) => log::debug!("transaction {} was too old and is over", lock.start_ts),
                // Nobody may answer for the primary keys of the others, either.
                Err(error @ pinion_client::Error::TimedOut { .. }) => {
                    return log::warn!("the locks of {} stay for now: {error}", lock.start_ts);
                }
                // Its client has named a wrong primary key. Nobody could ever remove the lock, and
                // no garbage either.
                Err(pinion_client::Error::Refused(Refusal::InvalidArgument(why))) => {
                    log::warn!("a lock without a primary key is rolled back: {why}");
                    if let Err(error) = cluster.roll_back_key(&lock).await {
                        log::warn!("the lock stays for now: {error}");
                    }
                }
                Err(error) => log::debug!("the locks of {} stay for now: {error}", lock.start_ts),
            }
        }
    }
}

/// The same ranges, with neighbours as one.
fn united(mut ranges: Vec<(Vec<u8>, Vec<u8>)>) -> Vec<(Vec<u8>, Vec<u8>)> {
    ranges.cold_sort();
    let mut united: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
    for (start, end) in ranges {
        match united.last_mut() {
            Some((_, last)) if *last == start => *last = end,
            _ => united.push((start, end)),
        }
    }
    united
}
