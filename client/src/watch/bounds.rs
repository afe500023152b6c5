//! The positions that a store gives to a client with prefixes, for which it reads a watch.
//!
//! A position names the first key of each region, and that may be another user's. So the store
//! replaces such a key by the range's start, and finds it again by the region's id.

use super::{WatchClient, Watcher};
use crate::{Error, RegionId};

impl Watcher {
    /// Like [`Self::position`], without any key outside of the range.
    pub fn position_within_range(&self) -> Vec<u8> {
        let mut position = self.position.clone();
        let start = position.pieces[0].start.clone();
        for log in position.pieces.iter_mut().filter_map(|piece| piece.log.as_mut()) {
            if log.region_start < start {
                log.region_start.clone_from(&start);
            }
        }
        position.encode()
    }

    /// Undoes [`Self::position_within_range`]. No key outside of the range that the position has
    /// named counts afterwards, so a forged one reveals nothing.
    pub async fn restore_bounds(&mut self) -> Result<(), Error> {
        let start = self.position.pieces[0].start.clone();
        for log in self.position.pieces.iter_mut().filter_map(|piece| piece.log.as_mut()) {
            if log.region_start <= start {
                // A region that is gone was merged into the one that has the range's start.
                let found = start_of(&self.watches, log.region, &start).await?;
                log.region_start = found.filter(|it| *it < start).unwrap_or_else(|| start.clone());
            }
        }
        Ok(())
    }
}

/// The first stored key of a region, which never changes. It probably has the key `near`.
async fn start_of(
    watches: &WatchClient,
    region: RegionId,
    near: &[u8],
) -> Result<Option<Vec<u8>>, Error> {
    let cached = || watches.router().cache().of(region).map(|it| it.region.start.clone());
    if cached().is_none() {
        drop(watches.router().locate(near).await);
    }
    if let Some(start) = cached() {
        return Ok(Some(start));
    }
    let mut regions = watches.calls().regions().await?.into_iter();
    Ok(regions.find(|info| info.region.id == region).map(|info| info.region.start))
}
