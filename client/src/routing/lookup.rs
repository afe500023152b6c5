//! Looking up the regions of many keys at the same time.
//!
//! The keys are sorted, and the region of the middle one is looked up. The keys before that region
//! and those after it share no region, so both lists go on side by side. Each region is asked for
//! once, and up to [`LOOKUPS_MAX`] lookups share a round trip.

use super::Entry;
use crate::call::Failure;
use crate::cluster::Cluster;
use futures_util::StreamExt as _;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use std::rc::Rc;

/// Lookups under way at most. Each is a call to several stores.
const LOOKUPS_MAX: usize = 128;

type Keys<'a> = &'a [Vec<u8>];

impl Cluster {
    /// The region of a stored key. If the cache lacks it, the regions of the `others` are looked up
    /// too, because the caller needs them next.
    pub(crate) async fn locate_among(
        &self,
        stored: &[u8],
        others: impl FnOnce() -> Vec<Vec<u8>>,
    ) -> Result<Rc<Entry>, Failure> {
        // The borrow ends before anything waits.
        let found = self.known.cache.borrow().find(stored);
        if let Some(entry) = found {
            return Ok(entry);
        }
        self.look_up_many(others()).await?;
        self.locate(stored).await
    }

    /// Brings the regions of these stored keys into the cache.
    fn look_up_many(&self, mut keys: Vec<Vec<u8>>) -> LocalBoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            keys.retain(|key| self.known.cache.borrow().find(key).is_none());
            keys.sort_unstable();
            let (mut lists, mut asked) = (vec![&keys[..]], FuturesUnordered::new());
            loop {
                while asked.len() < LOOKUPS_MAX
                    && let Some(list) = lists.pop()
                {
                    if !list.is_empty() {
                        asked.push(self.look_up_middle(list));
                    }
                }
                let Some(rest) = asked.next().await else { return Ok(()) };
                lists.extend(rest?);
            }
        })
    }

    /// Looks up the region of the middle key. Returns the keys before and after that region.
    async fn look_up_middle<'a>(&self, keys: Keys<'a>) -> Result<[Keys<'a>; 2], Failure> {
        let middle = keys.len() / 2;
        let entry = self.locate(&keys[middle]).await?;
        let (before, after) = (&keys[..middle], &keys[middle + 1..]);
        Ok([
            &before[..before.partition_point(|key| !entry.region.contains(key))],
            &after[after.partition_point(|key| entry.region.contains(key))..],
        ])
    }
}
