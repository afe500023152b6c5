//! How far a store's logs are durable. It reports that, so that another store notices when they
//! went back.
//!
//! A store that comes back with an old copy of its directory has forgotten what it promised since:
//! a vote, or an entry that a quorum relies on. So each store tells the others how far its logs
//! are, they remember it, and the next time it starts they compare.
//!
//! A position alone does not prove much: a store that lost the end of its log writes on, and soon
//! passes the position that the others know. So positions belong to an *incarnation*: a store
//! begins one at each start, with a random id, and keeps the list of its incarnations and how far
//! its logs were at the end of each. What the others remember must be on that list.

/// Incarnations that a store keeps. Another store that was away for longer cannot tell any more
/// whether this one went back, and takes it that it did not.
const INCARNATIONS_MAX: usize = 1024;

/// A store's time from one start to the next.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Incarnation {
    /// Drawn at the start.
    pub id: u64,
    /// The last durable group of each core's log, at the end of the incarnation or as of now.
    pub positions: Vec<u64>,
}

/// The incarnations of a store, oldest first. The last one is the present one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Incarnations {
    /// The number of the first incarnation in the list; incarnations are numbered from 0.
    pub first: u64,
    /// The incarnations.
    pub list: Vec<Incarnation>,
}

/// How far a store's logs were when it last reported them to another one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReportedPosition {
    /// The number of its incarnation then.
    pub number: u64,
    /// That incarnation, with the positions that the store reported.
    pub incarnation: Incarnation,
}

impl Incarnations {
    /// Begins an incarnation of a store that has so many cores now. `positions` are those of all
    /// logs that the start has found, where the incarnation before ended.
    pub fn begin(&mut self, id: u64, mut positions: Vec<u64>, cores: usize) {
        if let Some(last) = self.list.last_mut() {
            last.positions.clone_from(&positions);
        }
        // The logs of cores that no longer exist are about to go.
        positions.truncate(cores);
        self.list.push(Incarnation { id, positions });
        if self.list.len() > INCARNATIONS_MAX {
            self.list.remove(0);
            self.first += 1;
        }
    }

    /// The present incarnation, as another store is to remember it.
    pub fn present(&self) -> Option<ReportedPosition> {
        let incarnation = self.list.last()?.clone();
        Some(ReportedPosition { number: self.first + self.list.len() as u64 - 1, incarnation })
    }

    /// Whether these incarnations hold what was reported of one of them: it is on the list, and its
    /// logs were at least so far at its end.
    pub fn hold(&self, reported: &ReportedPosition) -> bool {
        let Some(index) = reported.number.checked_sub(self.first) else { return true };
        let incarnation = usize::try_from(index).ok().and_then(|index| self.list.get(index));
        incarnation.is_some_and(|incarnation| {
            let at = |core: usize| incarnation.positions.get(core).copied().unwrap_or_default();
            incarnation.id == reported.incarnation.id
                && (0..)
                    .zip(&reported.incarnation.positions)
                    .all(|(core, position)| at(core) >= *position)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A store that has started twice, and is at these positions now.
    fn incarnations(positions: [u64; 2]) -> Incarnations {
        let mut incarnations = Incarnations::default();
        incarnations.begin(70, vec![0, 0], 2);
        incarnations.begin(71, vec![10, 20], 2);
        incarnations.list[1].positions = positions.to_vec();
        incarnations
    }

    #[test]
    fn a_store_that_has_all_that_it_told_did_not_go_back() {
        let reported = incarnations([15, 20]).present().unwrap();
        let mut later = incarnations([16, 20]);
        assert!(later.hold(&reported));
        later.begin(72, vec![30, 31], 2);
        assert!(later.hold(&reported) && later.hold(&incarnations([9, 9]).present().unwrap()));
    }

    #[test]
    fn a_store_that_lost_the_end_of_a_log_went_back() {
        let reported = incarnations([15, 20]).present().unwrap();
        assert!(!incarnations([15, 19]).hold(&reported) && !incarnations([14, 99]).hold(&reported));
        // It has written more than it ever told, in an incarnation that nobody has heard of.
        let mut copy = Incarnations::default();
        copy.begin(70, vec![0, 0], 2);
        copy.begin(90, vec![10, 20], 2);
        copy.begin(91, vec![999, 999], 2);
        assert!(!copy.hold(&reported));
    }

    #[test]
    fn a_core_less_is_no_loss_and_a_log_less_is() {
        let reported = incarnations([15, 20]).present().unwrap();
        let mut fewer = incarnations([15, 20]);
        fewer.begin(72, vec![16, 20], 1);
        let at_once = fewer.present().unwrap();
        fewer.list[2].positions = vec![30];
        assert!(fewer.hold(&reported) && fewer.hold(&at_once));
        fewer.begin(73, vec![40], 1);
        assert!(fewer.hold(&reported) && fewer.hold(&at_once));
        let mut lost = incarnations([15, 20]);
        lost.begin(72, vec![16], 2);
        assert!(!lost.hold(&reported));
    }

    #[test]
    fn incarnations_that_are_no_longer_listed_cannot_be_judged() {
        let reported = incarnations([15, 20]).present().unwrap();
        let mut old = incarnations([15, 20]);
        for id in 0..2 * INCARNATIONS_MAX as u64 {
            old.begin(1000 + id, vec![99, 99], 2);
        }
        assert_eq!(old.list.len(), INCARNATIONS_MAX);
        assert!(old.hold(&reported));
    }
}
