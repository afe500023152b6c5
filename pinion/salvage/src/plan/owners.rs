//! Guesses which region has which keys, where no manifest gives the bounds of its tables.
//!
//! After a split, both regions have the same tables. Each then compacts its own part, and may drop
//! keys with their tombstones while the other's table still has them. The sign of that is a later
//! table with some of the same keys in a folder that lacks the earlier one. The earlier table is
//! then in doubt, except among the keys that its own folder has written alone.

use crate::ranges::{KeySet, Keys, hull};
use pinion_engine::salvage::Doubt;
use pinion_types::cold_sort::{ColdCollect as _, ColdSort as _};
use std::collections::{BTreeMap, BTreeSet};

/// A range of a table in a region's folder.
pub(super) struct Claim {
    pub(super) table: usize,
    pub(super) range: Keys,
    pub(super) owner: usize,
    /// The file's number. A split keeps it, and all later tables of both regions have higher ones.
    pub(super) number: u64,
}

/// The ranges of the tables, each once, and whether they are in doubt.
pub(super) fn settle(mut claims: Vec<Claim>) -> Vec<(usize, Keys, Option<Doubt>)> {
    let mut owners = BTreeMap::<usize, BTreeSet<usize>>::new();
    for claim in &claims {
        owners.entry(claim.table).or_default().insert(claim.owner);
    }
    claims.retain(|claim| !claim.range.is_empty());
    claims.cold_sort_by(|a, b| (&a.range.start, a.table).cmp(&(&b.range.start, b.table)));
    claims.dedup_by(|next, last| next.table == last.table && next.range == last.range);
    let mut is_overtaken = vec![false; claims.len()];
    for (first, left) in claims.iter().enumerate() {
        let overlapping = claims.iter().enumerate().skip(first + 1);
        for (second, right) in overlapping.take_while(|(_, it)| it.range.start < left.range.end) {
            if owners[&left.table].is_disjoint(&owners[&right.table]) {
                is_overtaken[if left.number < right.number { first } else { second }] = true;
            }
        }
    }
    let mut written_alone = BTreeMap::<(usize, u8), Vec<Keys>>::new();
    for (claim, is_overtaken) in claims.iter().zip(&is_overtaken) {
        if !is_overtaken && owners[&claim.table].len() == 1 {
            let family = claim.range.start[0];
            written_alone.entry((claim.owner, family)).or_default().push(claim.range.clone());
        }
    }
    let hulls: BTreeMap<_, _> =
        written_alone.into_iter().map(|(of, ranges)| (of, hull(ranges.into_iter()))).cold_collect();
    let mut runs = Vec::new();
    for (Claim { table, range, .. }, is_overtaken) in claims.into_iter().zip(is_overtaken) {
        if !is_overtaken {
            runs.push((table, range, None));
            continue;
        }
        let of_owner = |owner: &usize| hulls.get(&(*owner, range.start[0])).cloned().flatten();
        let own: KeySet = owners[&table].iter().filter_map(of_owner).collect();
        runs.extend(own.within(&range).into_iter().map(|range| (table, range, None)));
        runs.extend(
            own.outside(&range).into_iter().map(|it| (table, it, Some(Doubt::OtherRegion))),
        );
    }
    runs
}
