//! Unsafe recovery: finds out what is left after stores were lost for good, and lets the cluster go
//! on without them.

mod remains;

pub use remains::{RegionRemains, Remains, uncovered_ranges};

use super::AdminClient;
use crate::routing::regions_of;
use crate::{Error, Options};
use futures_util::{StreamExt as _, stream};
use pinion_capnp::admin::{self, AskStandings, Recover, RecoverStep, Standing};
use pinion_capnp::{Client as Connection, ClientError, Refusal, RegionInfo};
use pinion_runtime::cold::{ColdBuffer as _, join_all};
use pinion_runtime::time::timeout;
use pinion_runtime::{compiled_once, now};
use pinion_types::cold_sort::ColdCollect as _;
use pinion_types::{CoreId, RegionId, StoreId};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

/// How long a store may take to list its regions.
const LIST_MAX: Duration = Duration::from_secs(30);
/// How long regions may take to go on. Each applies its log first.
const RECOVER_MAX: Duration = Duration::from_mins(30);
/// How long a region may refuse to go on.
const FAILS_MAX: Duration = Duration::from_mins(1);
/// How often a store must show that it runs while it does a long step.
const PROBE_EVERY: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(300);
/// How often in a row something must be missing until something is done about it. A store lists its
/// regions core by core, and one that moves meanwhile may be in no list.
const SEEN_MIN: u32 = 4;
/// Regions that go on at the same time. Each takes about a second until it has a leader.
const STEPS_MAX: usize = 32;
/// So many of the lost stores may be new since an earlier attempt.
const LOST_MAX: usize = 12;
/// Ids of regions and peers that the stores which are left may not have heard of.
const IDS_UNKNOWN: u64 = 1 << 20;

/// How a cluster goes on.
struct Recovery {
    /// The cluster's new id.
    cluster: u64,
    /// The first id of new regions and peers.
    ids_from: u64,
    /// The stores that go on, each with the id of the cluster that it belongs to now.
    stores: Vec<(StoreId, u64)>,
}

/// The stores that go on, and how a new client connects to them.
pub(crate) struct Survivors {
    pub(crate) stores: Vec<StoreId>,
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) options: Options,
}

impl AdminClient<'_> {
    /// Gives the stores that are left their new cluster id. This client cannot call them
    /// afterwards.
    pub(crate) async fn begin_recovery(&self, lost: &[StoreId]) -> Result<Survivors, Error> {
        let Recovery { cluster, ids_from, stores } = self.plan_recovery(lost).await?;
        for (store, now) in &stores {
            let step = RecoverStep::NewCluster { id: cluster, ids_from };
            self.ask_directly(Recover { cluster: *now, to: *store, step }).await?;
        }
        let stores: Vec<StoreId> = stores.into_iter().map(|(store, _)| store).collect();
        let addresses: Vec<_> = {
            let known = self.router.store_list();
            stores.iter().flat_map(|store| known.addresses(*store, CoreId(0))).collect()
        };
        let options = Options { cluster: Some(cluster), ..Options::clone(self.calls.options()) };
        Ok(Survivors { stores, addresses, options })
    }

    /// Lets the regions go on at these stores. The client must have connected to their new id.
    pub(crate) async fn finish_recovery(
        &self,
        stores: Vec<StoreId>,
        lost: &[StoreId],
    ) -> Result<(), Error> {
        self.go_on(&stores).await?;
        let listed = self.router.stores().await?;
        let is_listed = |store: &StoreId| listed.iter().any(|record| record.id == *store);
        for store in stores.into_iter().filter(|store| !is_listed(store)) {
            // The surviving list of stores may lack those that joined last.
            let info = self.store(store).await?;
            let there = admin::Announce { store, addresses: info.addresses, leaves: false };
            self.calls.at_system_region(async |connection| connection.ask(&there).await).await?;
        }
        for store in lost {
            self.remove_store(*store).await?;
        }
        // The stored bound of timestamps may be an old one. Only until they restart do the stores
        // know to pass it at once.
        self.txns.timestamp().await?;
        let begun = now();
        while !uncovered_ranges(self.calls.regions().await?.iter().filter(|it| it.is_leader))
            .is_empty()
        {
            if begun.elapsed() > FAILS_MAX {
                return Err(Refusal::invalid("some regions have no leader after recovery").into());
            }
            pinion_runtime::sleep(LOOK_EVERY).await;
        }
        Ok(())
    }

    /// What the stores that answer have, whether or not the regions can serve.
    pub(crate) async fn remains(&self) -> Result<Remains, Error> {
        let records = self.router.stores().await?;
        self.router.find_seeds().await;
        // One that is leaving may still have replicas.
        let listed = records.iter().filter(|record| !record.is_removed);
        let asked = listed.map(async |record| (record.id, self.standings(record.id).await));
        let (mut reached, mut missing) = (Vec::new(), Vec::new());
        let (mut standings, mut elsewhere, mut broken) = (Vec::new(), Vec::new(), Vec::new());
        for (store, answer) in join_all(asked).await {
            match answer {
                Ok((there, damaged)) => {
                    let is_broken =
                        |it: &&Standing| it.is_doubted && damaged.contains(&it.region.id);
                    broken.extend(there.iter().filter(is_broken).map(|it| it.peer));
                    reached.push(store);
                    standings.extend(there);
                }
                Err(ClientError::Refused(Refusal::ClusterNotMatch { actual, .. })) => {
                    elsewhere.push((store, actual));
                    missing.push(store);
                }
                Err(ClientError::Denied(why)) => return Err(Error::Denied(why)),
                Err(_) => missing.push(store),
            }
        }
        let left = records.iter().filter(|record| record.addresses.is_empty());
        let left = left.map(|record| record.id).collect();
        Ok(Remains { reached, missing, elsewhere, left, ..Remains::of(standings, &broken) })
    }

    /// How the peers of a store stand, and which of its regions are damaged.
    #[compiled_once(?Send)]
    async fn standings(
        &self,
        store: StoreId,
    ) -> Result<(Vec<Standing>, Vec<RegionId>), ClientError> {
        // A store that runs answers this quickly, so a lost one does not take the long timeout.
        self.store(store).await.map_err(|error| match error {
            Error::Failed(error) => error,
            Error::Denied(why) => ClientError::Denied(why),
            error => ClientError::Closed(error.to_string()),
        })?;
        let asked = async {
            let connection = self.router.store_connection(store).await?.with_timeout(LIST_MAX);
            let regions = regions_of(&connection).await?;
            let damaged =
                regions.iter().filter(|it| it.is_damaged).map(|it| it.region.id).collect();
            let regions = regions.into_iter().map(|info| info.region.id).collect();
            let call = AskStandings { cluster: self.router.id(), to: store, regions };
            Ok((connection.ask(&call).await?, damaged))
        };
        let answer = self.router.timer().until(now() + LIST_MAX, asked).await;
        answer.unwrap_or(Err(ClientError::TimedOut(LIST_MAX)))
    }

    /// Fails if [`Self::begin_recovery`] would refuse, and changes nothing.
    pub(crate) async fn check_recovery(&self, lost: &[StoreId]) -> Result<(), Error> {
        self.plan_recovery(lost).await.map(drop)
    }

    #[compiled_once(?Send)]
    async fn plan_recovery(&self, lost: &[StoreId]) -> Result<Recovery, Error> {
        let mut remains = self.remains().await?;
        let id = self.router.id();
        // An earlier attempt may have ended halfway: some stores have the new id, and others not.
        let others = || remains.elsewhere.iter().map(|(_, other)| *other);
        let is_ahead = others().any(|other| leads_to(other, id, lost));
        let ahead = others().find(|other| leads_to(id, *other, lost));
        let cluster = if is_ahead { id } else { ahead.unwrap_or_else(|| successor(id, lost)) };
        let is_of_rest = |other: u64| other == cluster || leads_to(other, cluster, lost);
        let others: Vec<(StoreId, u64)> =
            remains.elsewhere.iter().copied().filter(|(_, other)| is_of_rest(*other)).collect();
        remains.missing.retain(|store| others.iter().all(|(other, _)| other != store));
        check(&remains, lost)?;
        let ids_from = remains.id_max + IDS_UNKNOWN;
        let stores = remains.reached.iter().map(|store| (*store, id)).chain(others);
        Ok(Recovery { cluster, ids_from, stores: stores.collect() })
    }

    /// Has a store do a step, whichever cluster it belongs to by now.
    async fn ask_directly(&self, step: Recover) -> Result<(), Error> {
        let addresses = self.router.store_list().addresses(step.to, CoreId(0));
        let mut last = ClientError::Closed(format!("no address of store {} is known", step.to));
        for address in addresses {
            let asked = async {
                let credentials = self.router.credentials();
                let connection = Connection::connect_with(address, credentials).await?;
                connection.check_is_store(step.to)?;
                connection.with_timeout(LIST_MAX).ask(&step).await
            };
            match self.router.timer().until(now() + LIST_MAX, asked).await {
                Some(Ok(())) => return Ok(()),
                Some(Err(error)) => last = error,
                None => last = ClientError::TimedOut(LIST_MAX),
            }
        }
        Err(Error::Failed(last))
    }

    /// Lets all regions go on from what these stores have.
    #[compiled_once(?Send)]
    async fn go_on(&self, stores: &[StoreId]) -> Result<(), Error> {
        let begun = now();
        // Since when a step fails again and again.
        let mut failing = None;
        // How often in a row each region had no majority, and how often the same ranges were lost.
        let mut stopped: BTreeMap<RegionId, u32> = BTreeMap::new();
        let mut lost = (Vec::new(), 0);
        // The regions that are too damaged to go on. They do not hold up the others.
        let mut refused = BTreeMap::new();
        loop {
            let remains = self.remains().await?;
            let is_late = begun.elapsed() > RECOVER_MAX;
            if stores.iter().all(|store| remains.reached.contains(store)) {
                let seen: BTreeMap<RegionId, u32> = remains
                    .stopped()
                    .map(|there| there.region.id)
                    .filter(|id| !refused.contains_key(id))
                    .map(|id| (id, stopped.get(&id).copied().unwrap_or(0) + 1))
                    .collect();
                stopped = seen;
                let times = if lost.0 == remains.lost_ranges { lost.1 + 1 } else { 1 };
                lost = (remains.lost_ranges.clone(), times);
                if stopped.is_empty() && (lost.0.is_empty() || lost.1 >= SEEN_MIN) {
                    self.fill(&remains).await?;
                    return refused.into_values().next().map_or(Ok(()), Err);
                }
                // Other regions may appear while one applies its log: they come next.
                let is_due = |id| stopped.get(&id).is_some_and(|times| *times >= SEEN_MIN);
                let due = remains.stopped().filter(|there| is_due(there.region.id));
                let steps = due.map(async |there| {
                    (there.region.id, self.continue_alone(there, &remains).await)
                });
                let mut steps = stream::iter(steps).cold_buffer_unordered(STEPS_MAX);
                while let Some((region, outcome)) = steps.next().await {
                    match outcome {
                        Ok(()) => failing = None,
                        Err(Error::Failed(ClientError::Refused(
                            damage @ Refusal::Corruption { .. },
                        ))) => {
                            refused.insert(region, Error::Refused(damage));
                        }
                        Err(error) => {
                            let since = *failing.get_or_insert_with(now);
                            if is_late || since.elapsed() > FAILS_MAX {
                                return Err(error);
                            }
                        }
                    }
                }
            } else if is_late {
                return Err(Refusal::invalid("a store has stopped answering").into());
            }
            pinion_runtime::sleep(LOOK_EVERY).await;
        }
    }

    async fn continue_alone(&self, there: &RegionRemains, of: &Remains) -> Result<(), Error> {
        let ((store, peer), region, version) = (there.newest, there.region.id, of.version_max + 1);
        let end = of.merged_ends.get(&region).unwrap_or(&there.keys.1);
        let keys = (there.keys.0.clone(), end.clone());
        self.recover_step(store, RecoverStep::ContinueAlone { region, peer, keys, version }).await
    }

    /// Makes empty regions where no copy is left.
    async fn fill(&self, remains: &Remains) -> Result<(), Error> {
        let store = remains.reached.first().copied().unwrap_or_default();
        for (start, end) in remains.lost_ranges.iter().cloned() {
            let version = remains.version_max + 1;
            self.recover_step(store, RecoverStep::EmptyRegion { start, end, version }).await?;
        }
        Ok(())
    }

    async fn recover_step(&self, to: StoreId, step: RecoverStep) -> Result<(), Error> {
        let connection = self.router.store_connection(to).await.map_err(Error::Failed)?;
        let connection = connection.with_timeout(RECOVER_MAX);
        let step = Recover { cluster: self.router.id(), to, step };
        connection.ask::<admin::Recover>(&step).await.map_err(Error::Failed)
    }

    /// The regions of which one store has a replica.
    pub(crate) async fn regions_on(&self, store: StoreId) -> Result<Vec<RegionInfo>, Error> {
        self.store(store).await?;
        let connection = self.router.store_connection(store).await.map_err(Error::Failed)?;
        regions_of(&connection.with_timeout(LIST_MAX)).await.map_err(answered)
    }

    /// Has a store do a step with which a replica gets rid of damaged tables.
    pub(crate) async fn repair_replica(
        &self,
        step: &admin::RepairRequest,
    ) -> Result<admin::RepairAnswer, Error> {
        let connection = self.router.store_connection(step.to).await.map_err(Error::Failed)?;
        let connection = connection.with_timeout(RECOVER_MAX);
        let mut answer = std::pin::pin!(connection.ask(step));
        loop {
            if let Some(answer) = timeout(PROBE_EVERY, answer.as_mut()).await {
                return answer.map_err(answered);
            }
            // A step may take long, and a store that has lost its power closes no connection.
            let probed = timeout(LIST_MAX, connection.info()).await;
            probed.unwrap_or(Err(ClientError::TimedOut(LIST_MAX))).map_err(answered)?;
        }
    }
}

fn answered(error: ClientError) -> Error {
    match error {
        ClientError::Refused(refusal) => Error::Refused(refusal),
        ClientError::Denied(why) => Error::Denied(why),
        error => Error::Failed(error),
    }
}

fn check(remains: &Remains, lost: &[StoreId]) -> Result<(), Error> {
    let refuse = |text: String| Err(Refusal::invalid(text).into());
    if remains.is_whole() {
        return refuse(
            "every region has a majority: there is nothing to recover. `pinion cluster remove` \
             takes lost stores off the list"
                .to_owned(),
        );
    }
    if let Some(store) = lost.iter().find(|store| !remains.missing.contains(store)) {
        return refuse(match remains.reached.contains(store) {
            true => format!("store {store} answers: it is not lost"),
            false => format!("there is no store {store} in this cluster"),
        });
    }
    let is_missed = |store: &&StoreId| !lost.contains(store) && !remains.is_emptied(**store);
    if let Some(store) = remains.missing.iter().find(is_missed) {
        return refuse(format!(
            "store {store} does not answer: start it, or name it as lost too. If it runs and is \
             leaving the cluster, connect to its address too"
        ));
    }
    let has_system = remains.regions.iter().any(|there| there.region.start.is_empty());
    if !has_system {
        return refuse(
            "no copy of the system region is left, which has the list of stores: restore a copy of \
             a store that had it"
                .to_owned(),
        );
    }
    Ok(())
}

/// The id of the cluster that goes on without these stores. Two parts of a cluster that take each
/// other for lost become two clusters.
fn successor(cluster: u64, lost: &[StoreId]) -> u64 {
    let lost: BTreeSet<u64> = lost.iter().map(|store| store.0).cold_collect();
    let mixed = lost.into_iter().fold(cluster, |mixed, store| {
        let mixed = (mixed ^ store).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        mixed ^ (mixed >> 29)
    });
    mixed.max(1)
}

/// Whether a cluster becomes the other one if it goes on without some of these stores: since an
/// attempt that ended halfway, more may have been lost.
fn leads_to(from: u64, to: u64, lost: &[StoreId]) -> bool {
    let some = |chosen: u32| -> Vec<StoreId> {
        let numbered = lost.iter().enumerate().take(LOST_MAX);
        numbered.filter(|(index, _)| chosen >> index & 1 == 1).map(|(_, store)| *store).collect()
    };
    let choices = 1_u32 << lost.len().min(LOST_MAX);
    (1..choices).any(|chosen| successor(from, &some(chosen)) == to) || successor(from, lost) == to
}

#[cfg(test)]
mod tests {
    use super::remains::tests::standing;
    use super::*;

    #[test]
    fn a_store_that_has_left_need_not_be_named_unless_it_has_a_replica() {
        let remains = Remains {
            missing: [2, 3, 4].map(StoreId).to_vec(),
            left: [3, 4].map(StoreId).to_vec(),
            ..Remains::of(vec![standing(1, &[1, 2, 3], 1, 9)], &[])
        };
        assert!(check(&remains, &[2, 3].map(StoreId)).is_ok());
        assert!(check(&remains, &[2, 3, 4].map(StoreId)).is_ok());
        assert!(check(&remains, &[2, 4].map(StoreId)).is_err());
    }

    #[test]
    fn an_attempt_that_ended_halfway_is_found_again() {
        let lost = [4, 5, 6, 2].map(StoreId);
        assert!(leads_to(7, successor(7, &lost), &lost));
        assert!(leads_to(7, successor(7, &lost[..3]), &lost), "store 2 was still there");
        assert!(!leads_to(7, successor(7, &[StoreId(9)]), &lost) && !leads_to(7, 7, &lost));
    }

    #[test]
    fn two_halves_that_give_each_other_up_become_two_clusters() {
        let of =
            |lost: &[u64]| successor(7, &lost.iter().copied().map(StoreId).collect::<Vec<_>>());
        assert_eq!(of(&[1, 2]), of(&[2, 1]));
        assert_ne!(of(&[1, 2]), of(&[3, 4]));
        assert!(![0, 7].contains(&of(&[1])));
    }
}
