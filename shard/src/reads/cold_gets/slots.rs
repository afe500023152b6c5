//! Futures of one type that one task polls. A slot keeps its memory and its waker for the next one.

use futures_util::task::AtomicWaker;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Wake, Waker};

/// Futures at most. Too few: a disk gets fewer reads than it can do at once. Too many: memory,
/// usually 9 KiB for each get.
pub(super) const SLOTS_MAX: usize = 256;
const WORD_BITS: usize = u64::BITS as usize;

pub(super) struct Slots<F> {
    all: Vec<(Pin<Box<Option<F>>>, Waker)>,
    free: Vec<usize>,
    woken: Arc<WokenSlots>,
    /// The slots that are polled next.
    due: Vec<usize>,
    /// The futures that were started in this poll of the task.
    started: usize,
}

/// A bit for each slot that was woken, and the task that polls them.
#[derive(Default)]
struct WokenSlots {
    bits: [AtomicU64; SLOTS_MAX / WORD_BITS],
    task: AtomicWaker,
}

struct SlotWaker {
    woken: Arc<WokenSlots>,
    slot: usize,
}

impl Wake for SlotWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let (word, bit) = (&self.woken.bits[self.slot / WORD_BITS], 1 << (self.slot % WORD_BITS));
        // Whoever has set the word's first bit has woken the task.
        if word.fetch_or(bit, Ordering::AcqRel) == 0 {
            self.woken.task.wake();
        }
    }
}

impl<F> Default for Slots<F> {
    fn default() -> Self {
        let (all, free, woken, due) = Default::default();
        Self { all, free, woken, due, started: 0 }
    }
}

impl<F: Future<Output = ()>> Slots<F> {
    /// Begins a poll of the task. The slots that an earlier poll has left due stay first.
    pub(super) fn collect_woken(&mut self, context: &Context<'_>) {
        self.started = 0;
        self.woken.task.register(context.waker());
        if self.has_woken() {
            return context.waker().wake_by_ref();
        }
        for (word, bits) in self.woken.bits.iter().enumerate() {
            if bits.load(Ordering::Acquire) == 0 {
                continue;
            }
            let mut left = bits.swap(0, Ordering::AcqRel);
            while left != 0 {
                self.due.push(word * WORD_BITS + left.trailing_zeros() as usize);
                left &= left - 1;
            }
        }
    }

    pub(super) fn has_woken(&self) -> bool {
        !self.due.is_empty()
    }

    /// Polls a future that was woken. Returns `false` if there is none.
    pub(super) fn poll_next_woken(&mut self) -> bool {
        self.due.pop().map(|slot| self.poll(slot)).is_some()
    }

    pub(super) fn has_space(&self) -> bool {
        !self.free.is_empty() || self.all.len() < SLOTS_MAX
    }

    /// Whether this poll of the task has started as many futures as there can be slots.
    pub(super) fn has_started_many(&self) -> bool {
        self.started >= SLOTS_MAX
    }

    /// Adds a future, for which there must be space, and polls it.
    pub(super) fn start(&mut self, future: F) {
        let slot = self.free.pop().unwrap_or_else(|| {
            let slot = self.all.len();
            let waker = Arc::new(SlotWaker { woken: self.woken.clone(), slot });
            self.all.push((Box::pin(None), waker.into()));
            slot
        });
        self.started += 1;
        self.all[slot].0.set(Some(future));
        self.poll(slot);
    }

    fn poll(&mut self, slot: usize) {
        let (stored, waker) = &mut self.all[slot];
        // A waker may outlive its future.
        let Some(future) = stored.as_mut().as_pin_mut() else { return };
        if future.poll(&mut Context::from_waker(waker)).is_ready() {
            stored.set(None);
            self.free.push(slot);
        }
    }
}
