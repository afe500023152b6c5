//! A stream of writes from this end.

use super::connection::{Pending, Response, Target};
use super::{ClientError, Handle, answer};
use crate::Operations;
use crate::calls::raw::request::write_pairs;
use crate::connection::methods::{LOADER, LOADER_DONE, LOADER_PUT};
use crate::convert::list_length;
use crate::convert::refusal::read_error;
use crate::generated::raw_capnp::{bulk_loader, load_answer};
use crate::interface::MESSAGE_WORDS;
use capnp_rpc::rpc_capnp::payload;
use pinion_types::ColumnFamily;
use std::collections::VecDeque;
use std::rc::Rc;

/// Bytes of chunks that may be on their way: enough to keep a server's disk busy.
const WINDOW_BYTES: usize = 4 << 20;

const PUT: Target = Target {
    interface: LOADER,
    method: LOADER_PUT,
    read: |_, _| Ok(Response::Answer(Box::new(()))),
};
const DONE: Target = Target { interface: LOADER, method: LOADER_DONE, read: read_done };

/// How many pairs were written, or why the load ended early.
fn read_done(_: u16, payload: payload::Reader<'_>) -> Result<Response, ClientError> {
    match payload.get_content().get_as::<load_answer::Reader<'_>>()?.which()? {
        load_answer::Pairs(pairs) => Ok(Response::Answer(Box::new(pairs))),
        load_answer::Error(error) => Err(read_error(error?)?.into()),
    }
}

/// A stream of writes to one store. Dropping it leaves what was written.
pub struct BulkLoad {
    handle: Rc<Handle>,
    loader: u32,
    family: ColumnFamily,
    window: VecDeque<(usize, Pending)>,
    window_bytes: usize,
}

impl BulkLoad {
    pub(super) fn new(handle: Rc<Handle>, loader: u32, family: ColumnFamily) -> Self {
        Self { handle, loader, family, window: VecDeque::new(), window_bytes: 0 }
    }

    /// Sends a chunk of puts, which are all written to the stream's family with its time to live;
    /// waits while too much is on its way. An error may be an earlier chunk's.
    ///
    /// # Panics
    /// When an operation is of another family: the stream has one.
    pub async fn put(&mut self, chunk: &Operations) -> Result<(), ClientError> {
        assert!(
            chunk.iter().all(|operation| operation.family == self.family),
            "every pair of a stream is of its family"
        );
        let bytes = chunk.size_bytes() + chunk.len() * 32;
        while self.window_bytes > 0 && self.window_bytes + bytes > WINDOW_BYTES {
            self.take_one().await?;
        }
        let words = MESSAGE_WORDS + bytes / 8;
        let pending = self.handle.0.call(self.loader, PUT, words, |params| {
            let params: bulk_loader::put_params::Builder<'_> = params.init_as();
            write_pairs(params.init_pairs(list_length(chunk.len())), chunk);
        })?;
        self.window_bytes += bytes;
        self.window.push_back((bytes, pending));
        Ok(())
    }

    /// Waits until everything is written. How many pairs there were.
    pub async fn done(mut self) -> Result<u64, ClientError> {
        let pending = self.handle.0.call(self.loader, DONE, MESSAGE_WORDS, |_| {})?;
        // What chunks failed with, the server says again, as data.
        while self.window_bytes > 0 {
            let _ = self.take_one().await;
        }
        answer(pending.await?)
    }

    async fn take_one(&mut self) -> Result<(), ClientError> {
        let Some((bytes, pending)) = self.window.pop_front() else { return Ok(()) };
        self.window_bytes -= bytes;
        pending.await.map(drop)
    }
}

impl Drop for BulkLoad {
    fn drop(&mut self) {
        self.handle.0.release(self.loader);
    }
}
