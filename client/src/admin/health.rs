//! The [judgement](pinion_types::health) of a whole cluster, as a client reaches it.

use super::AdminClient;
use crate::{ClientError, Error, RegionInfo};
use pinion_capnp::admin::AskHealth;
use pinion_runtime::cold::join_all;
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::health::{Cause, Fault, Judgement, spare_voters};
use pinion_types::small_map::SmallMap;
use pinion_types::{PeerRole, RegionId, StoreId};

/// What is wrong with the stores that answer, and what the cluster can still bear.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verdict {
    /// In the order of the stores.
    pub faults: Vec<Fault>,
    /// How many more stores can be lost, whichever they are, before a region stops.
    pub stores_that_may_be_lost: usize,
    /// The stores' reports, on which the verdict rests.
    pub judgement: Judgement,
}

impl AdminClient<'_> {
    /// Asks the `present` stores for their faults, and judges the regions. Stores that are not
    /// among them count as absent.
    pub(crate) async fn judge_health(
        &self,
        present: &[StoreId],
        regions: &[RegionInfo],
    ) -> Verdict {
        let ask = async |store: &StoreId| {
            let faults = match self.ask_store(*store, &AskHealth::default()).await {
                Ok(report) => report.faults,
                // The caller may not read the reports.
                Err(Error::Failed(ClientError::Denied(_))) => {
                    vec![]
                }
                Err(why) => {
                    vec![Fault::new(*store, Cause::Other, format!("it gives no report: {why}"))]
                }
            };
            (*store, faults)
        };
        let mut judgement = Judgement::default();
        judgement.reports.extend(join_all(present.iter().map(ask)).await);
        let members = regions.iter().flat_map(|info| &info.region.peers).map(|peer| peer.store);
        let named = judgement.reports.values().flatten().map(|fault| fault.store);
        judgement.absent = members.chain(named).filter(|store| !present.contains(store)).collect();

        // The list of regions is newer than the reports, and tells which voters are behind.
        let reported = judgement.faults().filter(|fault| fault.cause != Cause::Behind);
        let mut faults: Vec<Fault> = reported.cloned().collect();
        faults.extend(behind(regions).filter(|fault| present.contains(&fault.store)));
        faults.cold_sort();
        // Several stores may report the same clock.
        faults.dedup();
        let spare = |info: &RegionInfo| {
            let is_behind = |peer: &pinion_types::Peer| info.peers_pending.contains(&peer.id);
            let spare = spare_voters(&info.region, &judgement.usable(&info.region, is_behind));
            if info.is_leader { spare.saturating_sub(info.is_damaged.into()) } else { 0 }
        };
        let stores_that_may_be_lost = regions.iter().map(spare).min().unwrap_or(0);
        Verdict { faults, stores_that_may_be_lost, judgement }
    }
}

/// A fault for each store with voters that are behind.
fn behind(regions: &[RegionInfo]) -> impl Iterator<Item = Fault> {
    let mut stores: SmallMap<StoreId, (usize, RegionId)> = SmallMap::new();
    for info in regions {
        let voters = info.region.peers.iter().filter(|peer| peer.role != PeerRole::Learner);
        for voter in voters.filter(|peer| info.peers_pending.contains(&peer.id)) {
            stores.entry(voter.store).or_insert((0, info.region.id)).0 += 1;
        }
    }
    stores.into_iter().map(|(store, (regions, first))| Fault::behind(store, regions, first))
}
