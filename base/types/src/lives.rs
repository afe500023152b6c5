//! How far a store's logs are durable, told so that another store notices when they went back.
//!
//! A store that comes back with an old copy of its directory has forgotten what it promised since:
//! a vote, or an entry that a quorum relies on. So each store tells the others how far its logs
//! are, they remember it, and the next time it starts they compare.
//!
//! A position alone does not prove much: a store that lost the end of its log writes on, and soon
//! passes the position that the others know. So positions belong to a *life*: a store begins one at
//! each start, with a random id, and keeps the list of its lives and how far its logs were at the
//! end of each. What the others remember must be on that list.

/// Lives that a store keeps. Another store that was away for longer cannot tell any more whether
/// this one went back, and takes it that it did not.
const LIVES_MAX: usize = 1024;

/// A store's time from one start to the next.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Life {
    /// Drawn at the start.
    pub id: u64,
    /// The last durable group of each core's log, at the end of the life or as of now.
    pub positions: Vec<u64>,
}

/// The lives of a store, oldest first. The last one is the present one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lives {
    /// The number of the first life in the list; lives are numbered from 0.
    pub first: u64,
    /// The lives.
    pub list: Vec<Life>,
}

/// How far a store's logs were when it last told another one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Told {
    /// The number of its life then.
    pub number: u64,
    /// That life, with the positions that the store told.
    pub life: Life,
}

impl Lives {
    /// Begins a life of a store that has so many cores now. `positions` are those of all logs that
    /// the start has found, where the life before ended.
    pub fn begin(&mut self, id: u64, mut positions: Vec<u64>, cores: usize) {
        if let Some(last) = self.list.last_mut() {
            last.positions.clone_from(&positions);
        }
        // The logs of cores that no longer exist are about to go.
        positions.truncate(cores);
        self.list.push(Life { id, positions });
        if self.list.len() > LIVES_MAX {
            self.list.remove(0);
            self.first += 1;
        }
    }

    /// The present life, as another store is to remember it.
    pub fn present(&self) -> Option<Told> {
        let life = self.list.last()?.clone();
        Some(Told { number: self.first + self.list.len() as u64 - 1, life })
    }

    /// Whether these lives hold what was told of one of them: it is on the list, and its logs were
    /// at least so far at its end.
    pub fn hold(&self, told: &Told) -> bool {
        let Some(place) = told.number.checked_sub(self.first) else { return true };
        let life = usize::try_from(place).ok().and_then(|place| self.list.get(place));
        life.is_some_and(|life| {
            let at = |core: usize| life.positions.get(core).copied().unwrap_or_default();
            life.id == told.life.id
                && (0..).zip(&told.life.positions).all(|(core, position)| at(core) >= *position)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A store that has started twice, and is at these positions now.
    fn lives(positions: [u64; 2]) -> Lives {
        let mut lives = Lives::default();
        lives.begin(70, vec![0, 0], 2);
        lives.begin(71, vec![10, 20], 2);
        lives.list[1].positions = positions.to_vec();
        lives
    }

    #[test]
    fn a_store_that_has_all_that_it_told_did_not_go_back() {
        let told = lives([15, 20]).present().unwrap();
        let mut later = lives([16, 20]);
        assert!(later.hold(&told));
        later.begin(72, vec![30, 31], 2);
        assert!(later.hold(&told) && later.hold(&lives([9, 9]).present().unwrap()));
    }

    #[test]
    fn a_store_that_lost_the_end_of_a_log_went_back() {
        let told = lives([15, 20]).present().unwrap();
        assert!(!lives([15, 19]).hold(&told) && !lives([14, 99]).hold(&told));
        // It has written more than it ever told, in a life that nobody has heard of.
        let mut copy = Lives::default();
        copy.begin(70, vec![0, 0], 2);
        copy.begin(90, vec![10, 20], 2);
        copy.begin(91, vec![999, 999], 2);
        assert!(!copy.hold(&told));
    }

    #[test]
    fn a_core_less_is_no_loss_and_a_log_less_is() {
        let told = lives([15, 20]).present().unwrap();
        let mut fewer = lives([15, 20]);
        fewer.begin(72, vec![16, 20], 1);
        let at_once = fewer.present().unwrap();
        fewer.list[2].positions = vec![30];
        assert!(fewer.hold(&told) && fewer.hold(&at_once));
        fewer.begin(73, vec![40], 1);
        assert!(fewer.hold(&told) && fewer.hold(&at_once));
        let mut lost = lives([15, 20]);
        lost.begin(72, vec![16], 2);
        assert!(!lost.hold(&told));
    }

    #[test]
    fn lives_that_are_no_longer_listed_cannot_be_judged() {
        let told = lives([15, 20]).present().unwrap();
        let mut old = lives([15, 20]);
        for id in 0..2 * LIVES_MAX as u64 {
            old.begin(1000 + id, vec![99, 99], 2);
        }
        assert_eq!(old.list.len(), LIVES_MAX);
        assert!(old.hold(&told));
    }
}
