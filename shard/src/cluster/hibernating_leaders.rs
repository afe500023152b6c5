//! Confirms the leaders of hibernating regions without waking them, with one call for each other
//! store.
//!
//! If a quorum is still in a leader's term, no other leader was elected before the call began. That
//! is the argument of Raft's read index (thesis §6.4). The followers promise nothing.
//!
//! With quorum reads the same call also confirms leaders that are awake.

use crate::cluster::ClusterState;
use crate::core::Core;
use crate::replica::Peer;
use crate::transport::ASK_TIMEOUT;
use pinion_capnp_server::link::{ConfirmTerms, Confirmed};
use pinion_runtime::cold::join_all;
use pinion_runtime::time::timeout;
use pinion_types::map::HashSet;
use pinion_types::small_map::SmallMap;
use pinion_types::{PeerId, RegionId, Term};
use std::rc::Rc;

/// Peers of one call. The other core looks at all of them without a pause.
const PEERS_PER_CALL: usize = 1024;

/// The peers that were in a term after [`Confirmations::ask`] was called.
pub(crate) struct Confirmations(HashSet<(RegionId, PeerId, Term)>);

impl Confirmations {
    /// Asks the followers of those of `peers` that lead, and are hibernating or trust no lease.
    pub(crate) async fn ask(core: &Core, peers: &[Rc<Peer>]) -> Self {
        let mut by_store: SmallMap<_, Vec<_>> = SmallMap::new();
        let leaders = peers.iter().filter(|peer| peer.is_leader());
        for peer in leaders.filter(|peer| peer.is_hibernating() || peer.needs_quorum()) {
            for member in peer.region().peers.iter().filter(|member| peer.is_reached(member.id)) {
                let of_store = by_store.entry(member.store).or_default();
                of_store.push((peer.id(), member.id, peer.term()));
            }
        }
        let asked = by_store.into_iter().map(async |(store, members)| {
            let (link, mut confirmed) = (core.transport().link(store)?, Vec::new());
            for some in members.chunks(PEERS_PER_CALL) {
                let answer = timeout(ASK_TIMEOUT, link.ask(&ConfirmTerms(some.to_vec()))).await;
                let Some(Ok(Confirmed(answers))) = answer else { break };
                let answers = some.iter().zip(answers);
                confirmed.extend(answers.filter_map(|(member, is_so)| is_so.then_some(*member)));
            }
            Some(confirmed)
        });
        Self(join_all(asked).await.into_iter().flatten().flatten().collect())
    }

    /// Whether a leader has applied everything that was committed before the question.
    pub(crate) fn confirm(&self, peer: &Peer) -> bool {
        let is_in_term =
            |id| id == peer.peer().id || self.0.contains(&(peer.id(), id, peer.term()));
        (peer.is_hibernating() || peer.is_readable_by_lease())
            && peer.region().has_quorum(|member| is_in_term(member.id))
    }
}

/// Answers the question of another store. A core that is silent confirms nothing.
pub(crate) async fn answer(cluster: &ClusterState, question: &ConfirmTerms) -> Confirmed {
    let mut confirmed = vec![false; question.0.len()];
    let mut by_core: SmallMap<_, Vec<_>> = SmallMap::new();
    for (index, member) in question.0.iter().enumerate() {
        confirmed[index] = is_in_term(&cluster.core, *member);
        if !confirmed[index] && cluster.core.core_of(member.0) != cluster.core.id() {
            by_core.entry(cluster.core.core_of(member.0)).or_default().push((index, *member));
        }
    }
    let asked = by_core.into_iter().map(async |(core, mut members)| {
        let keep_confirmed = async move |core: Core| {
            members.retain(|(_, member)| is_in_term(&core, *member));
            members
        };
        timeout(ASK_TIMEOUT / 2, cluster.core.call(core, keep_confirmed)).await?.ok()
    });
    for (index, _) in join_all(asked).await.into_iter().flatten().flatten() {
        confirmed[index] = true;
    }
    Confirmed(confirmed)
}

/// Whether a peer of this core is in the term, and remembers its votes.
pub(crate) fn is_in_term(core: &Core, (region, id, term): (RegionId, PeerId, Term)) -> bool {
    let Some(peer) = core.peer(region) else { return false };
    // A peer that has just started is awake. Until its store is introduced, it may not know that
    // it has lost its log.
    let is_introduced = |store| core.transport().links().is_introduced(store);
    let is_trusted = || {
        !peer.is_doubted()
            && !peer.is_silent()
            && peer.leader().is_some_and(|leader| is_introduced(leader.store))
    };
    (peer.peer().id, peer.term()) == (id, term) && (peer.is_hibernating() || is_trusted())
}
