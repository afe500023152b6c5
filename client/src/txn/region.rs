//! Calls for keys of one region, and how a list of keys is parted by region.

use crate::cache::Entry;
use crate::cluster::Cluster;
use crate::retry::{Failure, Retry};
use pinion_capnp::interface::{Call, Method};
use pinion_capnp::txn::{Header, InRegion, TxnKv};
use pinion_runtime::now;
use pinion_txn::read::KnownTransactions;
use pinion_types::TxnRefusal;
use std::rc::Rc;
use std::time::Duration;

/// Things of one region.
pub(super) type Part<T> = (Rc<Entry>, Vec<T>);

impl Cluster {
    /// The header of a call for a region. The store waits for other transactions' locks for
    /// `lock_wait`.
    pub(super) fn txn_header(&self, entry: &Entry, retry: &Retry, lock_wait: Duration) -> Header {
        Header {
            context: Some(Box::new(entry.context())),
            observed_ts: self.known.clocks.observed(),
            issued_ts: self.known.clocks.issued(),
            timeout: Some(retry.deadline.since(now())),
            lock_wait,
            known: KnownTransactions::default(),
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
        self.at_leader(entry, false, retry, ask).await
    }

    /// Does a call at the region of a stored key, until it is answered or the time is over.
    pub(super) async fn txn_at<C, A>(
        &self,
        stored: &[u8],
        retry: &mut Retry,
        command: &C,
    ) -> Result<Result<A, TxnRefusal>, crate::Error>
    where
        C: Clone,
        InRegion<C>: Method<TxnKv> + Call<Answer = Result<A, TxnRefusal>>,
    {
        loop {
            let outcome = match self.locate(stored).await {
                Err(failure) => Err(failure),
                Ok(entry) => {
                    let header = self.txn_header(&entry, retry, Duration::ZERO);
                    self.try_txn(&entry, retry, header, command.clone()).await
                }
            };
            match outcome {
                Ok(answer) => return Ok(answer),
                Err(failure) => retry.after(failure).await?,
            }
        }
    }

    /// Parts things by the regions of their stored keys. Their order within a region stays.
    pub(super) async fn part_by_region<T>(
        &self,
        things: impl IntoIterator<Item = T>,
        stored: impl Fn(&T) -> &[u8],
    ) -> Result<Vec<Part<T>>, Failure> {
        let mut parts: Vec<Part<T>> = Vec::new();
        for thing in things {
            let key = stored(&thing);
            let known = parts.iter().position(|(entry, _)| entry.region.contains(key));
            match known {
                Some(place) => parts[place].1.push(thing),
                None => {
                    let entry = self.locate(key).await?;
                    parts.push((entry, vec![thing]));
                }
            }
        }
        Ok(parts)
    }
}
