//! The borders between regions that stores have made by themselves. Only these have a record in the
//! cluster metadata, and only these go by themselves. So a split stays that an administrator or an
//! earlier version has made.

use crate::coordinator::{Coordinator, RETRY_AFTER, SystemRegion, monotonic};
use crate::records::metadata;
use crate::records::value;
use pinion_capnp::admin::BorderCauses;
use pinion_capnp_server::link::MarkBorders;
use pinion_engine::batch::WriteBatch;
use pinion_scheduler::merge::{MergePlanner, SplitCause};
use pinion_types::{ColumnFamily, Refusal, RegionId};

const FAMILY: ColumnFamily = ColumnFamily::Default;
/// The records in one page of a scan, and their bytes.
const PAGE_PAIRS: usize = 1024;
const PAGE_BYTES: usize = 1 << 20;

impl<R: SystemRegion> Coordinator<R> {
    /// Serves `Admin.borders`.
    pub(crate) async fn border_causes(
        &self,
        BorderCauses { regions, set, .. }: BorderCauses,
    ) -> Result<Vec<Option<SplitCause>>, Refusal> {
        if set.is_some() && !regions.is_empty() {
            self.mark_borders(MarkBorders { regions: regions.clone(), cause: set }).await?;
        }
        let mut causes = Vec::new();
        for key in regions.into_iter().map(metadata::border_key) {
            let record = self.region.read(&key).await?;
            causes.push(record.and_then(|value| Some(metadata::border(&key, &value)?.1)));
        }
        Ok(causes)
    }

    /// Records borders that a store is about to make by itself, or makes such borders stay.
    pub(crate) async fn mark_borders(
        &self,
        MarkBorders { regions, cause }: MarkBorders,
    ) -> Result<(), Refusal> {
        if cause.is_none() {
            for &region in &regions {
                if !self.border_may_go(region).await? {
                    return Err(metadata::begins_there_already(region));
                }
            }
            if self.planner(|it| regions.iter().all(|id| it.keep_border(*id))) == Some(false) {
                return Err(Refusal::ServerBusy { retry_after: RETRY_AFTER });
            }
        }
        self.write_borders(&regions, cause).await?;
        self.add_borders(regions.into_iter().filter_map(|region| Some((region, cause?))));
        Ok(())
    }

    pub(super) async fn border_may_go(&self, border: RegionId) -> Result<bool, Refusal> {
        Ok(self.region.read(&metadata::border_key(border)).await?.is_some())
    }

    /// Writes the records of borders, or deletes them if there is no cause.
    pub(super) async fn write_borders(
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
        self.region.write(batch).await
    }

    /// Gives all records to a scheduler that has just begun.
    pub(super) async fn read_borders(&self) -> Result<(), Refusal> {
        let (start, end) = metadata::borders_range();
        let mut next = Some(start);
        while let Some(start) = next {
            let page = self.region.scan((start, end.clone()), PAGE_PAIRS, PAGE_BYTES).await?;
            self.add_borders(
                page.pairs.iter().filter_map(|(key, value)| metadata::border(key, value)),
            );
            next = page.resume;
            pinion_runtime::yield_now().await;
        }
        Ok(())
    }

    fn add_borders(&self, borders: impl Iterator<Item = (RegionId, SplitCause)>) {
        let now = monotonic();
        self.planner(|it| borders.for_each(|(region, cause)| it.add_border(region, cause, now)));
    }

    fn planner<T>(&self, work: impl FnOnce(&mut MergePlanner) -> T) -> Option<T> {
        self.with_scheduler(|it| work(&mut it.merges.planner)).ok()
    }
}
