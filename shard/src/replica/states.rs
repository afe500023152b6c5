//! The state of a peer: its life cycle, and what it is busy with. Only the methods of this module
//! change it. They assert that the transition is legal.

use super::Peer;

/// The life cycle of a peer on its core.
///
/// ```text
///   ┌──────────────────────── resume ────────────────────────────┐
///   ▼                                                            │
/// Active ── freeze ──► Frozen ── silence ──► Silent ── pack ──► Packed
///   │                    │                    │                  │
///   └── remove ──────────┴────────────────────┴──────────────────┴──► Removed, or Moved
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lifecycle {
    /// The peer receives messages and, if it leads, calls.
    Active,
    /// The peer accepts no new calls, because the region is about to move to another core.
    Frozen,
    /// The peer also ignores messages. It must not promise anything that the peer on the other core
    /// would not know.
    Silent,
    /// The peer's state is on its way to the other core. The peer is no longer driven.
    Packed,
    /// Another core has taken the region over.
    Moved,
    /// The peer is deleted, or about to be.
    Removed,
}

impl Lifecycle {
    /// Whether a peer may go from this state to `next`.
    fn allows(self, next: Self) -> bool {
        match self {
            Self::Active => next != Self::Active,
            Self::Frozen | Self::Silent | Self::Packed => next != self,
            Self::Moved | Self::Removed => false,
        }
    }
}

/// What a peer is busy with, besides the messages of its group. It applies one entry at a time. A
/// snapshot can replace its tree only between two entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Busy {
    /// Nothing: entries are applied as they come.
    Idle,
    /// Committed entries wait until the memtables have space.
    WaitingForSpace,
    /// A task applies an entry that needs the disk.
    Applying,
    /// An entry is being applied, and a snapshot is to be installed after that.
    ApplyingBeforeSnapshot,
    /// A snapshot replaces the tree.
    Installing,
}

impl Peer {
    fn transition(&self, next: Lifecycle) {
        let now = self.lifecycle.get();
        assert!(now.allows(next), "region {}: a peer that is {now:?} becomes {next:?}", self.id);
        self.wake();
        self.lifecycle.set(next);
        if self.is_gone() {
            self.dismiss_readers();
            self.roster.role_changed.notify();
        }
    }

    /// Stops accepting calls, because the region is about to move to another core.
    pub(crate) fn freeze(&self) {
        self.transition(Lifecycle::Frozen);
    }

    /// Stops accepting messages as well as calls. Has no effect on a peer that is deleted or has
    /// moved.
    pub(crate) fn silence(&self) {
        if matches!(self.lifecycle.get(), Lifecycle::Active | Lifecycle::Frozen) {
            self.transition(Lifecycle::Silent);
        }
    }

    /// Leaves the core's loop, unless the peer is deleted or has moved.
    pub(crate) fn pack(&self) {
        if !self.is_gone() {
            self.transition(Lifecycle::Packed);
        }
    }

    /// Accepts calls and messages again, unless the peer is deleted or has moved.
    pub(crate) fn resume(&self) {
        if matches!(self.lifecycle.get(), Lifecycle::Frozen | Lifecycle::Silent | Lifecycle::Packed)
        {
            self.transition(Lifecycle::Active);
        }
    }

    /// Records that another core has the region now.
    pub(crate) fn set_moved(&self) {
        if !self.is_gone() {
            self.transition(Lifecycle::Moved);
        }
    }

    /// Marks the peer as deleted. Returns `false` if it was gone already.
    pub(crate) fn set_removed(&self) -> bool {
        let is_here = !self.is_gone();
        if is_here {
            self.transition(Lifecycle::Removed);
        }
        is_here
    }

    /// Whether calls for the region must go to another core, now or soon.
    pub(crate) fn is_leaving(&self) -> bool {
        matches!(
            self.lifecycle.get(),
            Lifecycle::Frozen | Lifecycle::Silent | Lifecycle::Packed | Lifecycle::Moved
        )
    }

    /// Whether the peer ignores messages.
    pub(crate) fn is_silent(&self) -> bool {
        matches!(
            self.lifecycle.get(),
            Lifecycle::Silent | Lifecycle::Packed | Lifecycle::Moved | Lifecycle::Removed
        )
    }

    /// Whether the peer is deleted, or another core has it.
    pub(crate) fn is_gone(&self) -> bool {
        matches!(self.lifecycle.get(), Lifecycle::Moved | Lifecycle::Removed)
    }

    /// Whether a task is applying an entry.
    pub(crate) fn is_applying(&self) -> bool {
        matches!(self.busy.get(), Busy::Applying | Busy::ApplyingBeforeSnapshot)
    }

    /// Whether a snapshot replaces the tree, or is about to.
    pub(crate) fn is_installing(&self) -> bool {
        matches!(self.busy.get(), Busy::Installing | Busy::ApplyingBeforeSnapshot)
    }

    /// Whether the peer is driven by its core's loop.
    pub(crate) fn is_driven(&self) -> bool {
        matches!(self.lifecycle.get(), Lifecycle::Active | Lifecycle::Frozen | Lifecycle::Silent)
            && !self.is_installing()
            && !self.is_mute()
    }

    /// Records that a task applies an entry. Until it has ended, no other entry is applied.
    pub(super) fn begin_slow(&self) {
        let now = self.busy.get();
        assert!(matches!(now, Busy::Idle | Busy::WaitingForSpace), "an entry is applied: {now:?}");
        self.busy.set(Busy::Applying);
    }

    /// Applies no entry until [`Self::finish_slow`]. Returns `false` if the peer is busy.
    pub(crate) fn pause_applying(&self) -> bool {
        let is_free = matches!(self.busy.get(), Busy::Idle | Busy::WaitingForSpace);
        if is_free {
            self.begin_slow();
        }
        is_free
    }

    /// Records that the task has applied its entry. The next entry, or a snapshot, can follow.
    pub(crate) fn finish_slow(&self) {
        self.busy.set(match self.busy.get() {
            Busy::Applying => Busy::Idle,
            Busy::ApplyingBeforeSnapshot => Busy::Installing,
            now => panic!("region {}: no entry was being applied: {now:?}", self.id),
        });
    }

    /// Records that committed entries wait for space in the memtables. Returns `false` if they were
    /// already waiting.
    pub(crate) fn wait_for_space(&self) -> bool {
        let is_news = self.busy.get() == Busy::Idle;
        if is_news {
            self.busy.set(Busy::WaitingForSpace);
        }
        is_news
    }

    /// Records that the memtables have space.
    pub(crate) fn stop_waiting_for_space(&self) {
        if self.busy.get() == Busy::WaitingForSpace {
            self.busy.set(Busy::Idle);
        }
    }

    /// Records that a snapshot is about to replace the tree.
    pub(crate) fn begin_installing(&self) {
        self.busy.set(match self.busy.get() {
            Busy::Idle | Busy::WaitingForSpace => Busy::Installing,
            Busy::Applying => Busy::ApplyingBeforeSnapshot,
            now => panic!("region {}: a snapshot is being installed: {now:?}", self.id),
        });
    }

    /// Records that the snapshot has replaced the tree, or is no longer needed.
    pub(crate) fn finish_installing(&self) {
        assert!(self.busy.get() == Busy::Installing, "a snapshot was being installed");
        self.busy.set(Busy::Idle);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_that_is_gone_does_not_come_back() {
        let all = [
            Lifecycle::Active,
            Lifecycle::Frozen,
            Lifecycle::Silent,
            Lifecycle::Moved,
            Lifecycle::Removed,
        ];
        for next in all {
            assert!(!Lifecycle::Moved.allows(next) && !Lifecycle::Removed.allows(next), "{next:?}");
            assert_eq!(Lifecycle::Active.allows(next), next != Lifecycle::Active);
        }
        assert!(
            Lifecycle::Silent.allows(Lifecycle::Active)
                && Lifecycle::Frozen.allows(Lifecycle::Silent)
        );
    }
}
