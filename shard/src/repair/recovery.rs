//! Regions that have no leader without their doubted peers.
//!
//! If a quorum of a region's voters is trusted, its leader replaces the others. Otherwise no leader
//! can be elected. The region then waits until all its voters are running, and continues from the
//! newest log. That log contains every acknowledged write that is still on any of the disks. Other
//! acknowledged writes are lost. So `cluster status` names the region while it waits.
//!
//! A peer whose entries may have been in a gap of its log stops instead, unless every quorum has a
//! trusted voter. Then only an administrator lets the region go on.
//!
//! Each doubted peer works independently. It asks all stores how their peers of the region stand,
//! and supports only the voter with the newest log. The stores are asked because the doubted peer
//! may have forgotten a change of members: the latest configuration that any store knows decides
//! who the voters are. The term of the new leader is higher than that of every entry on the disks.

use crate::core::Core;
use crate::repair::Repairer;
use crate::replica::Peer;
use crate::transport::Dialer;
use pinion_capnp::admin::{AskStandings, Standing};
use pinion_engine::Stop;
use pinion_runtime::Instant;
use pinion_types::map::HashMap;
use pinion_types::small_map::SmallSet;
use pinion_types::{PeerId, Region, RegionId, StoreId};
use std::rc::Rc;
use std::time::Duration;

/// How often doubted peers check whether their regions can continue.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// After this many checks a doubted peer also asks whether it is still a member.
const INQUIRE_ROUNDS: u64 = 10;
/// For so many checks a region that some store lacks asks whether it was merged.
const MERGED_ROUNDS: u32 = 4;
/// How long a region whose only voter is on this store waits for the answers of all stores. They
/// may know of other voters, which this store has forgotten.
const ALONE_MAX: Duration = Duration::from_secs(30);
/// After this many checks a peer no longer waits for the voter with the newest log, if others have
/// made a quorum: that voter may have stopped leading. The leader then replaces the peer.
const FOLLOW_ROUNDS_MAX: u32 = 20;

/// What the stores have answered.
#[derive(Default)]
struct StoreAnswers {
    /// The stores that have answered.
    stores: SmallSet<StoreId>,
    /// Whether all stores have.
    is_complete: bool,
    standings: HashMap<RegionId, Vec<Standing>>,
}

/// What a region with doubted peers has to do.
#[derive(Debug, PartialEq, Eq)]
enum RecoveryPlan<'a> {
    /// Nothing: a quorum of its voters is trusted.
    Served,
    /// Not all of its voters answer.
    Waits,
    /// It continues from the log of this voter.
    ContinuesFrom(&'a Standing),
}

impl Repairer {
    /// Lets regions of this core continue whose peers may have forgotten promises. Runs until the
    /// core stops.
    pub(crate) async fn recover_regions(self) {
        // For each region, since when it has been looked at, for how many checks its peer has
        // followed another one in vain, and how often it has asked whether the region was merged.
        let (mut rounds, mut waited) = (0_u64, HashMap::<RegionId, (Instant, u32, u32)>::default());
        loop {
            pinion_runtime::pause(LOOK_EVERY).await;
            let doubted = self.core.regions().awake().into_iter().filter(|peer| peer.is_doubted());
            let doubted: Vec<_> = doubted.filter(|peer| !peer.is_gone()).collect();
            waited.retain(|region, _| doubted.iter().any(|peer| peer.id() == *region));
            if doubted.is_empty() {
                continue;
            }
            rounds += 1;
            if rounds.is_multiple_of(INQUIRE_ROUNDS) {
                // A peer that was removed in the meantime learns of it only if it asks.
                for peer in &doubted {
                    self.cluster.inquire(peer);
                }
            }
            let answers = self.ask_for_standings(&doubted).await;
            for peer in doubted {
                if peer.regains_trust() {
                    self.note_trusted(&peer).await;
                    continue;
                }
                let standings = answers.standings.get(&peer.id()).map_or(&[][..], Vec::as_slice);
                let (since, followed, inquired) =
                    waited.entry(peer.id()).or_insert_with(|| (pinion_runtime::now(), 0, 0));
                match plan_recovery(standings, &answers.stores) {
                    RecoveryPlan::Waits | RecoveryPlan::ContinuesFrom(_) if peer.is_lacking() => {
                        super::damage::restore_entries(&self, &peer).await;
                    }
                    RecoveryPlan::ContinuesFrom(newest)
                        if has_only_voter(&newest.region)
                            && !answers.is_complete
                            && since.elapsed() < ALONE_MAX => {}
                    // A store without the region may have a later copy, in which it is merged.
                    RecoveryPlan::ContinuesFrom(newest)
                        if standings.len() < newest.region.peers.len()
                            && *inquired < MERGED_ROUNDS =>
                    {
                        *inquired += 1;
                        self.cluster.inquire(&peer);
                    }
                    RecoveryPlan::ContinuesFrom(newest)
                        if self.core.engine().stop_of(peer.id()) == Some(Stop::Gap)
                            && !peer.is_following()
                            && !peer.is_broken()
                            && may_all_lack_writes(&newest.region, standings) =>
                    {
                        self.core.stop_peer(&peer);
                    }
                    RecoveryPlan::ContinuesFrom(newest) => {
                        peer.follow_newest(newest.peer, newest.last_term);
                        self.core.enqueue(&peer);
                    }
                    RecoveryPlan::Served
                        if peer.is_following() && *followed >= FOLLOW_ROUNDS_MAX =>
                    {
                        *followed = 0;
                        peer.doubt();
                    }
                    RecoveryPlan::Served if peer.is_following() => *followed += 1,
                    RecoveryPlan::Served | RecoveryPlan::Waits => {}
                }
            }
        }
    }

    /// Ends the doubts about a peer that has caught up with the newest log.
    async fn note_trusted(&self, peer: &Peer) {
        let (region, own) = (peer.id(), peer.peer().id);
        self.core.tell_all(move |core: &Core| core.repair().doubts().unlist(region, own));
        log::warn!(
            "region {region} goes on from its newest log; acknowledged writes may be missing"
        );
        if let Err(error) = self.core.engine().lift_stop(region).await {
            log::warn!("region {region}: the next start doubts its replica again: {error}");
        }
    }

    /// Asks all stores how their peers of these peers' regions stand.
    async fn ask_for_standings(&self, peers: &[Rc<Peer>]) -> StoreAnswers {
        let regions: Vec<_> = peers.iter().map(|peer| peer.id()).collect();
        let stores = self.core.transport().stores();
        let others = stores.others().into_iter().filter(|store| !stores.has_left(*store));
        let asked = others.map(async |to| {
            let call =
                AskStandings { cluster: self.core.cluster_id(), to, regions: regions.clone() };
            let client = Dialer::new(self.core.transport(), to).admin().await.ok()?;
            client.ask(&call).await.ok().map(|standings| (to, standings))
        });
        let mut answers = pinion_runtime::cold::join_all(asked).await;
        answers.push(Some((self.core.store(), self.standings(&regions).await)));
        let is_complete = answers.iter().all(Option::is_some);
        let mut found = StoreAnswers { is_complete, ..StoreAnswers::default() };
        for (store, standings) in answers.into_iter().flatten() {
            found.stores.insert(store);
            for standing in standings {
                found.standings.entry(standing.region.id).or_default().push(standing);
            }
        }
        found
    }

    /// The state of the peers of a region that have answered.
    pub(crate) async fn standings_of(&self, peer: &Rc<Peer>) -> Vec<Standing> {
        let mut answers = self.ask_for_standings(std::slice::from_ref(peer)).await;
        answers.standings.remove(&peer.id()).unwrap_or_default()
    }

    /// The state of this store's peers of some regions. Uninitialized peers are left out: they know
    /// nothing of their region.
    pub(crate) async fn standings(&self, regions: &[RegionId]) -> Vec<Standing> {
        let mut standings = Vec::new();
        for region in regions.iter().copied() {
            let describe = async move |core: Core| {
                let peer = core.peer(region).filter(|peer| !peer.is_uninitialized());
                peer.map(|peer| standing(&peer))
            };
            standings
                .extend(self.core.call(self.core.core_of(region), describe).await.ok().flatten());
        }
        standings
    }
}

fn standing(peer: &Peer) -> Standing {
    let (last_term, last_index) = peer.last_entry();
    Standing {
        peer: peer.peer().id,
        store: peer.peer().store,
        region: peer.region().clone(),
        is_doubted: peer.is_doubted(),
        last_term,
        last_index,
    }
}

/// What a region should do whose peers stand like this. `answered` are the stores that have
/// answered. A voter that such a store does not have counts as doubted: it was forgotten as a
/// whole.
fn plan_recovery<'a>(standings: &'a [Standing], answered: &SmallSet<StoreId>) -> RecoveryPlan<'a> {
    let latest = standings
        .iter()
        .max_by_key(|there| (there.region.epoch.conf_ver, there.last_term, there.last_index));
    let Some(region) = latest.map(|latest| &latest.region) else { return RecoveryPlan::Waits };
    let is_trusted =
        |peer: PeerId| standings.iter().any(|there| there.peer == peer && !there.is_doubted);
    if region.has_quorum(|member| is_trusted(member.id)) {
        return RecoveryPlan::Served;
    }
    let is_voter = |member: &&pinion_types::Peer| {
        member.role.is_voter_incoming() || member.role.is_voter_outgoing()
    };
    let voters: Vec<_> = region.peers.iter().filter(is_voter).collect();
    if !voters.iter().all(|voter| answered.contains(&voter.store)) {
        return RecoveryPlan::Waits;
    }
    let candidates = standings
        .iter()
        .filter(|there| voters.iter().any(|voter| voter.id == there.peer))
        .filter(|there| voters.len() == 1 || !has_only_voter(&there.region));
    let newest = candidates.max_by_key(|there| (there.last_term, there.last_index, there.peer));
    newest.map_or(RecoveryPlan::Waits, RecoveryPlan::ContinuesFrom)
}

/// Whether the voters that are not trusted are a quorum. They alone may have had a committed entry.
fn may_all_lack_writes(region: &Region, standings: &[Standing]) -> bool {
    region.has_quorum(|member| standings.iter().all(|it| it.peer != member.id || it.is_doubted))
}

/// Whether a region has one voter. A peer that takes itself for the only voter, because it has
/// forgotten the others, may have written entries of its own in a term that they know.
fn has_only_voter(region: &Region) -> bool {
    let voters = region.peers.iter().filter(|member| member.role.is_voter_incoming());
    voters.count() == 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_types::{Epoch, LogIndex, PeerRole, Term};

    /// The standing of the peer on a store, in a region with voters on the stores 1 to 3.
    fn standing(store: u64, last: (u64, u64), is_doubted: bool) -> Standing {
        let member =
            |id| pinion_types::Peer { id: PeerId(id), store: StoreId(id), role: PeerRole::Voter };
        Standing {
            peer: PeerId(store),
            store: StoreId(store),
            region: Region {
                peers: (1..=3).map(member).collect(),
                epoch: Epoch { conf_ver: 3, version: 1 },
                ..Region::default()
            },
            is_doubted,
            last_term: Term(last.0),
            last_index: LogIndex(last.1),
        }
    }

    /// What a region does if these stores have answered: the number of the store from whose log it
    /// continues, or why it does not.
    fn plan_of(standings: &[Standing], answered: &[u64]) -> Result<u64, &'static str> {
        match plan_recovery(standings, &answered.iter().copied().map(StoreId).collect()) {
            RecoveryPlan::Served => Err("served"),
            RecoveryPlan::Waits => Err("waits"),
            RecoveryPlan::ContinuesFrom(newest) => Ok(newest.store.0),
        }
    }

    #[test]
    fn the_newest_log_of_all_voters_goes_on() {
        let (one, two) = (standing(1, (5, 90), true), standing(2, (6, 10), true));
        let three = standing(3, (6, 9), false);
        assert_eq!(plan_of(&[one.clone(), two.clone(), three], &[1, 2, 3]), Ok(2));
        let some = [one, two];
        assert_eq!(plan_of(&some, &[1, 2]), Err("waits"), "a voter does not answer");
        assert_eq!(plan_of(&some, &[1, 2, 3]), Ok(2), "a store has forgotten its voter");
        assert_eq!(plan_of(&[], &[1]), Err("waits"));
    }

    #[test]
    fn where_a_quorum_is_trusted_its_leader_sees_to_the_rest() {
        let standings =
            [standing(1, (5, 90), true), standing(2, (5, 90), false), standing(3, (5, 9), false)];
        assert_eq!(plan_of(&standings, &[1, 2, 3]), Err("served"));
        assert_eq!(plan_of(&standings[..2], &[1, 2]), Err("waits"));
    }

    #[test]
    fn who_the_voters_are_is_decided_by_the_latest_configuration() {
        // Store 1 has forgotten the other voters, and has written entries since.
        let mut alone = standing(1, (9, 99), true);
        alone.region.epoch.conf_ver = 1;
        alone.region.peers.truncate(1);
        assert_eq!(plan_of(std::slice::from_ref(&alone), &[1]), Ok(1));
        let others = [standing(2, (5, 8), false), standing(3, (5, 9), false)];
        let all = [&[alone.clone()][..], &others].concat();
        assert_eq!(plan_of(&all, &[1, 2, 3]), Err("served"));
        let doubted = [alone, standing(2, (5, 8), true), standing(3, (5, 9), true)];
        assert_eq!(plan_of(&doubted, &[1, 2, 3]), Ok(3));
    }

    #[test]
    fn a_learner_with_more_entries_does_not_lead() {
        let mut voter = standing(1, (5, 9), true);
        voter.region.peers[1].role = PeerRole::Learner;
        voter.region.peers.truncate(2);
        let mut learner = standing(2, (5, 90), false);
        learner.region = voter.region.clone();
        assert_eq!(plan_of(&[voter, learner], &[1, 2]), Ok(1));
    }
}
