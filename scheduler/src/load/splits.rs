//! Which regions are split because of their load, and where.
//!
//! A split must help. Another core or store has headroom for a part, and each part has had a share
//! of the calls in both the older and the newer samples. So an idle or evenly busy store, a single
//! hot key and ascending keys cause none. [`crate::border`] chooses among the borders that help.

use super::SplitPolicy;
use super::tolerance::Tolerance;
use super::tracker::{LoadTracker, Replica, SAMPLED_ROUNDS, SAMPLES_MIN, Sample};
use crate::border::{Cut, PART_PERCENT};
use pinion_types::key::Zone;
use pinion_types::{Region, RegionId};
use std::collections::BTreeMap;

/// No region is split on a core that is less busy, unless `split_load` is set very low.
const BUSY_FROM_US: u64 = 400_000;
/// Parts of one split at most.
const PARTS_MAX: usize = 8;
/// A border lies within the scans of at most one in so many samples.
const CROSSED_MAX: usize = 4;

/// Decides a store's splits by load.
#[derive(Clone, Debug, Default)]
pub struct Splitter {
    /// The round since which a region has been too busy.
    busy_since: BTreeMap<RegionId, u64>,
}

impl Splitter {
    /// The regions to split now, each with the stored keys at which new regions begin. It is called
    /// after each round. `find` gives a region as the store has it.
    pub fn plan<'a>(
        &mut self,
        loads: &LoadTracker,
        policy: &SplitPolicy,
        find: impl Fn(RegionId) -> Option<&'a Region>,
    ) -> Vec<(RegionId, Vec<Vec<u8>>)> {
        let (before, sums) = (std::mem::take(&mut self.busy_since), loads.loads_of_cores());
        let mut splits = Vec::new();
        for (&id, replica) in &loads.replicas {
            let Some(parts) = parts_wanted(loads, &sums, policy, replica) else { continue };
            let since = before.get(&id).copied().unwrap_or(loads.round);
            if loads.round + 1 < since + SAMPLED_ROUNDS {
                self.busy_since.insert(id, since);
            } else if let Some(region) = find(id)
                && replica.hot_key().is_none_or(|hot| hot.percent < loads.tolerance().hot_key)
            {
                let samples = replica.samples.iter().map(|(_, sample)| sample);
                let samples: Vec<_> = samples.filter(|it| region.contains(&it.key)).collect();
                let batches = || loads.batches.iter().flat_map(BTreeMap::values);
                let is_allowed = |border: &[u8]| {
                    policy.allows(border) && !batches().any(|batches| batches.may_span(border))
                };
                let borders = borders(&samples, parts, loads.tolerance(), is_allowed);
                splits.extend((!borders.is_empty()).then_some((id, borders)));
            }
        }
        splits
    }
}

impl SplitPolicy {
    fn allows(&self, border: &[u8]) -> bool {
        let is_in = |zone: Zone| zone.caller_key(border).is_some();
        let is_enabled = (self.splits_raw && is_in(Zone::Raw))
            || (self.splits_transactional && is_in(Zone::Transactional));
        let mut unsplit = self.unsplit.iter();
        is_enabled
            && !unsplit.any(|(start, end)| **start < *border && (end.is_empty() || *border < **end))
    }
}

/// Into how many parts a region should be split, if it is too busy: one for each core with
/// headroom.
fn parts_wanted(
    loads: &LoadTracker,
    sums: &[u64],
    policy: &SplitPolicy,
    replica: &Replica,
) -> Option<usize> {
    let (core, load_us) = (replica.core, replica.load().processor_us);
    let (busy_us, limit_us) = (loads.busy_us(core), policy.split_load_us.max(1));
    // A core that shares its processor is busy for longer than it runs. That counts up to fourfold.
    let share_us = (load_us * busy_us / loads.processor_us(core).max(1)).min(4 * load_us);
    if !replica.is_leader() || share_us < limit_us || busy_us < BUSY_FROM_US.min(2 * limit_us) {
        return None;
    }
    let tolerance = loads.tolerance();
    let here = if tolerance.stands_out(sums, core) {
        tolerance.cores_with_headroom(sums, core)
    } else {
        0
    };
    // The region's two followers can lead a part each.
    let others = here + if policy.is_overloaded { 2 } else { 0 };
    let worthwhile = usize::try_from((2 * share_us).div_ceil(limit_us)).ok()?;
    (others > 0).then(|| (1 + others).min(worthwhile).min(PARTS_MAX))
}

/// How many of the older and of the newer samples are before a border.
type Before = [usize; 2];

/// Borders for up to `parts` parts, in their order. `samples` are in the order of their times.
///
/// Each cut divides one part in two, and each side gets its share of the cuts that remain.
fn borders(
    samples: &[&Sample],
    parts: usize,
    tolerance: Tolerance,
    is_allowed: impl Fn(&[u8]) -> bool,
) -> Vec<Vec<u8>> {
    let count = samples.len();
    if count < SAMPLES_MIN {
        return Vec::new();
    }
    let is_part = |from: Before, to: Before| {
        from.into_iter()
            .zip(to)
            .all(|(from, to)| to.saturating_sub(from) * 100 >= count / 2 * tolerance.part)
    };
    let mut cuts = cuts(samples);
    cuts.retain(|(cut, _)| is_allowed(cut.border()));
    let mut borders = Vec::new();
    let mut undivided = vec![([0; 2], [count / 2, count.div_ceil(2)], parts as u64)];
    while let Some((from, to, parts)) = undivided.pop() {
        if parts < 2 {
            continue;
        }
        let [start, end] = [from, to].map(|[older, newer]| (older + newer) as u64);
        let load = end - start;
        let goal = start + load * (parts / 2) / parts;
        let possible = cuts.iter().filter(|(_, at)| is_part(from, *at) && is_part(*at, to));
        let best = possible.min_by_key(|(cut, _)| cut.cost(start..end, goal, PART_PERCENT));
        let Some((cut, at)) = best else { continue };
        let left = ((parts * (cut.before() - start) + load / 2) / load).clamp(1, parts - 1);
        undivided.extend([(from, *at, left), (*at, to, parts - left)]);
        borders.push(cut.border().to_vec());
    }
    borders.sort_unstable();
    borders
}

/// The borders between neighbouring samples that few scans cross, in their order.
fn cuts(samples: &[&Sample]) -> Vec<(Cut, Before)> {
    let mut sorted: Vec<_> = samples.iter().enumerate().collect();
    sorted.sort_unstable_by_key(|(_, sample)| &sample.key);
    let mut lasts: Vec<_> = samples.iter().map(|it| it.last.as_ref().unwrap_or(&it.key)).collect();
    lasts.sort_unstable();
    let (mut cuts, mut before) = (Vec::new(), [0; 2]);
    for ((time, low), (_, high)) in sorted.iter().zip(&sorted[1..]) {
        before[usize::from(*time >= samples.len() / 2)] += 1;
        let begun = before[0] + before[1];
        let Some(cut) = Cut::between(&low.key, &high.key, begun as u64) else { continue };
        let crossed = begun - lasts.partition_point(|last| last.as_slice() < cut.border());
        if crossed * CROSSED_MAX <= samples.len() {
            cuts.push((cut, before));
        }
    }
    cuts
}
