//! Facts about a core's peers, for periodic work that must not visit every hibernating region.

use crate::core::regions::Regions;
use crate::replica::Peer;
use pinion_types::RegionId;
use std::collections::BTreeMap;

/// Hibernating peers that each update looks at again, in turn. Compactions change their sizes.
const REVISITED: usize = 64;

/// A fact for some of the peers, as of the last update.
pub(crate) struct Survey<T> {
    facts: BTreeMap<RegionId, T>,
    /// The roster's version and last number at the last update.
    seen: Option<(u64, u64)>,
    /// The number of the last hibernating peer that was looked at again.
    revisited: u64,
}

impl<T> Default for Survey<T> {
    fn default() -> Self {
        Self { facts: BTreeMap::new(), seen: None, revisited: 0 }
    }
}

impl<T> Survey<T> {
    /// Looks at the peers that were awake since the last update. Looks at all of them if a peer has
    /// left or the liveness of a store has changed, and returns whether it did.
    pub(crate) fn update(
        &mut self,
        regions: &Regions,
        mut look: impl FnMut(&Peer) -> Option<T>,
    ) -> bool {
        let roster = regions.roster();
        let seen = self.seen.replace((roster.version(), roster.last_number()));
        let seen = seen.filter(|(version, _)| *version == roster.version());
        if seen.is_none() {
            self.facts.clear();
        }
        let number = seen.map_or(0, |(_, number)| number);
        let mut hibernating = roster.hibernating_after(self.revisited, REVISITED);
        self.revisited = hibernating.get(REVISITED - 1).map_or(0, |(last, _)| *last);
        hibernating.retain(|(earlier, _)| *earlier <= number);
        hibernating.extend(roster.hibernating_after(number, usize::MAX));
        for id in hibernating.into_iter().map(|(_, id)| id).chain(roster.awake()) {
            match regions.peer(id).and_then(|peer| look(&peer)) {
                Some(fact) => self.facts.insert(id, fact),
                None => self.facts.remove(&id),
            };
        }
        seen.is_none()
    }

    pub(crate) fn facts(&self) -> &BTreeMap<RegionId, T> {
        &self.facts
    }
}
