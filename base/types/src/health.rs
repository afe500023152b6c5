//! The judgement of a cluster's health: on which voters a region can count, and how many stores it
//! can lose. `pinion cluster status`, the live view, the probes and the metrics all use it.
//!
//! Each store reports the [`Fault`]s that it knows of first hand. A voter counts if its store
//! answers and has no fault of its own, and if its leader does not find it behind. Of two voters
//! that do not reach each other, only one counts. A third store may pass their traffic on, but that
//! store may be the next to fail.

use crate::{Peer, PeerRole, Region, StoreId};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The kind of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Cause {
    /// The reporter cannot connect to the store, or is too far from it to elect a leader with it.
    Unreachable,
    /// The reporter leads regions whose voters on the store lag or are silent.
    Behind,
    /// The store's disk hangs, or fails its writes.
    Disk,
    /// The store has no space for writes.
    DiskFull,
    /// A core of the store does not run.
    Core,
    /// Others must refuse the store's certificate.
    Certificate,
    /// The store is stopping.
    Stopping,
    /// A cause that only a later release knows.
    Other,
    /// Files of the running store are gone, and it has not restored them.
    Files,
    /// The store's wall clock is far from the cluster's time.
    Clock,
}

impl Cause {
    /// All causes.
    pub const ALL: [Self; 10] = [
        Self::Unreachable,
        Self::Behind,
        Self::Disk,
        Self::DiskFull,
        Self::Core,
        Self::Certificate,
        Self::Stopping,
        Self::Other,
        Self::Files,
        Self::Clock,
    ];

    /// The name on the wire, in JSON and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Unreachable => "unreachable",
            Self::Behind => "behind",
            Self::Disk => "disk",
            Self::DiskFull => "disk_full",
            Self::Core => "core",
            Self::Certificate => "certificate",
            Self::Stopping => "stopping",
            Self::Other => "other",
            Self::Files => "files",
            Self::Clock => "clock",
        }
    }

    /// The cause with this name.
    pub fn named(name: &str) -> Self {
        Self::ALL.into_iter().find(|cause| cause.name() == name).unwrap_or(Self::Other)
    }
}

/// Something that is wrong with a store.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Fault {
    /// The store that has it.
    pub store: StoreId,
    /// Its kind.
    pub cause: Cause,
    /// For people: a sentence that follows "store N: ".
    pub what: String,
}

impl Fault {
    /// A fault of `store`.
    pub fn new(store: StoreId, cause: Cause, what: impl Into<String>) -> Self {
        Self { store, cause, what: what.into() }
    }

    /// The voters on `store` are behind in so many regions, of which `first` is one.
    pub fn behind(store: StoreId, regions: usize, first: crate::RegionId) -> Self {
        let which = match regions {
            1 => format!("region {first}"),
            _ => format!("{regions} regions, such as {first}"),
        };
        Self::new(store, Cause::Behind, format!("it lags or does not respond in {which}"))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "store {}: {}", self.store, self.what)
    }
}

/// What is known of all stores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Judgement {
    /// The stores that do not answer or have left.
    pub absent: BTreeSet<StoreId>,
    /// The faults that each of the other stores reports.
    pub reports: BTreeMap<StoreId, Vec<Fault>>,
}

impl Judgement {
    /// Whether `by` reports this fault of `store`.
    pub fn is_reported(&self, by: StoreId, store: StoreId, cause: Cause) -> bool {
        self.report(by).any(|fault| (fault.store, fault.cause) == (store, cause))
    }

    /// The faults of the stores that are not absent.
    pub fn faults(&self) -> impl Iterator<Item = &Fault> {
        self.reports.values().flatten().filter(|fault| !self.absent.contains(&fault.store))
    }

    /// A store's loss of files, if a region may have no majority without such stores: there are
    /// several, or the sound ones are too few. The cluster then needs them for reads, and could
    /// not make a write durable.
    pub fn loss_without_majority(&self) -> Option<&Fault> {
        let loss = self.faults().find(|fault| fault.cause == Cause::Files)?;
        let answering = self.reports.keys().filter(|store| !self.absent.contains(*store));
        let sound = answering.clone().filter(|it| !self.is_reported(**it, **it, Cause::Files));
        let (sound, answering) = (sound.count(), answering.count());
        (sound + 1 < answering || 2 * sound <= answering + self.absent.len()).then_some(loss)
    }

    /// The voters on which a region can count. `is_behind` is the word of its leader.
    pub fn usable(&self, region: &Region, is_behind: impl Fn(&Peer) -> bool) -> Vec<Peer> {
        let voters = region.peers.iter().filter(|peer| peer.role != PeerRole::Learner);
        let mut usable: Vec<Peer> =
            voters.filter(|peer| self.works(peer.store) && !is_behind(peer)).copied().collect();
        loop {
            let cuts = |peer: &Peer| usable.iter().filter(|it| self.is_cut(peer, it)).count();
            let worst = usable.iter().map(cuts).enumerate().max_by_key(|(_, cuts)| *cuts);
            match worst {
                Some((index, 1..)) => usable.remove(index),
                _ => return usable,
            };
        }
    }

    fn report(&self, by: StoreId) -> impl Iterator<Item = &Fault> {
        self.reports.get(&by).into_iter().flatten()
    }

    fn works(&self, store: StoreId) -> bool {
        !self.absent.contains(&store) && self.report(store).all(|fault| fault.store != store)
    }

    fn is_cut(&self, one: &Peer, other: &Peer) -> bool {
        self.is_reported(one.store, other.store, Cause::Unreachable)
            || self.is_reported(other.store, one.store, Cause::Unreachable)
    }
}

/// How many of its usable voters a region can lose, whichever they are. Of a joint configuration
/// the weaker half counts.
pub fn spare_voters(region: &Region, usable: &[Peer]) -> usize {
    let spare = |votes: fn(PeerRole) -> bool| {
        let count = |peers: &[Peer]| peers.iter().filter(|peer| votes(peer.role)).count();
        count(usable).saturating_sub(count(&region.peers) / 2 + 1)
    };
    spare(PeerRole::is_voter_incoming).min(spare(PeerRole::is_voter_outgoing))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PeerId;

    fn spare(voters: u64, faults: &[(u64, u64, Cause)], behind: u64) -> usize {
        let peer = |id| Peer { id: PeerId(id), store: StoreId(id), role: PeerRole::Voter };
        let region = Region { peers: (1..=voters).map(peer).collect(), ..Region::default() };
        let mut judgement = Judgement::default();
        for (by, store, cause) in faults {
            let report = judgement.reports.entry(StoreId(*by)).or_default();
            report.push(Fault::new(StoreId(*store), *cause, ""));
        }
        spare_voters(&region, &judgement.usable(&region, |peer| peer.id.0 == behind))
    }

    #[test]
    fn a_voter_that_is_behind_or_has_a_fault_does_not_count() {
        assert_eq!([spare(3, &[], 0), spare(3, &[], 2), spare(5, &[], 2)], [1, 0, 1]);
        for cause in [Cause::Disk, Cause::DiskFull, Cause::Certificate, Cause::named("new")] {
            assert_eq!(spare(3, &[(2, 2, cause)], 0), 0);
            assert_eq!(spare(3, &[(4, 4, cause)], 0), 1, "it has no voter of the region");
            assert_eq!(spare(5, &[(2, 2, cause)], 2), 1, "it is one voter");
        }
    }

    #[test]
    fn a_loss_of_files_counts_for_all_if_the_sound_stores_are_no_majority() {
        let counts = |answering: u64, lost: u64, absent: u64| {
            let mut judgement = Judgement::default();
            for store in (1..=answering).map(StoreId) {
                let fault = (store.0 <= lost).then(|| Fault::new(store, Cause::named("files"), ""));
                judgement.reports.insert(store, fault.into_iter().collect());
            }
            judgement.absent.extend((1..=absent).map(|id| StoreId(answering + id)));
            judgement.loss_without_majority().is_some()
        };
        assert!(counts(1, 1, 0) && counts(2, 1, 0) && counts(3, 2, 0) && counts(2, 1, 1));
        assert!(!counts(3, 1, 0) && !counts(4, 1, 1) && !counts(1, 0, 2));
        assert!(counts(5, 2, 0), "a region may have two of its three voters on them");
    }

    #[test]
    fn of_two_voters_that_do_not_reach_each_other_one_counts() {
        let cut = |from, to| (from, to, Cause::Unreachable);
        assert_eq!(spare(3, &[cut(1, 2)], 0), 0);
        assert_eq!(spare(3, &[cut(1, 4)], 0), 1);
        assert_eq!(spare(5, &[cut(1, 2), cut(2, 1), cut(3, 1)], 0), 1);
        assert_eq!(spare(5, &[cut(1, 2), cut(3, 4)], 0), 0);
    }
}
