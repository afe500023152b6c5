//! Measures the parts of some ranges that this store's replicas hold.

use super::{Estimator, fitting, thin_out};
use crate::core::Core;
use crate::replica::Peer;
use futures_util::future::join_all;
use pinion_capnp::admin::{AskUsage, Usage, UsageReport};
use pinion_capnp_server::link::Measure;
use pinion_engine::tree::Samples;
use pinion_runtime::time::timeout;
use pinion_runtime::{compiled_once, now, should_yield, yield_now};
use pinion_types::ColumnFamily;
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::key::Zone;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// After this time a core begins no further region. A later round asks for the others.
const WORK_MAX: Duration = Duration::from_secs(3);
/// A core that takes longer is left out of the answer.
const ANSWER_MAX: Duration = Duration::from_secs(6);

impl Estimator {
    /// Serves `Link.measure`. The parts and the samples are sorted.
    #[compiled_once(?Send)]
    pub(crate) async fn measure(&self, call: Measure) -> UsageReport {
        let call = Arc::new(call);
        let cores = self.core.all_cores().map(async |core| {
            let call = call.clone();
            let measured =
                self.core.call(core, async move |core: Core| of_core(&core, &call).await);
            timeout(ANSWER_MAX, measured).await?.ok()
        });
        let mut all = UsageReport::default();
        for mut report in join_all(cores).await.into_iter().flatten() {
            all.ranges.append(&mut report.ranges);
            all.samples.append(&mut report.samples);
        }
        all.ranges.cold_sort_by(|a, b| a.range.start.cmp(&b.range.start));
        all.ranges.truncate(fitting(&mut all.ranges.iter().map(|part| &part.range)));
        thin_out(&mut all.samples);
        if should_yield() {
            yield_now().await;
        }
        all.samples.cold_sort();
        all
    }
}

async fn of_core(core: &Core, call: &Measure) -> UsageReport {
    let mut samples = Samples::new(call.usage.sample_bytes, UsageReport::SAMPLES_MAX);
    let (mut ranges, deadline) = (Vec::new(), now() + WORK_MAX);
    for peer in core.peers() {
        let has_data = !peer.is_uninitialized() && !peer.is_gone();
        if has_data && (peer.leads() || !call.leaders_only) {
            ranges.extend(of_peer(&peer, &call.usage, &mut samples).await.unwrap_or_default());
        }
        if should_yield() {
            yield_now().await;
        }
        if now() >= deadline {
            break;
        }
    }
    UsageReport { ranges, samples: samples.into_keys(), ..UsageReport::default() }
}

/// `None` if the replica has nothing to say: its region has none of the keys, has changed
/// meanwhile, or is damaged.
async fn of_peer(peer: &Peer, asked: &AskUsage, samples: &mut Samples) -> Option<Vec<Usage>> {
    let (tree, version, ranges) =
        (peer.tree(), peer.region().epoch.version, clipped(peer, &asked.ranges)?);
    let mut parts = vec![Usage::default(); ranges.len()];
    for family in ColumnFamily::ALL {
        let amounts = tree.usage(family, &ranges, samples).await.ok()?;
        for ((part, amount), range) in parts.iter_mut().zip(amounts).zip(&ranges) {
            part.bytes += amount.bytes;
            // The other families have the locks, past versions and large values of these keys.
            if family == ColumnFamily::Write || Zone::Raw.caller_key(&range.start).is_some() {
                part.keys += amount.keys;
            }
        }
    }
    for (part, range) in parts.iter_mut().zip(ranges) {
        if asked.waste_sample_bytes > 0 {
            part.bytes = tree.live_bytes(&range, asked.waste_sample_bytes).await.ok()?;
        }
        part.range = range;
        part.is_of_leaders = peer.leads();
    }
    (peer.region().epoch.version == version).then_some(parts)
}

/// The parts of sorted ranges that lie in a peer's region, if there are any.
fn clipped(peer: &Peer, ranges: &[Range<Vec<u8>>]) -> Option<Vec<Range<Vec<u8>>>> {
    let region = peer.region();
    let is_before_end = |key: &Vec<u8>| region.end.is_empty() || *key < region.end;
    let rest = &ranges[ranges.partition_point(|range| range.end <= region.start)..];
    let mut parts = rest[..rest.partition_point(|range| is_before_end(&range.start))].to_vec();
    if parts.first()?.start < region.start {
        parts.first_mut()?.start.clone_from(&region.start);
    }
    if !is_before_end(&parts.last()?.end) {
        parts.last_mut()?.end.clone_from(&region.end);
    }
    Some(parts)
}
