//! The calls about a store's background work: its scrub, slowed writers and lost files.

use crate::cluster::formats::StoreFormats;
use crate::core::Shard;
use crate::core::mailbox::NoAnswer;
use pinion_capnp::admin::MaintenanceState;
use pinion_runtime::cold::join_all;
use pinion_runtime::time::timeout;
use pinion_types::{CoreId, Refusal};
use std::time::Duration;

/// A core that stalls for longer is left out of the answer.
const ANSWER_MAX: Duration = Duration::from_secs(1);

pub(super) async fn state(shard: &Shard) -> Result<MaintenanceState, Refusal> {
    let mut state = MaintenanceState::default();
    let scrub = shard.call(CoreId(0), async |shard| shard.0.repair.scrub().state());
    state.scrub = scrub.await.map_err(NoAnswer::for_read)?;
    let slowed = shard.all_cores().map(async |core| {
        let cause = timeout(ANSWER_MAX, shard.call(core, async |shard| shard.engine().slowed()));
        Some(format!("on core {core}, {}", cause.await?.ok()??))
    });
    state.writers_slowed = join_all(slowed).await.into_iter().flatten().collect();
    let count = async |shard: Shard| {
        shard.0.repair.set_aside().refresh(&shard.engine().options().data_dir).await
    };
    let set_aside = timeout(ANSWER_MAX, shard.call(CoreId(0), count)).await;
    let set_aside = set_aside.and_then(Result::ok).unwrap_or_default();
    (state.set_aside_files, state.set_aside_bytes) = (set_aside.files, set_aside.bytes);
    let lost = shard.all_cores().map(async |core| {
        let last = shard.call(core, async |shard| shard.0.repair.files().last());
        timeout(ANSWER_MAX, last).await?.ok()?
    });
    state.files_lost = join_all(lost).await.into_iter().flatten().collect();
    state.files_lost.dedup();
    state.io_backend = Some(pinion_runtime::io_backend().to_owned());
    state.formats = Some(StoreFormats(shard).adopted().to_string());
    Ok(state)
}

pub(super) async fn start_scrub(shard: &Shard) -> Result<(), Refusal> {
    shard
        .call(CoreId(0), async |shard| shard.0.repair.scrub().request())
        .await
        .map_err(NoAnswer::for_read)?
}
