//! Waits until a member can take over a region's leadership at once.
//!
//! A leader refuses writes from the beginning of a transfer until its end, or for an election
//! timeout if it fails. So a transfer begins only when the successor has the log and may campaign.
//! A store may not campaign for a while after its start, because it has forgotten which leases it
//! vouched for. The leader serves during these waits.

use crate::core::{Core, RETRY_AFTER};
use crate::replica::Peer;
use crate::transport::Dialer;
use pinion_runtime::cold::join_all;
use pinion_runtime::time::timeout;
use pinion_runtime::{compiled_once, now, sleep};
use pinion_types::small_map::SmallSet;
use pinion_types::{PeerId, Refusal, StoreId};
use std::time::Duration;

/// How long a leader waits for a successor to catch up, and how often it checks.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);
const CHECK_EVERY: Duration = Duration::from_millis(5);
/// How long a store may take to tell its uptime. Without an answer, it counts as an old one.
const ASK_MAX: Duration = Duration::from_millis(250);

/// Waits for one successor. Fails if it does not catch up.
#[compiled_once(?Send)]
pub(super) async fn until_ready(
    core: &Core,
    peer: &Peer,
    successor: PeerId,
    store: StoreId,
) -> Result<(), Refusal> {
    let _expected = peer.expect_transfer();
    let begun = now();
    let applied = peer.applied().0;
    while peer.is_leader() && peer.matched(successor) < applied {
        if begun.elapsed() > CATCH_UP_MAX {
            return Err(Refusal::ServerBusy { retry_after: RETRY_AFTER });
        }
        sleep(CHECK_EVERY).await;
    }
    until_may_campaign(core, store).await;
    Ok(())
}

/// Waits until all stores may campaign that could succeed this core's leaders. In a rolling
/// restart, one of them has just started.
#[compiled_once(?Send)]
pub(super) async fn until_all_may_campaign(core: &Core) {
    let mut stores: SmallSet<StoreId> = SmallSet::default();
    for peer in core.peers().iter().filter(|peer| peer.is_leader()) {
        for member in peer.region().peers.iter().filter(|member| member.store != core.store()) {
            stores.insert(member.store);
        }
    }
    join_all(stores.iter().map(|store| until_may_campaign(core, *store))).await;
}

/// The store itself is asked, because its heartbeats show a restart too late.
async fn until_may_campaign(core: &Core, store: StoreId) {
    let dialer = Dialer::new(core.transport(), store);
    let answer = timeout(ASK_MAX, dialer.client(core.id())).await;
    let uptime = answer.and_then(Result::ok).map(|(_, info)| info.uptime);
    if let Some(left) = uptime.and_then(|it| core.limits().raft.promise().checked_sub(it)) {
        sleep(left).await;
    }
}
