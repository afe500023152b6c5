//! Which groups a core's log still used, and which of those are lost.
//!
//! The last group names the oldest segment in use. From there on, groups have consecutive numbers.
//! A missing one is lost if it is known to have been durable; otherwise a crash has torn it.

use super::segment::SegmentRemains;
use crate::log::format::{BLOCK, GROUP_HEADER, GroupHeader, segment_name};
use pinion_types::cold_sort::ColdSort as _;

pub(super) struct LogOrder {
    /// The epochs, each with its first group.
    epochs: Vec<(u64, u64)>,
    /// The oldest segment in use.
    oldest: u64,
    /// No group is missing from this one to the last.
    pub(super) unbroken_from: u64,
    /// Whether groups after the last one are lost.
    pub(super) lacks_end: bool,
    /// A sentence for each loss.
    pub(super) losses: Vec<String>,
}

impl LogOrder {
    /// `passed_gaps` are the gaps that a start has dealt with, as `FIRST-END`. `durable` is a group
    /// that the log is known to have had. `losses` are those that are known already.
    pub(super) fn new(
        segments: &[SegmentRemains],
        passed_gaps: &[String],
        mut durable: u64,
        losses: Vec<String>,
    ) -> Self {
        let mut epochs = Vec::new();
        for segment in segments {
            let first = segment.own_groups().next().map(|it| (it.header.epoch, it.header.number));
            epochs.extend(segment.header.map(|it| (it.epoch, it.first_group)).or(first));
        }
        let mut order = Self { epochs, oldest: 0, unbroken_from: 0, lacks_end: false, losses };
        let mut groups = Vec::new();
        for group in segments.iter().flat_map(SegmentRemains::own_groups) {
            groups.extend((!order.is_void(&group.header)).then_some(group.header));
            durable = durable.max(group.header.durable_through);
        }
        groups.cold_sort_by_key(|group| group.number);
        // A start begins its epoch where the durable groups end.
        let last_epoch = order.epochs.iter().map(|(epoch, _)| *epoch).max();
        let firsts = order.epochs.iter().filter(|(epoch, _)| Some(*epoch) == last_epoch);
        let epoch_start = firsts.map(|(_, first)| *first).min().unwrap_or(0);
        durable = durable.max(epoch_start.saturating_sub(1));
        order.oldest = groups.last().map_or(0, |last| last.oldest);
        order.find_holes(segments, &groups, passed_gaps, durable);
        order.find_lost_end(segments, groups.last().map_or(0, |last| last.number), durable);
        order
    }

    /// Whether a later start has cut the log before this group.
    pub(super) fn is_void(&self, group: &GroupHeader) -> bool {
        self.epochs.iter().any(|(epoch, first)| *epoch > group.epoch && *first <= group.number)
    }

    /// Whether the log still used a group in the file with this number. The sequences of any other
    /// group may have been given out again.
    pub(super) fn is_live(&self, file_number: u64, group: &GroupHeader) -> bool {
        group.segment == file_number
            && (group.segment >= self.oldest || group.number >= self.unbroken_from)
    }

    fn find_holes(
        &mut self,
        segments: &[SegmentRemains],
        groups: &[GroupHeader],
        passed_gaps: &[String],
        durable: u64,
    ) {
        let Some(first) = groups.first() else { return };
        // The first group of the oldest segment in use, if that is known.
        let needed = segments.iter().find(|it| it.number == self.oldest).and_then(|segment| {
            let first = segment.own_groups().find(|it| it.body_offset == BLOCK + GROUP_HEADER);
            segment.header.map(|it| it.first_group).or(first.map(|it| it.header.number))
        });
        self.unbroken_from = first.number;
        let mut next = needed.map(|needed| needed.min(first.number));
        if needed.is_none() && first.segment >= self.oldest {
            self.losses.push(format!("the groups before {} are lost", first.number));
        }
        for group in groups {
            let missing = next.unwrap_or(group.number)..group.number;
            next = Some(group.number.saturating_add(1));
            let lost = missing.start.max(needed.unwrap_or(0))..missing.end;
            let is_passed = passed_gaps.contains(&format!("{}-{}", lost.start, lost.end));
            if missing.is_empty() || is_passed {
                continue;
            }
            if group.segment < self.oldest || lost.is_empty() {
                self.unbroken_from = group.number;
            } else if lost.start <= durable {
                self.unbroken_from = group.number;
                self.losses.push(format!("groups {} to {} are lost", lost.start, lost.end - 1));
            }
        }
    }

    fn find_lost_end(&mut self, segments: &[SegmentRemains], last_group: u64, durable: u64) {
        let is_begun =
            |it: &&SegmentRemains| it.header.is_some() || it.own_groups().next().is_some();
        let Some(last) = segments.iter().filter(is_begun).max_by_key(|it| it.number) else {
            self.lacks_end = true;
            self.losses.push("it has no segment".to_owned());
            return;
        };
        // A file is made ready only when the log has come to the one before it.
        let next = last.number.saturating_add(1);
        let why = if durable > last_group {
            format!("the groups after {last_group} are lost")
        } else if segments.iter().any(|segment| segment.number > next) {
            format!("{} is lost", segment_name(next))
        } else if last.is_cut {
            format!("the end of {} is lost", segment_name(last.number))
        } else if last.has_refused_end {
            format!("the last groups of {} may be parts of a value", segment_name(last.number))
        } else {
            return;
        };
        self.lacks_end = true;
        self.losses.push(why);
    }
}
