//! The calls about a store's background work: its scrub, slowed writers, lost files and splits.
//! The faults and the ticket in the answer to `health` come from here too.

use crate::core::Core;
use crate::core::mailbox::NoAnswer;
use crate::frontend::services::CoreServices;
use crate::region_changes::RegionChanges;
use pinion_capnp::admin::MaintenanceState;
use pinion_runtime::cold::join_all;
use pinion_runtime::time::timeout;
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::health::{Cause, Fault};
use pinion_types::{CoreId, Refusal};
use std::time::Duration;

/// A core that stalls for longer is left out of the answer.
const ANSWER_MAX: Duration = Duration::from_secs(1);

pub(super) async fn state(services: &CoreServices) -> Result<MaintenanceState, Refusal> {
    let mut state = MaintenanceState::default();
    let scrub = services.core.call(CoreId(0), async |core: Core| core.repair().scrub().state());
    state.scrub = scrub.await.map_err(NoAnswer::for_read)?;
    let slowed = services.core.all_cores().map(async |core| {
        let cause = timeout(
            ANSWER_MAX,
            services.core.call(core, async |core: Core| core.engine().slowed()),
        );
        Some(format!("on core {core}, {}", cause.await?.ok()??))
    });
    state.writers_slowed = join_all(slowed).await.into_iter().flatten().collect();
    let count = async |core: Core| {
        core.repair().set_aside().refresh(&core.engine().options().data_dir).await
    };
    let set_aside = timeout(ANSWER_MAX, services.core.call(CoreId(0), count)).await;
    let set_aside = set_aside.and_then(Result::ok).unwrap_or_default();
    (state.set_aside_files, state.set_aside_bytes) = (set_aside.files, set_aside.bytes);
    let lost = services.core.all_cores().map(async |core| {
        let last = services.core.call(core, async |core: Core| core.repair().files().last());
        timeout(ANSWER_MAX, last).await?.ok()?
    });
    state.files_lost = join_all(lost).await.into_iter().flatten().collect();
    state.files_lost.dedup();
    let oversized = services.core.ask_cores(RegionChanges::oversized_regions).await;
    state.oversized_regions = oversized.into_iter().flatten().flatten().collect();
    state.oversized_regions.cold_sort_by(|a, b| b.size_bytes.cmp(&a.size_bytes));
    state.io_backend = Some(pinion_runtime::io_backend().to_owned());
    state.formats = Some(services.cluster.formats().adopted().to_string());
    Ok(state)
}

pub(super) async fn start_scrub(core: &Core) -> Result<(), Refusal> {
    core.call(CoreId(0), async |core: Core| core.repair().scrub().request())
        .await
        .map_err(NoAnswer::for_read)?
}

/// The faults that this store knows of first hand.
pub(crate) fn own_faults(core: &Core) -> Vec<Fault> {
    let probed = core.transport().reachability().probed();
    let mut faults = probed.judgement().reports.get(&core.store()).cloned().unwrap_or_default();
    if core.shutdown().is_ending() {
        faults.push(Fault::new(core.store(), Cause::Stopping, "it is stopping"));
    }
    faults
}

/// Returns the ticket that other stores need for tunnels through this one, and lets all cores take
/// it.
pub(super) async fn give_ticket(core: &Core) -> Option<u128> {
    core.call(CoreId(0), async |core: Core| core.transport().issue_ticket()).await.ok()
}
