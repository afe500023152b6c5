//! Executes the splits that [`pinion_scheduler::load::splits`] decides. Core 0 plans.

use crate::core::Shard;
use crate::core::load::ROUND;
use pinion_scheduler::load::splits::Splitter;
use pinion_scheduler::merge::SplitCause;
use pinion_types::key::Escaped;
use pinion_types::{Refusal, RegionId};

/// Splits the regions that this store leads and that are too busy, until the store stops.
pub(crate) async fn split_busy_regions(shard: Shard) {
    let (state, mut splitter) = (&shard.0.placement.load, Splitter::default());
    loop {
        pinion_runtime::pause(ROUND).await;
        let splits = {
            let router = shard.router();
            let find = |region| router.get(region).map(|route| &route.region);
            splitter.plan(&state.tracker.borrow(), &state.policy.borrow(), find)
        };
        for (region, keys) in splits {
            let split = async move |shard| split(&shard, region, keys).await;
            if let Ok(Err(refusal)) = shard.call(shard.core_of(region), split).await {
                log::debug!("region {region} is busy and is not split: {refusal}");
            }
        }
    }
}

async fn split(shard: &Shard, region: RegionId, keys: Vec<Vec<u8>>) -> Result<(), Refusal> {
    if shard.leading(region)?.is_joint() {
        return Ok(());
    }
    let made = shard.split_here(region, keys.clone(), Some(SplitCause::Load)).await?;
    let borders: Vec<_> = keys.iter().map(|key| Escaped(key).to_string()).collect();
    log::info!("region {region} is busy and is split at {}", borders.join(", "));
    shard.0.placement.load.splits.update(|count| count + 1);
    shard.spread(&made).await;
    Ok(())
}
