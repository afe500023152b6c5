//! The borders between regions that stores have made by themselves. Only these have a record in the
//! cluster metadata, and only these go by themselves. So a split stays that an administrator or an
//! earlier version has made.

use crate::cluster::system_region::{ClusterAnswer, ClusterCall, ClusterReply, RETRY_AFTER};
use crate::core::Shard;
use crate::records::metadata;
use crate::records::value;
use crate::replica::{Peer, Proposal, ScanLimits};
use pinion_capnp::admin::BorderCauses;
use pinion_capnp::link::MarkBorders;
use pinion_engine::batch::WriteBatch;
use pinion_scheduler::merge::{MergePlanner, SplitCause};
use pinion_types::{ColumnFamily, Refusal, RegionId};
use std::rc::Rc;
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;
/// One page of the records.
const PAGE: ScanLimits =
    ScanLimits { pairs: 1024, bytes: 1 << 20, entries: None, keys_only: false, reverse: false };

/// Has borders marked by whichever store leads the system region.
pub(crate) async fn mark(shard: &Shard, marks: MarkBorders) -> Result<(), Refusal> {
    let here = async |_: &mut ClusterCall| {
        let marks = marks.clone();
        let mark =
            async move |shard, system| Borders { shard: &shard, system: &system }.mark(marks).await;
        shard.at_system_leader(mark).await
    };
    shard.ask_system_leader(ClusterCall::MarkBorders(marks.clone()), here).await.map(drop)
}

/// Serves `Admin.borders`, if this store leads the system region.
pub(crate) async fn causes(
    shard: &Shard,
    BorderCauses { regions, set, .. }: BorderCauses,
) -> Result<Vec<Option<SplitCause>>, Refusal> {
    let serve = async move |shard: Shard, system: Rc<Peer>| {
        if set.is_some() && !regions.is_empty() {
            let marks = MarkBorders { regions: regions.clone(), cause: set };
            Borders { shard: &shard, system: &system }.mark(marks).await?;
        }
        let mut causes = Vec::new();
        for key in regions.into_iter().map(metadata::border_key) {
            let record = shard.read_metadata(&system, &key).await?;
            causes.push(record.and_then(|value| Some(metadata::border(&key, &value)?.1)));
        }
        Ok(causes)
    };
    shard.at_system_leader(serve).await
}

/// The records of borders, on the core that leads the system region.
pub(crate) struct Borders<'a> {
    pub(crate) shard: &'a Shard,
    pub(crate) system: &'a Rc<Peer>,
}

impl Borders<'_> {
    /// Records borders that a store is about to make by itself, or makes such borders stay.
    pub(crate) async fn mark(&self, MarkBorders { regions, cause }: MarkBorders) -> ClusterAnswer {
        if cause.is_none() {
            for &region in &regions {
                if !self.may_go(region).await? {
                    return Err(metadata::begins_there_already(region));
                }
            }
            if self.planner(|it| regions.iter().all(|id| it.keep_border(*id))) == Some(false) {
                return Err(Refusal::ServerBusy { retry_after: RETRY_AFTER });
            }
        }
        self.write(&regions, cause).await?;
        self.add(regions.into_iter().filter_map(|region| Some((region, cause?))));
        Ok(ClusterReply::Marked)
    }

    pub(crate) async fn may_go(&self, border: RegionId) -> Result<bool, Refusal> {
        Ok(self.shard.read_metadata(self.system, &metadata::border_key(border)).await?.is_some())
    }

    /// Writes the records of borders, or deletes them if there is no cause.
    pub(crate) async fn write(
        &self,
        regions: &[RegionId],
        cause: Option<SplitCause>,
    ) -> Result<(), Refusal> {
        let mut batch = WriteBatch::default();
        for key in regions.iter().map(|region| metadata::border_key(*region)) {
            match cause.map(metadata::encode_cause) {
                Some(cause) => batch.put_parts(FAMILY, &key, [&value::envelope(None), &cause]),
                None => batch.delete(FAMILY, &key),
            }
        }
        let write = Proposal::Write(batch.into_bytes());
        self.shard.propose_at_once(self.system, self.system.basis(), write).await.map(drop)
    }

    /// Gives all records to a scheduler that has just begun.
    pub(crate) async fn read_all(&self) -> Result<(), Refusal> {
        let (start, end) = metadata::borders_range();
        let mut next = Some(start);
        while let Some(start) = next {
            let page = self.system.scan(FAMILY, &start, &end, PAGE).await;
            let page = page.map_err(|error| error.refusal())?;
            self.add(page.pairs.iter().filter_map(|(key, value)| metadata::border(key, value)));
            next = page.resume;
            pinion_runtime::yield_now().await;
        }
        Ok(())
    }

    fn add(&self, borders: impl Iterator<Item = (RegionId, SplitCause)>) {
        let now = Duration::from_nanos(pinion_runtime::now().as_nanos());
        self.planner(|it| borders.for_each(|(region, cause)| it.add_border(region, cause, now)));
    }

    /// Looks at the planner of this term, if the scheduler has begun.
    fn planner<T>(&self, look: impl FnOnce(&mut MergePlanner) -> T) -> Option<T> {
        let mut present = self.shard.0.placement.scheduler.borrow_mut();
        let present = present.as_mut().filter(|present| present.term == self.system.term())?;
        Some(look(&mut present.merges.planner))
    }
}
