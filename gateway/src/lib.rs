//! Serves callers who do not know where regions are.
//!
//! A core answers a call without a context itself if it leads the call's region. It gives the
//! others to its gateway, which is an ordinary client of the cluster. So forwarded calls find
//! leaders, are divided by region and share calls as those of `pinion-client` do. The gateway also
//! runs the transactions of the interface `Txn` with that client.
//!
//! Invariants:
//! - A forwarded call has a context, so no store forwards it again.
//! - A write whose outcome is unknown is answered with `undetermined`, and is not sent again.
//! - No write or commit begins after the caller's deadline.

mod client;
mod hosted;
mod lists;
mod raw;
mod refusal;
mod txn_kv;
mod watch;

use client::LazyClient;
use futures_util::future::LocalBoxFuture;
use pinion_capnp::interface::AnswerOf;
use pinion_capnp::server::{AnswerRoom, PlainCalls};
use pinion_capnp::txn::hosted::Host;
use pinion_capnp::watch::Next;
use pinion_capnp::{Limits, RawAnswer, RawRequest};
use pinion_runtime::Watch;
use pinion_shard::Shard;
use pinion_shard::core::forwarding::{self, Forwarder};
use std::rc::Rc;

/// One core's way to the leaders of all regions.
#[derive(Clone)]
pub struct Gateway {
    client: Rc<LazyClient>,
    lists: Rc<lists::Lists>,
    watch: Watch,
    /// The largest message that the other stores are expected to take, in bytes.
    message_bytes_max: usize,
}

impl Gateway {
    /// Lets a core forward calls from now on. `limits` are those of its connections.
    pub fn attach(shard: &Shard, limits: &Limits) {
        let gateway = Self {
            client: Rc::default(),
            lists: Rc::default(),
            watch: Watch::default(),
            message_bytes_max: limits.message_bytes_max,
        };
        forwarding::install(shard, Box::new(gateway));
    }
}

impl Forwarder for Gateway {
    fn raw(&self, shard: Shard, request: RawRequest) -> LocalBoxFuture<'static, RawAnswer> {
        if request.call.is_write() {
            self.lists.send_now();
        }
        raw::start(self.clone(), shard, request)
    }

    fn enlist(&self, shard: &Shard, calls: &PlainCalls, index: usize, key: &[u8]) -> bool {
        lists::enlist(self, shard, calls, index, key).is_some()
    }

    fn host(&self, shard: Shard, room: AnswerRoom) -> Rc<dyn Host> {
        Rc::new(hosted::Session::new(self.clone(), shard, room))
    }

    fn watch(
        &self,
        shard: Shard,
        next: Next,
        room: AnswerRoom,
    ) -> LocalBoxFuture<'_, AnswerOf<Next>> {
        Box::pin(watch::next(self, shard, next, room))
    }
}
