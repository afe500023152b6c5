//! The calls about a store's background work: its scrub, and why its writers are slowed.

use crate::core::Shard;
use crate::core::mailbox::NoAnswer;
use pinion_capnp::admin::MaintenanceState;
use pinion_types::{CoreId, Refusal};

pub(super) async fn state(shard: &Shard) -> Result<MaintenanceState, Refusal> {
    let mut state = MaintenanceState::default();
    let scrub = shard.call(CoreId(0), async |shard| shard.0.scrub.state());
    state.scrub = scrub.await.map_err(NoAnswer::for_read)?;
    Ok(state)
}

pub(super) async fn start_scrub(shard: &Shard) -> Result<(), Refusal> {
    shard
        .call(CoreId(0), async |shard| shard.0.scrub.request())
        .await
        .map_err(NoAnswer::for_read)?
}
