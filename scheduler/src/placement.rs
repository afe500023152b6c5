//! Where the replicas of a region are, and the steps from one placement to another.

use pinion_types::{PeerChange, PeerChangeKind, PeerRole, Region, StoreId};

/// The stores that keep a region, and the store that leads it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    /// Each store with a replica, and whether the replica is a voter. In the order of the ids.
    replicas: Vec<(StoreId, bool)>,
    leader: Option<StoreId>,
}

/// What the leader of a region has to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepKind {
    /// Make these changes of the region's peers, all or none.
    ChangePeers(Vec<PeerChange>),
    /// Hand leadership over to the voter on this store.
    TransferLeader(StoreId),
}

impl Placement {
    /// A placement of these voters and learners.
    pub fn new(
        voters: impl IntoIterator<Item = StoreId>,
        learners: impl IntoIterator<Item = StoreId>,
        leader: Option<StoreId>,
    ) -> Self {
        let mut placement = Self { replicas: Vec::new(), leader };
        learners.into_iter().for_each(|store| placement.set(store, false));
        voters.into_iter().for_each(|store| placement.set(store, true));
        placement
    }

    /// The placement that a region has, or will have when it has left its joint configuration.
    pub fn of(region: &Region, leader: Option<StoreId>) -> Self {
        let mut placement = Self { replicas: Vec::with_capacity(region.peers.len()), leader };
        for peer in region.peers.iter().filter(|peer| peer.role != PeerRole::LeavingVoter) {
            placement.set(peer.store, peer.role.is_voter_incoming());
        }
        placement
    }

    /// The store that leads the region, if one does.
    pub fn leader(&self) -> Option<StoreId> {
        self.leader
    }

    pub(crate) fn set_leader(&mut self, leader: Option<StoreId>) {
        self.leader = leader;
    }

    /// The stores with a replica, in the order of their ids.
    pub fn stores(&self) -> impl DoubleEndedIterator<Item = StoreId> + '_ {
        self.replicas.iter().map(|(store, _)| *store)
    }

    /// The stores with a voter, in the order of their ids.
    pub fn voters(&self) -> impl DoubleEndedIterator<Item = StoreId> + '_ {
        self.replicas.iter().filter(|(_, is_voter)| *is_voter).map(|(store, _)| *store)
    }

    /// The stores with a learner, in the order of their ids.
    pub fn learners(&self) -> impl DoubleEndedIterator<Item = StoreId> + '_ {
        self.replicas.iter().filter(|(_, is_voter)| !*is_voter).map(|(store, _)| *store)
    }

    /// How many replicas there are.
    pub fn count(&self) -> usize {
        self.replicas.len()
    }

    /// Whether a store has a replica.
    pub fn has(&self, store: StoreId) -> bool {
        self.index_of(store).is_ok()
    }

    /// Whether a store has a voter.
    pub fn has_voter(&self, store: StoreId) -> bool {
        self.index_of(store).is_ok_and(|index| self.replicas[index].1)
    }

    pub(crate) fn set(&mut self, store: StoreId, is_voter: bool) {
        match self.index_of(store) {
            Ok(index) => self.replicas[index].1 = is_voter,
            Err(index) => self.replicas.insert(index, (store, is_voter)),
        }
    }

    pub(crate) fn remove(&mut self, store: StoreId) {
        if let Ok(index) = self.index_of(store) {
            self.replicas.remove(index);
        }
    }

    fn index_of(&self, store: StoreId) -> Result<usize, usize> {
        self.replicas.binary_search_by_key(&store, |(store, _)| *store)
    }

    /// Whether the changes from `from` to `goal` can come to this placement on their way.
    pub(crate) fn is_between(&self, from: &Self, goal: &Self) -> bool {
        let mut stores = self.stores().chain(from.stores());
        stores.all(|store| match (self.has(store), self.has_voter(store)) {
            (false, _) => !goal.has(store),
            (true, true) => from.has_voter(store) || goal.has_voter(store),
            (true, false) => {
                (from.has(store) || goal.has(store))
                    && !(from.has_voter(store) && goal.has_voter(store))
            }
        })
    }

    /// The changes of peers that lead from here to `goal`.
    pub fn changes_to(&self, goal: &Self) -> Vec<PeerChange> {
        let is_new = |(store, is_voter): &&(StoreId, bool)| {
            !self.has(*store) || self.has_voter(*store) != *is_voter
        };
        let set = goal.replicas.iter().filter(is_new).map(|(store, is_voter)| {
            let kind =
                if *is_voter { PeerChangeKind::AddVoter } else { PeerChangeKind::AddLearner };
            PeerChange { store: *store, kind }
        });
        let removed = self.stores().filter(|store| !goal.has(*store));
        let removed = removed.map(|store| PeerChange { store, kind: PeerChangeKind::Remove });
        set.chain(removed).collect()
    }

    /// The next step from here to `goal`. `None` if nothing is left to do.
    ///
    /// A leader whose replica is to go hands over first. If its successor is no voter yet, it
    /// becomes one before that.
    pub fn next_step(&self, goal: &Self) -> Option<StepKind> {
        let mut changes = self.changes_to(goal);
        let leader = self.leader?;
        if changes.is_empty() {
            let next = goal.leader.filter(|next| *next != leader)?;
            return Some(StepKind::TransferLeader(next));
        }
        if goal.has_voter(leader) {
            return Some(StepKind::ChangePeers(changes));
        }
        if let Some(successor) = goal.leader.filter(|successor| self.has_voter(*successor)) {
            return Some(StepKind::TransferLeader(successor));
        }
        changes.retain(|change| change.kind == PeerChangeKind::AddVoter);
        (!changes.is_empty()).then_some(StepKind::ChangePeers(changes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A placement from a text such as `1* 2 3l`: `*` marks the leader, `l` a learner.
    fn placement(text: &str) -> Placement {
        let mut placement = Placement::default();
        for word in text.split(' ') {
            let id = word.trim_end_matches(['*', 'l']).parse().map(StoreId).unwrap();
            placement.set(id, !word.ends_with('l'));
            if word.ends_with('*') {
                placement.set_leader(Some(id));
            }
        }
        placement
    }

    /// Does one step after the other, and says what they were.
    fn steps(from: &str, goal: &str) -> String {
        let (mut now, goal) = (placement(from), placement(goal));
        let mut said = Vec::new();
        while let Some(step) = now.next_step(&goal) {
            match &step {
                StepKind::TransferLeader(to) => {
                    assert!(now.has_voter(*to), "only a voter can lead");
                    said.push(format!("lead {to}"));
                    now.set_leader(Some(*to));
                }
                StepKind::ChangePeers(changes) => {
                    for change in changes {
                        said.push(match change.kind {
                            PeerChangeKind::AddVoter => format!("+{}", change.store),
                            PeerChangeKind::AddLearner => format!("l{}", change.store),
                            PeerChangeKind::Remove => format!("-{}", change.store),
                        });
                        match change.kind {
                            PeerChangeKind::Remove => now.remove(change.store),
                            kind => now.set(change.store, kind == PeerChangeKind::AddVoter),
                        }
                    }
                    said.push(";".to_owned());
                }
            }
            assert!(said.len() < 20, "it never ends: {said:?}");
        }
        assert_eq!(now, goal);
        said.join(" ")
    }

    #[test]
    fn a_leader_hands_over_before_its_replica_goes() {
        assert_eq!(steps("1* 2 3", "1* 2 4"), "+4 -3 ;");
        assert_eq!(steps("1* 2 3", "2* 3 4"), "lead 2 +4 -1 ;");
        assert_eq!(steps("1* 2 3", "1 2 3*"), "lead 3");
        assert_eq!(steps("1* 2 3", "2 3 4*"), "+4 ; lead 4 -1 ;");
    }

    #[test]
    fn an_only_voter_gets_a_successor_first() {
        assert_eq!(steps("1*", "2*"), "+2 ; lead 2 -1 ;");
        assert_eq!(steps("1* 2l", "2*"), "+2 ; lead 2 -1 ;");
        assert_eq!(steps("1* 2l", "1* 2 3"), "+2 +3 ;");
        assert_eq!(steps("1* 2", "1* 2l"), "l2 ;");
    }

    #[test]
    fn nobody_can_be_asked_without_a_leader() {
        let mut leaderless = placement("1* 2 3");
        leaderless.set_leader(None);
        assert_eq!(leaderless.next_step(&placement("1* 2 4")), None);
    }
}
