//! Merges of regions and moves between cores that an administrator asks for.

use super::AdminClient;
use crate::call::Retry;
use crate::routing::{Failure, Pause};
use crate::{Error, RegionId, StoreId};
use pinion_capnp::admin::{BorderCauses, MergeRegions, MoveToCore, SplitCause};
use pinion_capnp::{Client as Connection, ClientError, Refusal, RegionInfo};
use pinion_types::cold_sort::ColdSort as _;
use std::time::Duration;

/// The pause between two tries of a merge. Each lists all regions.
const MERGE_AGAIN: Pause = Pause::AtLeast(Duration::from_millis(100));

impl AdminClient<'_> {
    /// Merges two neighbouring regions.
    pub(crate) async fn merge(&self, call: MergeRegions) -> Result<RegionInfo, Error> {
        let regions = self.calls.regions().await?;
        let find = |id| regions.iter().find(|it| it.region.id == id).ok_or(Error::NoSuchRegion(id));
        let mut both = [find(call.regions[0])?, find(call.regions[1])?];
        both.cold_sort_by_key(|info| &info.region.start);
        let [left, right] = both;
        let ask = async |connection: &Connection| match connection.ask(&call).await {
            Err(ClientError::Refused(
                refusal @ (Refusal::ServerBusy { .. } | Refusal::RegionNotFound(_)),
            )) => Ok(Some(refusal)),
            answer => answer.map(|()| None),
        };
        let mut retry = Retry::new(self.calls.options().admin_timeout);
        loop {
            let refusal = self.calls.change_at_system_region(!call.dry_run, ask).await?;
            if refusal.is_none() && call.dry_run {
                return Ok(united(left, right));
            }
            // A try whose answer was lost may have merged them.
            let regions = self.calls.regions().await?;
            let find = |id| regions.iter().find(|it| it.region.id == id);
            match (find(left.region.id), find(right.region.id), refusal) {
                (Some(merged), None, _) | (Some(merged), _, None) => return Ok(merged.clone()),
                (None, ..) => return Err(Error::NoSuchRegion(left.region.id)),
                (_, _, Some(refusal)) => {
                    retry.after(Failure::Again(refusal.into(), MERGE_AGAIN)).await?;
                }
            }
        }
    }

    /// Why the borders were made at which these regions begin; `None` for one that stays. With
    /// `set`, they first get that cause.
    pub(crate) async fn border_causes(
        &self,
        regions: &[RegionId],
        set: Option<SplitCause>,
    ) -> Result<Vec<Option<SplitCause>>, Error> {
        let mut causes = Vec::new();
        for regions in regions.chunks(BorderCauses::REGIONS_MAX as usize) {
            causes.extend(self.administer(set.is_some(), &BorderCauses::new(regions, set)).await?);
        }
        Ok(causes)
    }

    /// Moves a store's replica of a region to another core of that store, while the region serves.
    pub(crate) async fn move_to_core(
        &self,
        store: StoreId,
        call: MoveToCore,
    ) -> Result<RegionInfo, Error> {
        if !self.router.stores().await?.iter().any(|record| record.id == store) {
            return Err(Error::NoSuchStore(store));
        }
        let mut retry = self.calls.retry();
        loop {
            let mut is_sent = false;
            let asked = async {
                let connection = self.router.store_connection(store).await?;
                is_sent = true;
                connection.ask(&call).await
            };
            let answer = self.router.timer().until(retry.deadline, asked).await;
            match answer.unwrap_or(Err(ClientError::TimedOut(retry.timeout))) {
                Ok(info) => return Ok(info),
                Err(busy @ ClientError::Refused(Refusal::ServerBusy { .. })) => {
                    retry.after(Failure::Again(busy, Pause::Growing)).await?;
                }
                Err(error) => return Err(Error::from_sent(error, is_sent)),
            }
        }
    }
}

/// The region that a merge would make.
fn united(left: &RegionInfo, right: &RegionInfo) -> RegionInfo {
    let mut merged = left.clone();
    merged.region.end.clone_from(&right.region.end);
    merged.approximate_size_bytes += right.approximate_size_bytes;
    merged.approximate_keys += right.approximate_keys;
    merged
}
