//! The heat map: load by key range and time.
//!
//! A column records ranges of keys, not regions, so a split or a merge does not move the past. The
//! vertical axis has the bounds of all columns and of today's regions, at equal distances. A range
//! that spans several of them has its load spread evenly, which keeps the sum of each column.

use super::keys::{Keys, zone};
use super::model::{Heat, HeatRow, float};
use pinion_types::cold_sort::ColdCollect as _;
use std::collections::BTreeSet;

/// Rows of the map, and one more if two zones would share a row.
const ROWS_MAX: usize = 96;
/// Ranges of a column, likewise. Beyond that, neighbours are recorded together.
const RANGES_MAX: usize = 2 * ROWS_MAX;
/// A few stray calls do not get the hottest colour.
const HOTTEST_RATE_MIN: f64 = 100.0;

/// A region's range of stored keys, and its rate if that is known.
pub(super) struct RegionRate<'a> {
    /// `None` if no store in reach has the range.
    pub(super) id: Option<u64>,
    pub(super) start: &'a [u8],
    pub(super) end: &'a [u8],
    pub(super) rate: Option<f64>,
}

/// The ranges that were not idle at one time.
pub(super) struct Column(Vec<Range>);

struct Range {
    start: Vec<u8>,
    /// Empty for no end.
    end: Vec<u8>,
    rate: Option<f64>,
}

impl Column {
    /// The regions are in order of their keys.
    pub(super) fn of(regions: &[RegionRate]) -> Self {
        let matters = |region: &&RegionRate| region.rate.is_none_or(|rate| rate > 0.0);
        let ranges = groups(regions, RANGES_MAX, |region| region.start).filter_map(|group| {
            let known: f64 = group.iter().filter_map(|region| region.rate).sum();
            Some(Range {
                start: group.iter().find(matters)?.start.to_vec(),
                end: group.iter().rfind(matters)?.end.to_vec(),
                rate: (known > 0.0).then_some(known),
            })
        });
        Self(ranges.collect())
    }

    /// `edges` has the index in `bounds` at which each row begins, and then the number of bounds.
    fn cells(&self, bounds: &[&[u8]], edges: &[usize]) -> Vec<Option<f64>> {
        let index_of = |key: &[u8]| bounds.partition_point(|bound| *bound < key);
        let mut cells = vec![(0.0, true); edges.len() - 1];
        for Range { start, end, rate } in &self.0 {
            let (from, to) =
                (index_of(start), if end.is_empty() { bounds.len() } else { index_of(end) });
            let first = edges.partition_point(|edge| *edge <= from) - 1;
            for row in (first..cells.len()).take_while(|row| edges[*row].max(from) < to) {
                let shared = edges[row + 1].min(to) - edges[row].max(from);
                let (sum, is_known) = &mut cells[row];
                *sum += rate.unwrap_or(0.0) * float(shared) / float(to - from);
                *is_known &= rate.is_some();
            }
        }
        let cell = |(sum, is_known): (f64, bool)| {
            (is_known || sum > 0.0).then(|| (sum * 10.0).round() / 10.0)
        };
        cells.into_iter().map(cell).collect()
    }
}

/// Puts the columns on one axis.
pub(super) fn map(columns: &[&Column], regions: &[RegionRate], keys: Keys) -> Heat {
    let mut bounds: BTreeSet<&[u8]> = regions.iter().map(|region| region.start).cold_collect();
    let ranges = columns.iter().flat_map(|column| &column.0);
    bounds.extend(ranges.flat_map(|range| [&range.start[..], &range.end[..]]));
    let bounds: Vec<_> = bounds.into_iter().filter(|bound| !bound.is_empty()).collect();
    let region_at = |key: &[u8]| {
        let region = regions[..regions.partition_point(|region| region.start <= key)].last()?;
        (region.end.is_empty() || key < region.end).then_some(region.id?)
    };
    let (mut rows, mut edges) = (Vec::new(), vec![0]);
    for group in groups(&bounds, ROWS_MAX, |bound| bound) {
        edges.push(edges[rows.len()] + group.len());
        rows.push(HeatRow {
            zone: zone(group[0]),
            start: keys.show(group[0], "-"),
            first_region: region_at(group[0]),
            last_region: region_at(group[group.len() - 1]),
        });
    }
    let columns: Vec<_> = columns.iter().map(|column| column.cells(&bounds, &edges)).collect();
    let max = columns.iter().flatten().flatten().copied().fold(HOTTEST_RATE_MIN, f64::max);
    Heat { rows, columns, max }
}

/// About `count_max` groups of neighbours, each within one zone.
fn groups<T>(all: &[T], count_max: usize, start: fn(&T) -> &[u8]) -> impl Iterator<Item = &[T]> {
    let size = all.len().div_ceil(count_max).max(1);
    let zones = all.chunk_by(move |left, right| zone(start(left)) == zone(start(right)));
    zones.flat_map(move |of_zone| of_zone.chunks(size))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn regions<'a>(starts: &[(&'a str, Option<f64>)]) -> Vec<RegionRate<'a>> {
        let ends = starts.iter().skip(1).map(|(start, _)| start.as_bytes()).chain([&[][..]]);
        let all = starts.iter().zip(ends).zip((1..).map(Some));
        all.map(|((&(start, rate), end), id)| RegionRate { id, start: start.as_bytes(), end, rate })
            .collect()
    }

    #[test]
    fn load_stays_with_its_keys_through_a_split_and_a_merge() {
        let whole = regions(&[("r", Some(80.0)), ("x", Some(5.0))]);
        let split = regions(&[("r", Some(0.0)), ("rm", Some(70.0)), ("x", Some(6.0))]);
        let merged = regions(&[("r", Some(2.0)), ("x", Some(0.0))]);
        let columns = [&whole, &split, &merged].map(|regions| Column::of(regions));
        let heat = map(&columns.each_ref(), &merged, Keys::Shown);
        let expected = [[40.0, 40.0, 5.0], [0.0, 70.0, 6.0], [1.0, 1.0, 0.0]];
        assert_eq!(heat.columns, expected.map(|column| column.map(Some)));
        assert_eq!(heat.rows[1].start.as_deref(), Some("raw:m"));
        assert_eq!(heat.rows[1].first_region, Some(1));
        assert_eq!(map(&[&columns[2]], &merged, Keys::Hidden).rows.len(), 2);
    }

    #[test]
    fn an_unknown_load_is_not_drawn_as_idle() {
        let regions = regions(&[("r", None), ("x", Some(0.0))]);
        let heat = map(&[&Column::of(&regions)], &regions, Keys::Hidden);
        assert_eq!(heat.columns, [[None, Some(0.0)]]);
    }

    #[test]
    fn ten_thousand_regions_are_bounded_and_keep_their_sum_and_their_zone() {
        let names: Vec<_> = (0..10_000).map(|number| format!("r{number:05}")).collect();
        let mut starts: Vec<_> = names.iter().map(|name| (name.as_str(), Some(1.0))).collect();
        starts.push(("x", Some(7.0)));
        let regions = regions(&starts);
        let column = Column::of(&regions);
        let heat = map(&[&column], &regions, Keys::Hidden);
        assert!(column.0.len() <= RANGES_MAX + 1 && heat.rows.len() <= ROWS_MAX + 1);
        assert_eq!(heat.columns[0].iter().copied().sum::<Option<f64>>(), Some(10_007.0));
        assert_eq!(heat.columns[0].last(), Some(&Some(7.0)));
    }
}
