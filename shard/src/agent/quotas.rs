//! Frees the space of deleted data under the prefixes of exceeded quotas.
//!
//! Such data counts until it is compacted away. The usual rules would wait for writes that are
//! refused, or for a share of the region that a small prefix never has. Each replica works by
//! itself.

use crate::agent::ClusterAgent;
use crate::core::quotas::QuotaCheck;
use crate::replica::{Peer, is_transactional};
use pinion_engine::Reclaimed;
use pinion_runtime::{now, pause};
use pinion_security::Prefixes;
use pinion_types::RegionId;
use pinion_types::key::Zone;
use pinion_types::map::HashMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

/// The pause between two rounds is so many times the last round, within these bounds. So a writer
/// at the edge of its quota does not keep the core compacting.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long a round waits for an entry.
const ENTRY_WAIT_MAX: Duration = Duration::from_secs(1);

/// The last visit to each region of a prefix, by the prefix's index in the list.
type Visits = HashMap<(usize, RegionId), Reclaimed>;

/// Runs on each core, until it stops.
pub(crate) async fn reclaim(agent: ClusterAgent) {
    let (mut prefixes, mut visits, mut took) = (Vec::new(), Visits::default(), Duration::ZERO);
    loop {
        pause((took * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        let begun = now();
        let exceeded = QuotaCheck::of(&agent.core).map_or_default(QuotaCheck::prefixes);
        let mut earlier = std::mem::take(&mut visits);
        if exceeded != prefixes {
            prefixes = exceeded;
            earlier.clear();
        }
        for (number, prefix) in prefixes.iter().enumerate() {
            let [raw, txn] = [Zone::Raw, Zone::Transactional].map(|zone| range_of(zone, prefix));
            for peer in agent.core.peers() {
                let range = if is_transactional(&peer.region()) { &txn } else { &raw };
                let last = earlier.get(&(number, peer.id())).copied();
                if overlaps(&peer, range)
                    && let Some(visited) = visit(&agent, &peer, range, last).await
                {
                    visits.insert((number, peer.id()), visited);
                }
            }
            pinion_runtime::yield_now().await;
        }
        took = begun.elapsed();
    }
}

/// Frees what can be freed, unless nothing has changed since the `last` visit.
async fn visit(
    agent: &ClusterAgent,
    peer: &Rc<Peer>,
    range: &Range<Vec<u8>>,
    last: Option<Reclaimed>,
) -> Option<Reclaimed> {
    let awaited = last
        .and_then(Reclaimed::next_watermark)
        .filter(|watermark| peer.tree().watermark() < *watermark);
    // Values expire by the stamp of the last entry, and an idle region has none.
    if !is_transactional(&peer.region())
        && awaited.is_some_and(|watermark| peer.serves() && peer.stamp().ms() >= watermark)
    {
        let entry =
            agent.core.timer().until(now() + ENTRY_WAIT_MAX, agent.proposer.wait_for_entries(peer));
        Box::pin(entry).await;
    }
    if last.is_some_and(|last| last.holds_for(&peer.tree())) {
        return last;
    }
    agent.core.engine().reclaim_within(peer.id(), range.clone()).await
}

/// The stored keys of a prefix.
fn range_of(zone: Zone, prefix: &[u8]) -> Range<Vec<u8>> {
    let end = Prefixes::end_of(prefix).map_or(zone.end().to_vec(), |end| zone.stored_start(&end));
    zone.stored_start(prefix)..end
}

fn overlaps(peer: &Peer, range: &Range<Vec<u8>>) -> bool {
    let region = peer.region();
    region.start < range.end && (region.end.is_empty() || range.start < region.end)
}
