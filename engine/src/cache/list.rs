//! Doubly linked lists of slots, so that a block can leave from the middle of a queue.

const NONE: u32 = u32::MAX;

/// The ends of a list.
#[derive(Clone, Copy)]
pub(super) struct SlotList {
    first: u32,
    last: u32,
}

impl Default for SlotList {
    fn default() -> Self {
        Self { first: NONE, last: NONE }
    }
}

impl SlotList {
    pub(super) fn first(self) -> Option<u32> {
        (self.first != NONE).then_some(self.first)
    }
}

/// The neighbours of all slots. A slot is in at most one of the lists that share them.
#[derive(Default)]
pub(super) struct ListNodes(Vec<ListNode>);

#[derive(Clone, Copy, Default)]
struct ListNode {
    previous: u32,
    next: u32,
}

impl ListNodes {
    pub(super) fn push_back(&mut self, list: &mut SlotList, slot: u32) {
        if self.0.len() <= slot as usize {
            self.0.resize(slot as usize + 1, ListNode::default());
        }
        self.0[slot as usize] = ListNode { previous: list.last, next: NONE };
        match list.last {
            NONE => list.first = slot,
            previous => self.0[previous as usize].next = slot,
        }
        list.last = slot;
    }

    /// Removes a slot that is in the list.
    pub(super) fn remove(&mut self, list: &mut SlotList, slot: u32) {
        let ListNode { previous, next } = self.0[slot as usize];
        match previous {
            NONE => list.first = next,
            _ => self.0[previous as usize].next = next,
        }
        match next {
            NONE => list.last = previous,
            _ => self.0[next as usize].previous = previous,
        }
    }

    /// The slot behind one that is in a list.
    pub(super) fn next(&self, slot: u32) -> Option<u32> {
        Some(self.0[slot as usize].next).filter(|next| *next != NONE)
    }
}
