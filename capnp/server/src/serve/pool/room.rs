//! What the rest of a core's memory allows its connections.
//!
//! The pool has a bound of its own, but a write also takes memory in the log and in a memtable. So
//! the pool asks its core before it grants memory to new work.

use std::cell::OnceCell;

/// A granted byte takes so many more, beside those that the core counts already: in its entry, and
/// in a memtable.
const LATER_COPIES: usize = 2;
/// A byte that is not granted yet also takes its receive buffer, and its decoded call.
const ALL_COPIES: usize = LATER_COPIES + 2;
/// So many bytes are granted whatever the core holds, so that writes never stop. Too few: a small
/// store shares no syncs among large writes. Too many: the core exceeds its limit.
const GRANTED_BYTES_MIN: usize = 2 << 20;

/// The memory that a core needs if it reads a further large message.
#[derive(Clone, Copy, Debug)]
pub struct Need {
    /// What the message and the granted ones will take, beyond what the core counts already.
    pub bytes: usize,
    /// Whether nothing is granted. The message is then read even if room is [`Room::Lacking`].
    pub is_alone: bool,
}

/// Whether a core can take some more bytes within its memory limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Room {
    /// They fit.
    Enough,
    /// They do not fit, but the core is freeing memory.
    Coming,
    /// They do not fit, and only the end of a call or a transaction can change that.
    Lacking,
}

/// Asks a core for [`Room`]. Without a core, there is always enough.
#[derive(Default)]
pub(super) struct CoreMemory(OnceCell<Box<dyn Fn(Need) -> Room>>);

impl CoreMemory {
    /// Only the first call has an effect.
    pub(super) fn set(&self, make_room: impl Fn(Need) -> Room + 'static) {
        self.0.get_or_init(|| Box::new(make_room));
    }

    /// Whether a message of `bytes` may be read while `granted_bytes` are granted. If no wait can
    /// help, it may: nothing is granted, or the grants are stuck.
    pub(super) fn allows(&self, bytes: usize, granted_bytes: usize, is_stuck: bool) -> bool {
        let Some(make_room) = self.0.get() else { return true };
        if granted_bytes + bytes <= GRANTED_BYTES_MIN {
            return true;
        }
        let is_alone = granted_bytes == 0;
        match make_room(Need { bytes: LATER_COPIES * granted_bytes + ALL_COPIES * bytes, is_alone })
        {
            Room::Enough => true,
            Room::Coming => is_stuck,
            Room::Lacking => is_alone || is_stuck,
        }
    }
}
