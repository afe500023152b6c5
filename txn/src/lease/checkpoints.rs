//! Checkpoints carry the time that a lease has left from one keeper to the next.
//!
//! The keepers count on one [`Clock`], which stands still while there is no keeper. A
//! [`Checkpoint`] says at which time of that clock a lease expires. So a lease needs one write,
//! however long it goes unrenewed, and one record lets the time of all leases pass.
//!
//! A lease gets its checkpoint when it has gone unrenewed for [`silence_max`]. If keepers change
//! more often than that, none of them sees so long a silence. So the clock also says whether its
//! keeper was still waiting to hear of a lease. The next keeper then does not wait again.
//!
//! No lease ends early, because:
//! - The stored clock is never ahead of the time that the keepers have counted.
//! - A lease counts as saved from before its checkpoint is written until the deletion is durable.
//!   A keep-alive in that time is answered only afterwards.
//! - A checkpoint names its cluster and its grant. It does not hold after the loss of a majority,
//!   which may have lost its deletion, nor for a lease that a restore has brought back.
//!
//! Each record is the format 1 (1) and these numbers (8, little-endian). Times are in ms.
//!
//! | record | numbers |
//! | --- | --- |
//! | clock | its time; when its keeper took over, or the highest number if it waits for no lease |
//! | checkpoint | the cluster's id; the grant's `commit_ts`; the expiry |

#![cfg_attr(not(test), deny(clippy::indexing_slicing, clippy::expect_used))]

use super::LeaseId;
use pinion_types::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const FORMAT: u8 = 1;
/// Checkpoints that one write adds at most, and that it deletes at most.
const AT_ONCE_MAX: usize = 1024;
/// The pause between two writes that undo nothing. A keeper that lasts less lets no time pass.
const PAUSE_MIN: Duration = Duration::from_millis(500);
/// How far the stored clock may fall behind while there are checkpoints. The next keeper counts
/// that time again.
const LAG_MAX: Duration = Duration::from_secs(5);
/// The stored clock also falls behind by no more than this part of the keeper's age.
const LAG_PARTS: u32 = 4;

/// The time that the keepers have counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Clock {
    pub(super) time: Duration,
    /// When its keeper took over, if a lease has been neither renewed nor saved since then.
    waiting_since: Option<Duration>,
}

/// When a lease expires, unless it is renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The `commit_ts` of the lease's grant.
    pub granted: Timestamp,
    /// A time of the [`Clock`].
    pub(super) expiry: Duration,
}

/// What one atomic write does to the records. It may be repeated.
#[derive(Debug, PartialEq, Eq)]
pub struct Changes {
    /// The new clock.
    pub clock: Clock,
    /// The checkpoints to write.
    pub saved: Vec<(LeaseId, Checkpoint)>,
    /// The checkpoints to delete.
    pub undone: Vec<LeaseId>,
}

/// Which leases have a checkpoint, and when the others get one. Times are those of the [`Clock`].
#[derive(Default)]
pub(super) struct Checkpoints {
    /// The checkpoints that are not written yet, and when they are due.
    planned: BTreeMap<LeaseId, (Duration, Checkpoint)>,
    by_due: BTreeSet<(Duration, LeaseId)>,
    /// The leases whose checkpoints may be stored and still hold.
    saved: BTreeSet<LeaseId>,
    /// The leases whose checkpoints may be stored and no longer hold.
    outdated: BTreeSet<LeaseId>,
    /// The planned leases that this keeper has taken over and has not heard of.
    unheard: BTreeSet<LeaseId>,
    /// The clock as the former keeper has left it, and as it was written last.
    inherited: Clock,
    written: Clock,
    /// Whether the last write had no space for all checkpoints that were due.
    is_behind: bool,
}

/// How long a lease goes unrenewed before it is saved. The clients renew after a third of the time
/// to live, and other programs often after a half.
fn silence_max(ttl: Duration) -> Duration {
    ttl * 3 / 5
}

impl Checkpoints {
    pub(super) fn resume(clock: Clock) -> Self {
        Self { inherited: clock, written: clock, ..Self::default() }
    }

    /// Takes over a lease that has a checkpoint.
    pub(super) fn inherit_saved(&mut self, id: LeaseId) {
        self.saved.insert(id);
    }

    /// Takes over a lease that has none.
    pub(super) fn inherit(&mut self, id: LeaseId, new: Checkpoint, ttl: Duration, time: Duration) {
        let former = self.inherited;
        let was_brief = |since| former.time.saturating_sub(since) < silence_max(ttl);
        let wait = if former.waiting_since.is_some_and(was_brief) {
            Duration::ZERO
        } else {
            silence_max(ttl)
        };
        self.plan(id, new, time + wait);
        self.unheard.insert(id);
    }

    /// Notes that a lease was granted or renewed.
    pub(super) fn renew(&mut self, id: LeaseId, new: Checkpoint, ttl: Duration, time: Duration) {
        self.remove(id);
        self.plan(id, new, time + silence_max(ttl));
    }

    /// Forgets a lease, and has its checkpoint deleted.
    pub(super) fn remove(&mut self, id: LeaseId) {
        self.cancel(id);
        if self.saved.remove(&id) {
            self.discard(id);
        }
    }

    /// Has a stored checkpoint deleted that does not hold.
    pub(super) fn discard(&mut self, id: LeaseId) {
        self.outdated.insert(id);
    }

    /// Whether a new keeper might end the lease by a checkpoint that no longer holds.
    pub(super) fn is_outdated(&self, id: LeaseId) -> bool {
        self.outdated.contains(&id)
    }

    /// Whether it is time for a write. Without `may_save`, only deletions count.
    pub(super) fn has_changes(&self, time: Duration, may_save: bool) -> bool {
        if !self.outdated.is_empty() {
            return true;
        }
        let lag = time.saturating_sub(self.written.time);
        if !may_save || (lag < PAUSE_MIN && !self.is_behind) {
            return false;
        }
        let is_stale = lag >= time.saturating_sub(self.inherited.time) / LAG_PARTS;
        self.by_due.first().is_some_and(|(due, _)| *due <= time)
            || self.clock(time).waiting_since != self.written.waiting_since
            || (!self.unheard.is_empty() && is_stale)
            || (!self.saved.is_empty() && (is_stale || lag >= LAG_MAX))
    }

    /// The next write. It must be [finished](Self::finish) before another one begins.
    pub(super) fn begin(&mut self, time: Duration, may_save: bool) -> Changes {
        let undone = self.outdated.iter().copied().take(AT_ONCE_MAX).collect();
        let due = self.by_due.iter().take_while(|(due, _)| may_save && *due <= time);
        let ids = due.map(|(_, id)| *id).filter(|id| !self.is_outdated(*id));
        let ids: Vec<LeaseId> = ids.take(AT_ONCE_MAX).collect();
        self.is_behind = ids.len() == AT_ONCE_MAX;
        self.saved.extend(&ids);
        let saved = ids.into_iter().filter_map(|id| Some((id, self.cancel(id)?))).collect();
        Changes { clock: self.clock(time), saved, undone }
    }

    /// Notes that a write is durable.
    pub(super) fn finish(&mut self, changes: &Changes) {
        self.written = changes.clock;
        for id in &changes.undone {
            self.outdated.remove(id);
        }
    }

    fn clock(&self, time: Duration) -> Clock {
        Clock { time, waiting_since: (!self.unheard.is_empty()).then_some(self.inherited.time) }
    }

    fn plan(&mut self, id: LeaseId, checkpoint: Checkpoint, due: Duration) {
        self.planned.insert(id, (due, checkpoint));
        self.by_due.insert((due, id));
    }

    fn cancel(&mut self, id: LeaseId) -> Option<Checkpoint> {
        let (due, checkpoint) = self.planned.remove(&id)?;
        self.by_due.remove(&(due, id));
        self.unheard.remove(&id);
        Some(checkpoint)
    }
}

impl Clock {
    /// Its record.
    pub fn encode(self) -> Vec<u8> {
        encode(&[millis(self.time), self.waiting_since.map_or(u64::MAX, millis)])
    }

    /// Decodes a record, unless it has another form.
    pub fn decode(record: &[u8]) -> Option<Self> {
        let [time, since] = decode(record)?;
        let waiting_since = (since != u64::MAX).then(|| Duration::from_millis(since));
        Some(Self { time: Duration::from_millis(time), waiting_since })
    }
}

impl Checkpoint {
    /// Its record in this cluster. The expiry is rounded up, as the clock is rounded down.
    pub fn encode(self, cluster: u64) -> Vec<u8> {
        encode(&[cluster, self.granted.0, millis(self.expiry).saturating_add(1)])
    }

    /// Decodes a record, unless it has another form or is another cluster's.
    pub fn decode(record: &[u8], cluster: u64) -> Option<Self> {
        let [writer, granted, expiry] = decode(record)?;
        let expiry = Duration::from_millis(expiry);
        (writer == cluster && !expiry.is_zero())
            .then_some(Self { granted: Timestamp(granted), expiry })
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn encode(numbers: &[u64]) -> Vec<u8> {
    [FORMAT].into_iter().chain(numbers.iter().flat_map(|it| it.to_le_bytes())).collect()
}

fn decode<const N: usize>(record: &[u8]) -> Option<[u64; N]> {
    let (numbers, []) = record.strip_prefix(&[FORMAT])?.as_chunks() else { return None };
    Some(<[[u8; 8]; N]>::try_from(numbers).ok()?.map(u64::from_le_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: LeaseId = LeaseId(7);
    const SECOND: Duration = Duration::from_secs(1);
    const TTL: Duration = Duration::from_secs(10);
    const CHECKPOINT: Checkpoint = Checkpoint { granted: Timestamp(258), expiry: TTL };

    #[test]
    fn records_are_as_their_table_says() {
        let clock = Clock { time: Duration::from_millis(258), waiting_since: None };
        let stored = b"\x01\x02\x01\0\0\0\0\0\0\xff\xff\xff\xff\xff\xff\xff\xff";
        assert_eq!((clock.encode(), Clock::decode(stored)), (stored.to_vec(), Some(clock)));
        let stored = b"\x01\x09\0\0\0\0\0\0\0\x02\x01\0\0\0\0\0\0\x11\x27\0\0\0\0\0\0";
        assert_eq!(CHECKPOINT.encode(9), stored);
        assert!(Checkpoint::decode(stored, 9).is_some_and(|it| it.expiry > TTL));
        assert_eq!(Checkpoint::decode(stored, 8), None);
        assert_eq!(Clock::decode(stored), None);
        assert!((0..stored.len()).all(|len| Checkpoint::decode(&stored[..len], 9).is_none()));
    }

    #[test]
    fn a_renewal_during_the_write_of_a_checkpoint_waits_for_the_next_write() {
        let mut checkpoints = Checkpoints::default();
        checkpoints.renew(ID, CHECKPOINT, TTL, Duration::ZERO);
        assert!(!checkpoints.has_changes(5 * SECOND, true));
        assert!(!checkpoints.has_changes(6 * SECOND, false));
        let saving = checkpoints.begin(6 * SECOND, true);
        assert_eq!(saving.saved, [(ID, CHECKPOINT)]);
        checkpoints.renew(ID, CHECKPOINT, TTL, 6 * SECOND);
        checkpoints.finish(&saving);
        assert!(checkpoints.is_outdated(ID) && checkpoints.has_changes(6 * SECOND, false));
        // The lease is due again by now, but one write must not both delete and add its record.
        let undoing = checkpoints.begin(20 * SECOND, true);
        assert!(undoing.saved.is_empty() && undoing.undone == [ID]);
        checkpoints.finish(&undoing);
        assert!(!checkpoints.is_outdated(ID));
    }
}
