//! How a tree's bytes or entries are spread over its keys, for splits.
//!
//! This is systematic sampling: each table gives entries at even distances, in proportion to its
//! size. So the shape of the keys does not matter. The weight before any key is wrong by at most
//! half a sample for each table that has keys on both sides.
//!
//! Cost: one block for each sample, whatever the size of the tree.

use super::Tree;
use super::usage::visit_live_parts;
use crate::Error;
use crate::tombstones::Layer;
use pinion_runtime::{compiled_once, should_yield, yield_now};
use pinion_types::ColumnFamily;
use pinion_types::cold_sort::ColdSort as _;

/// Samples of a tree, and one more for each table. Too few: splits are uneven. Too many: they wait
/// for reads.
const SAMPLES: u64 = 512;

/// What the weights of samples count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Measure {
    /// Bytes of tables.
    Bytes,
    /// Entries other than tombstones.
    Keys,
}

impl Tree {
    /// Stored keys of all families in their order, each with the weight that it stands for.
    ///
    /// Memtables, damaged blocks and what lies under a range tombstone are left out.
    ///
    /// # Errors
    /// When a table cannot be read.
    #[compiled_once(?Send)]
    pub async fn weights(&self, measure: Measure) -> Result<Vec<(Vec<u8>, u64)>, Error> {
        let (view, mut parts) = (self.view(), Vec::new());
        for family in ColumnFamily::ALL {
            let all = [vec![family.as_byte()]..vec![family.as_byte() + 1]];
            let newer = view.memtables().filter_map(|it| Layer::of_memtable(it, family)).collect();
            let levels = view.version.family(family);
            visit_live_parts(levels, newer, &all, async |_, part| parts.push(part)).await?;
        }
        let whole: u64 = parts.iter().map(|part| part.extent.length(measure)).sum();
        let (spacing, mut samples) = (whole.div_ceil(SAMPLES).max(1), Vec::new());
        for part in parts {
            let count = part.extent.length(measure).div_ceil(spacing);
            let mut draws = part.table.draws(&part.extent, measure, count);
            for number in 0..count {
                match draws.get(number).await {
                    // A block at a bound may have keys that the tree does not.
                    Ok((key, weight)) if part.keys.contains(&key) => {
                        samples.push((key[1..].to_vec(), weight));
                    }
                    Err(error) if !error.is_loss() => return Err(error),
                    _ => {}
                }
                if should_yield() {
                    yield_now().await;
                }
            }
        }
        samples.cold_sort();
        Ok(samples)
    }
}
