//! Executes the splits that [`pinion_scheduler::load::splits`] decides. Core 0 plans.

use crate::region_changes::RegionChanges;
use crate::region_changes::load::ROUND;
use pinion_scheduler::load::splits::Splitter;
use pinion_scheduler::merge::SplitCause;
use pinion_types::key::Escaped;
use pinion_types::{Refusal, RegionId};

/// Splits the regions that this store leads and that are too busy, until the store stops.
pub(crate) async fn split_busy_regions(changes: RegionChanges) {
    let (state, mut splitter) = (&changes.load, Splitter::default());
    loop {
        pinion_runtime::pause(ROUND).await;
        let splits = {
            let router = changes.core.router();
            let find = |region| router.get(region).map(|route| &route.region);
            splitter.plan(&state.tracker.borrow(), &state.policy.borrow(), find)
        };
        for (region, keys) in splits {
            let split = async move |changes: RegionChanges| split(&changes, region, keys).await;
            if let Ok(Err(refusal)) = changes.core.call(changes.core.core_of(region), split).await {
                log::debug!("region {region} is busy and is not split: {refusal}");
            }
        }
    }
}

async fn split(
    changes: &RegionChanges,
    region: RegionId,
    keys: Vec<Vec<u8>>,
) -> Result<(), Refusal> {
    if changes.cluster.leading(region)?.is_joint() {
        return Ok(());
    }
    let made = changes.split_here(region, keys.clone(), Some(SplitCause::Load)).await?;
    let borders: Vec<_> = keys.iter().map(|key| Escaped(key).to_string()).collect();
    log::info!("region {region} is busy and is split at {}", borders.join(", "));
    changes.load.splits.update(|count| count + 1);
    changes.spread(&made).await;
    Ok(())
}
