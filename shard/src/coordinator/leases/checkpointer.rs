//! Reads and writes the [checkpoints](pinion_txn::lease::checkpoints) of leases.
//!
//! They are records of the system region. So only the present term can change them, a full disk
//! does not refuse their deletion, they leave no old versions, and no backup has them.

use super::Keeper;
use crate::coordinator::{Coordinator, SystemRegion, monotonic};
use crate::records::formats::FormatSet;
use crate::records::{metadata, value};
use pinion_engine::batch::WriteBatch;
use pinion_runtime::sleep;
use pinion_txn::lease::LeaseId;
use pinion_txn::lease::checkpoints::{Changes, Checkpoint, Clock};
use pinion_types::{ColumnFamily, Refusal};
use std::collections::BTreeMap;
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;
const FORMAT: FormatSet = FormatSet::LEASE_CHECKPOINTS;
/// Records that one scan reads.
const PAGE_MAX: usize = 4096;
/// The pause after a failed write, and after a failed adoption.
const WRITE_PAUSE: Duration = Duration::from_millis(100);
const ADOPTION_PAUSE: Duration = Duration::from_secs(1);

/// The records that former keepers have left.
#[derive(Default)]
pub(super) struct Stored {
    pub(super) clock: Clock,
    /// `None` for a record that does not hold in this cluster.
    pub(super) checkpoints: BTreeMap<LeaseId, Option<Checkpoint>>,
}

/// Reads the records, unless the cluster has not adopted their format.
pub(super) async fn load(
    coordinator: &Coordinator<impl SystemRegion>,
) -> Result<Option<Stored>, Refusal> {
    if !coordinator.has_adopted(FORMAT).await? {
        return Ok(None);
    }
    let region = &coordinator.region;
    // A former keeper of the same Raft term may have a write under way. It comes before this one.
    region.write(WriteBatch::default()).await?;
    // A clock that begins again only makes leases end later.
    let clock = region.read(&metadata::lease_clock_key()).await?;
    let clock = clock.and_then(|record| Clock::decode(&record)).unwrap_or_default();
    let mut checkpoints = BTreeMap::new();
    let (start, end) = metadata::checkpoints_range();
    let mut next = Some(start);
    while let Some(start) = next {
        let page = region.scan((start, end.clone()), PAGE_MAX, usize::MAX).await?;
        checkpoints.extend(page.pairs.iter().filter_map(|(key, record)| {
            let checkpoint = Checkpoint::decode(record, coordinator.cluster());
            Some((metadata::lease_of_checkpoint(key)?, checkpoint))
        }));
        next = page.resume;
    }
    Ok(Some(Stored { clock, checkpoints }))
}

/// Does the writes that the keeper's table asks for, one at a time. It never returns.
pub(super) async fn run(
    coordinator: &Coordinator<impl SystemRegion>,
    keeper: &Keeper,
    mut is_adopted: bool,
) {
    let region = &coordinator.region;
    loop {
        let has_changes = |may_save| keeper.table.borrow().has_changes(monotonic(), may_save);
        // The disk's reserve is for deletions.
        let may_save = has_changes(true) && region.accepts_writes();
        if !has_changes(may_save) {
            keeper.more_to_save.wait().await;
        } else if is_adopted {
            let changes = keeper.table.borrow_mut().begin_changes(monotonic(), may_save);
            while let Err(error) = region.write(batch(&changes, keeper.cluster.id())).await {
                log::debug!("the checkpoints of leases are not written yet: {error}");
                sleep(WRITE_PAUSE).await;
            }
            keeper.table.borrow_mut().finish_changes(&changes);
            keeper.settled.notify();
        } else if Box::pin(coordinator.adopt_if_known(FORMAT)).await == Ok(true) {
            is_adopted = true;
        } else {
            sleep(ADOPTION_PAUSE).await;
        }
    }
}

fn batch(changes: &Changes, cluster: u64) -> WriteBatch {
    let mut batch = WriteBatch::default();
    let envelope = value::envelope(None);
    batch.put_parts(FAMILY, &metadata::lease_clock_key(), [&envelope, &changes.clock.encode()]);
    for (id, checkpoint) in &changes.saved {
        let record = checkpoint.encode(cluster);
        batch.put_parts(FAMILY, &metadata::checkpoint_key(*id), [&envelope, &record]);
    }
    for id in &changes.undone {
        batch.delete(FAMILY, &metadata::checkpoint_key(*id));
    }
    batch
}
