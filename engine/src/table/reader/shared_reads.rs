//! Lets gets that miss the same small block at the same time read it once.
//!
//! The cache has such a list too, but a reader there may be a call that its connection has paused.

use crate::cache::BlockKey;
use crate::table::Block;
use futures_channel::oneshot;
use pinion_types::map::{Entry, HashMap};
use std::cell::RefCell;

/// The blocks that some gets are reading. The owner of these gets must keep polling all of them.
#[derive(Default)]
pub struct SharedReads(RefCell<HashMap<BlockKey, Vec<oneshot::Sender<Block>>>>);

/// A read that others may wait for. If it is dropped, they get no block.
pub(super) struct SharedRead<'a> {
    reads: &'a SharedReads,
    block: Option<BlockKey>,
}

impl SharedReads {
    /// Makes the caller the block's reader. Fails with the channel from its present reader.
    pub(super) fn join(&self, block: BlockKey) -> Result<SharedRead<'_>, oneshot::Receiver<Block>> {
        match self.0.borrow_mut().entry(block) {
            Entry::Occupied(mut waiters) => {
                let (sender, receiver) = oneshot::channel();
                waiters.get_mut().push(sender);
                Err(receiver)
            }
            Entry::Vacant(entry) => {
                entry.insert(Vec::new());
                Ok(SharedRead { reads: self, block: Some(block) })
            }
        }
    }
}

impl SharedRead<'_> {
    /// Ends the read.
    pub(super) fn into_waiters(mut self) -> Vec<oneshot::Sender<Block>> {
        self.end().unwrap_or_default()
    }

    fn end(&mut self) -> Option<Vec<oneshot::Sender<Block>>> {
        let block = self.block.take()?;
        self.reads.0.borrow_mut().remove(&block)
    }
}

impl Drop for SharedRead<'_> {
    fn drop(&mut self) {
        self.end();
    }
}
