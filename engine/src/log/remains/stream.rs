//! Chooses a region's entries among all copies that are left.
//!
//! The live records of the log that owns the region count first. They are replayed by their
//! sequences, as at a start. Other copies fill the indexes that these lack: copies in damaged
//! groups, in freed segments, and in the logs of other cores.
//!
//! A lost record may have replaced an entry. Two properties of Raft's log judge that. Terms never
//! decrease, so an entry is void if an earlier one has a higher term. And an entry is committed if
//! a later one of its term is.

use super::order::LogOrder;
use super::segment::{EntryCopy, Origin};
use crate::engine::salvage::{Flush, flush_in, meta_in};
use crate::log::archive::remains::ArchivedRun;
use crate::log::{LogEntry, ReadBody};
use bytes::Bytes;
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::{CoreId, LogIndex, Term};
use std::cmp::Reverse;

/// An index, and the term of its entry.
type EntryId = (LogIndex, Term);

/// An entry that a salvage uses.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SalvagedEntry {
    /// The entry.
    pub entry: LogEntry,
    /// Whether any record proves that it is committed.
    pub is_committed: bool,
    /// Whether a checksum has corrected a byte of it, or its position in the log is a guess.
    pub is_guessed: bool,
}

/// What the logs have of a region.
#[derive(Default)]
pub struct StreamRemains {
    /// `None` if the region has left all logs, or if its live records are lost.
    pub ownership: Option<Ownership>,
    /// All flushes that any record tells of.
    pub flushes: Vec<Flush>,
    /// All descriptions that the region has had.
    pub metas: Vec<Bytes>,
    /// Whether a live record other than an entry rests on a guess.
    pub has_guess: bool,
    /// The runs in the archives, each with its file.
    pub(super) runs: Vec<(usize, ArchivedRun)>,
    copies: Vec<EntryCopy>,
    /// Positions of the entries in damaged groups.
    loose: Vec<EntryId>,
    /// Positions of entries that are committed.
    committed: Vec<EntryId>,
    /// Terms, each with a commit index that was known in it.
    commits: Vec<(Term, LogIndex)>,
}

/// What the live records of one log say of a region.
#[derive(Default)]
pub struct Ownership {
    /// The core whose log it is.
    pub core: CoreId,
    /// How often the region has changed cores. `None` if that record may be lost.
    pub generation: Option<u64>,
    /// The last entry that the log is known to have had.
    pub last_index: LogIndex,
    /// Whether the log has lost groups after the region's last entry.
    pub may_lack_end: bool,
    pub(crate) edits: Vec<(u64, Bytes)>,
    is_damaged: bool,
    commit: LogIndex,
    /// The entries, each with whether no group after it is lost.
    entries: Vec<(EntryId, bool)>,
}

/// The live records of a stream in one log, each with its sequence and its group.
#[derive(Default)]
pub(super) struct LiveRecords(Vec<(u64, u64, ReadBody)>);

impl LiveRecords {
    pub(super) fn push(&mut self, sequence: u64, group: u64, body: ReadBody) {
        self.0.push((sequence, group, body));
    }

    /// `None` if the region has left this log.
    pub(super) fn replay(mut self, core: CoreId, order: &LogOrder) -> Option<Ownership> {
        self.0.cold_sort_by_key(|(sequence, group, _)| (*sequence, Reverse(*group)));
        self.0.dedup_by_key(|(sequence, ..)| *sequence);
        let is_damaged = !order.losses.is_empty();
        let begin = |generation| Ownership { core, generation, is_damaged, ..Ownership::default() };
        let mut owned = None;
        for (sequence, group, body) in self.0 {
            let own = owned.get_or_insert_with(|| begin((!is_damaged).then_some(0)));
            match body {
                ReadBody::Entry { index, term, .. } => {
                    // An entry replaces all from its index on. If an earlier entry has a higher
                    // term, a lost record has replaced that one.
                    while own.entries.pop_if(|(it, _)| it.0 >= index || it.1 > term).is_some() {}
                    own.entries.push(((index, term), group >= order.unbroken_from));
                }
                ReadBody::HardState { commit, .. } => own.commit = commit,
                ReadBody::Compact { index, .. } => own.last_index = index,
                ReadBody::Edit(edit) => own.edits.push((sequence, edit)),
                ReadBody::Adopt { generation } => *own = begin(Some(generation)),
                ReadBody::Remove => owned = None,
                ReadBody::Structure(_) => {}
            }
        }
        let mut own = owned?;
        let ((last, _), is_unbroken) = own.entries.last().copied().unwrap_or_default();
        own.last_index = own.last_index.max(own.commit).max(last);
        own.may_lack_end = is_damaged && (order.lacks_end || !is_unbroken);
        Some(own)
    }
}

impl StreamRemains {
    /// Takes from a record what stays true, however old the record is.
    pub(super) fn note(&mut self, body: &ReadBody) {
        match body {
            ReadBody::HardState { term, commit, .. } => match self.commits.last_mut() {
                Some(last) if last.0 == *term => last.1 = last.1.max(*commit),
                _ => self.commits.push((*term, *commit)),
            },
            ReadBody::Compact { index, term } => self.committed.push((*index, *term)),
            ReadBody::Edit(edit) => {
                let flush = flush_in(edit);
                self.committed.extend(flush.map(|flush| (flush.index, flush.term)));
                self.flushes.extend(flush);
                self.metas.extend(meta_in(edit));
            }
            _ => {}
        }
    }

    pub(super) fn add_copy(&mut self, copy: EntryCopy) {
        self.copies.push(copy);
    }

    pub(super) fn add_loose(&mut self, copy: EntryCopy) {
        self.loose.push((copy.index, copy.term));
        self.copies.push(copy);
    }

    pub(super) fn add_run(&mut self, file: usize, run: ArchivedRun) {
        if let Some(term) = run.term {
            self.committed.extend([(run.first, term), (run.last(), term)]);
        }
        self.runs.push((file, run));
    }

    /// Keeps the later one of two logs that have the region.
    pub(super) fn offer(&mut self, new: Ownership) {
        let is_later = self.ownership.as_ref().is_none_or(|old| match old.generation {
            Some(_) if new.generation.is_some() => new.generation > old.generation,
            _ => new.last_index > old.last_index,
        });
        if is_later {
            self.ownership = Some(new);
        }
    }

    /// All copies of the entries that count, each with whether the entry is known to be committed.
    /// The most reliable copy of an entry is first.
    pub(super) fn chosen_copies(
        &self,
        after: LogIndex,
        flushed: Option<Flush>,
    ) -> Vec<(&EntryCopy, bool)> {
        let mut committed = self.committed.clone();
        committed.extend(flushed.map(|flush| (flush.index, flush.term)));
        committed.cold_sort();
        let unowned = Ownership { is_damaged: true, ..Ownership::default() };
        let own = self.ownership.as_ref().unwrap_or(&unowned);
        let mut live = Vec::new();
        let mut commits = self.commits.clone();
        let mut loose = self.loose.clone();
        loose.cold_sort();
        for &((index, term), is_unbroken) in &own.entries {
            let is_sure = is_unbroken && index <= own.commit;
            let is_below = |known: &[EntryId]| term < terms_around(known, index).0;
            let is_replaced =
                own.is_damaged && !is_sure && (is_below(&committed) || is_below(&loose));
            live.extend((!is_replaced).then_some((index, term)));
            if is_sure {
                raise(&mut commits, term, index);
            }
        }
        for (index, term) in &committed {
            raise(&mut commits, *term, *index);
        }
        let mut copies: Vec<_> = self.copies.iter().filter(|copy| copy.index > after).collect();
        copies.cold_sort_by_key(|copy| (copy.index, Reverse(copy.term), copy.origin));
        let mut chosen = Vec::new();
        let mut last = EntryId::default();
        for copy in copies {
            let EntryCopy { index, term, origin, .. } = *copy;
            let fits = |known: &[EntryId]| {
                let (lowest, highest) = terms_around(known, index);
                (lowest..=highest).contains(&term)
            };
            // Only a sound group can continue a sound log.
            let is_next = origin == Origin::Group && index.0 - 1 <= own.last_index.max(last.0).0;
            let is_due = own.is_damaged || index <= own.last_index || is_next;
            let fills = index > last.0 && term >= last.1 && fits(&live) && fits(&committed);
            if (index, term) == last
                || live.binary_search(&(index, term)).is_ok()
                || (fills && is_due)
            {
                last = (index, term);
                chosen.push((copy, commits.iter().any(|it| it.0 == term && it.1 >= index)));
            }
        }
        chosen
    }
}

/// Notes that the entries of a term are committed through an index.
fn raise(commits: &mut Vec<(Term, LogIndex)>, term: Term, index: LogIndex) {
    match commits.iter_mut().rfind(|(other, _)| *other == term) {
        Some((_, commit)) => *commit = index.max(*commit),
        None => commits.push((term, index)),
    }
}

/// The lowest and the highest term that an entry can have among these ascending positions.
fn terms_around(known: &[EntryId], index: LogIndex) -> (Term, Term) {
    let through = &known[..known.partition_point(|it| it.0 <= index)];
    let from = &known[known.partition_point(|it| it.0 < index)..];
    (through.last().map_or(Term(0), |it| it.1), from.first().map_or(Term(u64::MAX), |it| it.1))
}
