//! What the leader knows of one follower, and what it may send there.

use std::fmt;

use pinion_types::{LogIndex, PeerId};

use super::Inflights;

/// How the leader sends to a follower.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProgressState {
    /// The leader does not know where the logs agree. It sends one append per heartbeat to find
    /// out.
    #[default]
    Probe,
    /// The logs agree. The leader sends appends without waiting for the answers.
    Replicate,
    /// The follower needs entries that are compacted. The leader sends nothing until the follower
    /// has a snapshot.
    Snapshot,
}

impl fmt::Display for ProgressState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Probe => "StateProbe",
            Self::Replicate => "StateReplicate",
            Self::Snapshot => "StateSnapshot",
        })
    }
}

/// A follower as the leader sees it. The entries in `(matched, next)` are in flight.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// The follower's log is known to match the leader's up to here.
    pub matched: LogIndex,
    /// The next entry to send. Always above `matched`.
    pub next: LogIndex,
    /// The greatest commit index that was sent. Sending a greater one early helps only while this
    /// is below `next - 1`.
    pub(crate) sent_commit: LogIndex,
    /// How to send.
    pub state: ProgressState,
    /// In [`ProgressState::Snapshot`], the index of the snapshot that was sent; otherwise 0.
    /// Replication goes on as soon as the follower acknowledges anything that reaches into the
    /// leader's log, even another snapshot.
    pub pending_snapshot: LogIndex,
    /// Whether the leader has heard from the follower since it last checked the quorum. Always true
    /// for the leader itself.
    pub recently_active: bool,
    /// The latest heartbeat stamp that the follower has answered with a promise: see
    /// [`crate::LeaseConfig`].
    pub(crate) promised: u64,
    /// Nothing more is sent until the follower answers: a probe is in flight, or the window is
    /// full.
    pub(crate) append_paused: bool,
    /// The messages in flight.
    pub(crate) inflights: Inflights,
    /// Whether the follower is a learner.
    pub is_learner: bool,
}

impl Progress {
    pub(crate) fn new(next: LogIndex, inflights: Inflights, is_learner: bool) -> Self {
        Self { next, inflights, is_learner, ..Self::default() }
    }

    fn reset_state(&mut self, state: ProgressState) {
        self.append_paused = false;
        self.pending_snapshot = LogIndex(0);
        self.state = state;
        self.inflights.reset();
    }

    /// Starts to probe, from after `matched` or after the snapshot that was sent.
    pub(crate) fn become_probe(&mut self) {
        let after_snapshot = match self.state {
            ProgressState::Snapshot => self.pending_snapshot.next(),
            ProgressState::Probe | ProgressState::Replicate => LogIndex(0),
        };
        self.reset_state(ProgressState::Probe);
        self.next = self.matched.next().max(after_snapshot);
        self.sent_commit = self.sent_commit.min(self.next.previous());
    }

    /// Starts to replicate, from after `matched`.
    pub(crate) fn become_replicate(&mut self) {
        self.reset_state(ProgressState::Replicate);
        self.next = self.matched.next();
    }

    /// Waits until the follower has the snapshot at `index`.
    pub(crate) fn become_snapshot(&mut self, index: LogIndex) {
        self.reset_state(ProgressState::Snapshot);
        self.pending_snapshot = index;
        self.next = index.next();
        self.sent_commit = index;
    }

    /// Records an append message with this many entries from `next` on.
    pub(crate) fn sent_entries(&mut self, count: usize, bytes: u64) {
        match self.state {
            ProgressState::Replicate => {
                if count > 0 {
                    // A count of entries in memory fits into 64 bits.
                    self.next.0 += u64::try_from(count).unwrap_or(0);
                    self.inflights.add(self.next.previous(), bytes);
                }
                // An empty append is still sent into a full window, as a probe: all messages in the
                // window may be lost.
                self.append_paused = self.inflights.is_full();
            }
            ProgressState::Probe => self.append_paused |= count > 0,
            ProgressState::Snapshot => {}
        }
    }

    /// Whether the follower could commit more if this commit index were sent early.
    pub(crate) fn can_bump_commit(&self, commit: LogIndex) -> bool {
        commit > self.sent_commit && self.sent_commit < self.next.previous()
    }

    /// Records an acknowledgement up to `index`. Returns `false` if it is not new.
    pub(crate) fn maybe_update(&mut self, index: LogIndex) -> bool {
        if index <= self.matched {
            return false;
        }
        self.matched = index;
        self.next = self.next.max(index.next());
        self.append_paused = false;
        true
    }

    /// Records the rejection of an append after `rejected`, with the follower's hint where to try
    /// next. Returns `false` if it is stale.
    pub(crate) fn maybe_decrease(&mut self, rejected: LogIndex, hint: LogIndex) -> bool {
        if self.state == ProgressState::Replicate {
            if rejected <= self.matched {
                return false;
            }
            self.next = self.matched.next();
            self.sent_commit = self.sent_commit.min(self.next.previous());
            return true;
        }
        // Outside of replication there is one message at a time. A rejection of another message is
        // stale.
        if self.next.previous() != rejected {
            return false;
        }
        self.next = rejected.min(hint.next()).max(self.matched.next());
        self.sent_commit = self.sent_commit.min(self.next.previous());
        self.append_paused = false;
        true
    }

    /// Whether the leader must not send to the follower for now.
    pub fn is_paused(&self) -> bool {
        self.append_paused || self.state == ProgressState::Snapshot
    }

    /// `last` is the last entry of the leader's log.
    #[inline]
    pub(crate) fn check_invariants(&self, last: LogIndex) {
        assert!(self.matched < self.next, "the next entry is above the matched one: {self}");
        assert!(self.next <= last.next(), "the leader sends only entries that it has: {self}");
        assert!(
            self.state == ProgressState::Snapshot || self.pending_snapshot == LogIndex(0),
            "only a follower that waits for a snapshot has a pending one: {self}"
        );
        assert!(
            self.state == ProgressState::Replicate || self.inflights.is_empty(),
            "only replication has a window: {self}"
        );
        self.inflights.check_invariants(self.next);
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} match={} next={}", self.state, self.matched, self.next)?;
        if self.is_learner {
            f.write_str(" learner")?;
        }
        if self.is_paused() {
            f.write_str(" paused")?;
        }
        if self.pending_snapshot > LogIndex(0) {
            write!(f, " pendingSnap={}", self.pending_snapshot)?;
        }
        if !self.recently_active {
            f.write_str(" inactive")?;
        }
        if !self.inflights.is_empty() {
            write!(f, " inflight={}", self.inflights.len())?;
            if self.inflights.is_full() {
                f.write_str("[full]")?;
            }
        }
        Ok(())
    }
}

/// The progress of every member, in the order of their ids.
#[derive(Clone, Debug, Default)]
pub struct ProgressMap {
    members: Vec<(PeerId, Progress)>,
}

impl ProgressMap {
    fn position(&self, id: PeerId) -> Result<usize, usize> {
        self.members.binary_search_by_key(&id, |(id, _)| *id)
    }

    /// The progress of a member.
    pub fn get(&self, id: PeerId) -> Option<&Progress> {
        self.position(id).ok().map(|position| &self.members[position].1)
    }

    pub(crate) fn get_mut(&mut self, id: PeerId) -> Option<&mut Progress> {
        self.position(id).ok().map(|position| &mut self.members[position].1)
    }

    /// Whether it is a member.
    pub fn contains(&self, id: PeerId) -> bool {
        self.position(id).is_ok()
    }

    pub(crate) fn insert(&mut self, id: PeerId, progress: Progress) {
        match self.position(id) {
            Ok(position) => self.members[position].1 = progress,
            Err(position) => self.members.insert(position, (id, progress)),
        }
    }

    pub(crate) fn remove(&mut self, id: PeerId) {
        if let Ok(position) = self.position(id) {
            self.members.remove(position);
        }
    }

    /// How many members there are.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The member at a position, for loops that change the node as they go.
    pub(crate) fn id_at(&self, position: usize) -> Option<PeerId> {
        self.members.get(position).map(|(id, _)| *id)
    }

    /// All members, ascending.
    pub fn iter(&self) -> impl Iterator<Item = (PeerId, &Progress)> {
        self.members.iter().map(|(id, progress)| (*id, progress))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (PeerId, &mut Progress)> {
        self.members.iter_mut().map(|(id, progress)| (*id, progress))
    }
}

impl fmt::Display for ProgressMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (id, progress) in self.iter() {
            writeln!(f, "{id}: {progress}")?;
        }
        Ok(())
    }
}
