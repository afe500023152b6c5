//! Reads from followers, and snapshots of bounded age.
//!
//! A client reads each region from the same follower for as long as that one answers. A follower
//! asks its leader only for a timestamp above all that it has asked for, so snapshots that share a
//! timestamp cost the leader and the oracle nothing after the first read.

use super::Snapshot;
use crate::Error;
use crate::call::Retry;
use crate::routing::Entry;
use crate::txn::TxnClient;
use pinion_capnp::interface::{Call, Method};
use pinion_capnp::txn::{InRegion, TxnKv};
use pinion_capnp::{ClientError, Context, ReadFrom};
use pinion_runtime::{Instant, now, random_u64};
use pinion_types::small_map::SmallMap;
use pinion_types::{Refusal, StoreId, Timestamp, TxnRefusal};
use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// How long a read waits for a follower before it asks the leader.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// A follower that refuses a read after so long probably does not reach its leader.
const SLOW_REFUSAL: Duration = Duration::from_millis(400);
/// For how long a store gets no reads of followers after it has held one up.
const AVOIDED_FOR: Duration = Duration::from_secs(5);
/// The oldest timestamp that is used again, so that its snapshot stays within the retention.
const AGE_MAX: Duration = Duration::from_secs(10);

/// What a client keeps for such reads.
#[derive(Default)]
pub(crate) struct Replicas {
    /// Makes clients choose different followers.
    salt: OnceCell<u64>,
    /// Stores that have held a read up, and when.
    avoided: RefCell<SmallMap<StoreId, Instant>>,
    /// The timestamp of the latest snapshot of bounded age, and a time before it was issued.
    recent: Cell<Option<(Timestamp, Instant)>>,
}

impl Replicas {
    /// The store of a region's follower, by rendezvous hashing.
    fn choose(&self, entry: &Entry) -> Option<StoreId> {
        let avoided = self.avoided.borrow();
        let is_wanted = |store: &StoreId| {
            entry.leader() != Some(*store)
                && avoided.get(store).is_none_or(|since| since.elapsed() > AVOIDED_FOR)
        };
        let of_region = mix(self.salt.get_or_init(random_u64) ^ entry.region.id.0);
        let stores = entry.region.peers.iter().map(|peer| peer.store).filter(is_wanted);
        stores.min_by_key(|store| mix(of_region ^ store.0))
    }
}

fn mix(bits: u64) -> u64 {
    const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
    let bits = bits.wrapping_mul(ODD);
    (bits ^ (bits >> 32)).wrapping_mul(ODD)
}

impl TxnClient {
    /// A snapshot that has everything which was committed until `age` ago, and perhaps more.
    pub(crate) async fn snapshot_within(&self, age: Duration) -> Result<Snapshot, Error> {
        let recent = &self.inner.replicas.recent;
        let read_ts = match recent.get() {
            Some((read_ts, asked)) if asked.elapsed() < age.min(AGE_MAX) => read_ts,
            _ => {
                let asked = now();
                let read_ts = self.timestamp().await?;
                recent.set(recent.get().max(Some((read_ts, asked))));
                read_ts
            }
        };
        Ok(self.snapshot_at_issued(read_ts))
    }

    /// Tries a read at a follower. `None` if the caller has to ask the leader.
    pub(super) async fn try_follower<C, A>(
        &self,
        entry: &Rc<Entry>,
        retry: &Retry,
        mut call: InRegion<C>,
    ) -> Option<A>
    where
        InRegion<C>: Method<TxnKv> + Call<Answer = Result<A, TxnRefusal>>,
    {
        let store = self.inner.replicas.choose(entry)?;
        let context = Context { read_from: ReadFrom::Replica, ..entry.context() };
        call.header.context = Some(Box::new(context));
        let ask = async {
            self.router().connection(store, entry.region.id).await?.1.ask_txn(&call).await
        };
        let begun = now();
        let ends = begun + ANSWER_MAX.min(retry.deadline.since(begun) / 2);
        match self.router().timer().until(ends, ask).await {
            Some(Ok(Ok(answer))) => {
                self.router().learn_cores(store, entry.region.id);
                return Some(answer);
            }
            Some(Err(ClientError::Refused(
                Refusal::RegionNotFound(_) | Refusal::NoRegionForKey,
            ))) => {
                self.router().forget_region(entry);
            }
            Some(Err(ClientError::NoRoom(_))) => {}
            Some(Ok(Err(_)) | Err(ClientError::Refused(_))) if begun.elapsed() < SLOW_REFUSAL => {}
            _ => drop(self.inner.replicas.avoided.borrow_mut().insert(store, now())),
        }
        None
    }
}
