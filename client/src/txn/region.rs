//! Sends a call of `TxnKv` to one region, and groups keys by their regions.

use super::TxnClient;
use crate::call::Retry;
use crate::routing::{Entry, Failure};
use crate::{Error, TxnRefusal};
use pinion_capnp::interface::{Call, Method};
use pinion_capnp::txn::{Header, InRegion, TxnKv};
use pinion_runtime::now;
use pinion_txn::read::KnownTransactions;
use pinion_types::map::HashMap;
use std::rc::Rc;
use std::time::Duration;

/// Things of one region.
pub(super) type RegionPart<T> = (Rc<Entry>, Vec<T>);

impl TxnClient {
    /// The header of a call for a region. The store waits for other transactions' locks for
    /// `lock_wait`, so the cleanups that this client holds for the region leave now.
    pub(super) fn txn_header(&self, entry: &Entry, retry: &Retry, lock_wait: Duration) -> Header {
        if !lock_wait.is_zero() {
            self.release_cleanups_in(entry.region.id);
        }
        Header {
            context: Some(Box::new(entry.context())),
            observed_ts: self.inner.clocks.observed(),
            issued_ts: self.inner.clocks.issued(),
            timeout: Some(retry.deadline.since(now())),
            lock_wait,
            known: KnownTransactions::default(),
            shrunk_prefixes: Vec::new(),
            report: self.new_report(),
        }
    }

    /// Does a call for a region once. All calls that name a transaction may be sent again.
    pub(super) async fn try_txn<C, A>(
        &self,
        entry: &Rc<Entry>,
        retry: &Retry,
        header: Header,
        command: C,
    ) -> Result<Result<A, TxnRefusal>, Failure>
    where
        InRegion<C>: Method<TxnKv> + Call<Answer = Result<A, TxnRefusal>>,
    {
        let call = InRegion { header, command };
        let ask = async |connection: &pinion_capnp::Client| connection.ask_txn(&call).await;
        self.calls.at_leader(entry, false, retry, ask).await
    }

    /// Does a call at the region of a stored key, until it is answered or the time is over.
    pub(crate) async fn txn_at<C, A>(
        &self,
        stored: &[u8],
        retry: &mut Retry,
        command: &C,
    ) -> Result<Result<A, TxnRefusal>, Error>
    where
        C: Clone,
        InRegion<C>: Method<TxnKv> + Call<Answer = Result<A, TxnRefusal>>,
    {
        let make_try = async |retry: &Retry| {
            let entry = self.router().locate(stored).await?;
            let header = self.txn_header(&entry, retry, Duration::ZERO);
            self.try_txn(&entry, retry, header, command.clone()).await
        };
        retry.run(make_try).await
    }

    /// Parts things by the regions of their stored keys. Their order within a region stays.
    pub(super) async fn part_by_region<T>(
        &self,
        things: Vec<T>,
        stored: impl Fn(&T) -> &[u8],
    ) -> Result<Vec<RegionPart<T>>, Failure> {
        let mut parts: Vec<RegionPart<T>> = Vec::new();
        let mut part_indexes: HashMap<*const Entry, usize> = HashMap::default();
        let (mut things, mut has_asked, mut last) = (things.into_iter(), false, 0);
        while let Some(thing) = things.next() {
            let key = stored(&thing);
            if !parts.get(last).is_some_and(|(entry, _)| entry.region.contains(key)) {
                let rest = || match std::mem::replace(&mut has_asked, true) {
                    true => Vec::new(),
                    false => things.as_slice().iter().map(|it| stored(it).to_vec()).collect(),
                };
                let entry = self.router().locate_among(key, rest).await?;
                last = *part_indexes.entry(Rc::as_ptr(&entry)).or_insert(parts.len());
                if last == parts.len() {
                    parts.push((entry, Vec::new()));
                }
            }
            parts[last].1.push(thing);
        }
        Ok(parts)
    }
}
