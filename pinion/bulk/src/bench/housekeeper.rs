//! Lists and deletes keys before and after a measurement, by the route of the run.

use super::plan::Plan;
use super::transaction::{self, Attempt};
use super::{Interface, say, thin};
use crate::options::bench::BenchOptions;
use pinion_client::{
    At, Atomicity, Cluster, Error, Operations, RawCall, RawReply, Scan, ThinClient,
    ThinTransaction, Transaction, TxnScan,
};
use pinion_types::ColumnFamily;
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;
/// Keys in one page of a raw scan.
const RAW_PAGE_KEYS: usize = 16_384;
/// Pairs in one page of a transactional scan, which also returns the values.
const TXN_PAGE_PAIRS: usize = 1024;
/// Keys that are removed by one call.
pub(super) const KEYS_IN_CALL: usize = 128;

/// A client for the calls that are not measured.
pub(super) struct Housekeeper {
    cluster: Cluster,
    thin: Option<ThinClient>,
    interface: Interface,
    timeout: Duration,
}

/// Some keys of a range.
pub(super) struct KeyPage {
    pub(super) keys: Vec<Vec<u8>>,
    /// The start of the next page.
    pub(super) next: Option<Vec<u8>>,
}

impl Housekeeper {
    /// Connects anew, because a thin client's connection does not outlive its store's restart.
    pub(super) async fn new(cluster: &Cluster, plan: &Plan) -> Self {
        let options = BenchOptions { deadline: None, ..plan.options.clone() };
        // The records are removed even if the first store is gone.
        let thin = thin::connect(&options).await.unwrap_or_else(|error| {
            say(format!("pinion: listing and removing records without --through-store: {error:#}"));
            None
        });
        Self { cluster: cluster.clone(), thin, interface: plan.interface, timeout: options.timeout }
    }

    /// The first keys of a range. Each page has a new snapshot, so that a long scan does not become
    /// too old.
    pub(super) async fn page(&self, start: Vec<u8>, end: Vec<u8>) -> Result<KeyPage, Error> {
        if self.interface == Interface::Raw {
            let scan =
                Scan { start, end, limit: RAW_PAGE_KEYS, keys_only: true, ..Scan::default() };
            let RawReply::Page(page) = self.raw(RawCall::Scan(scan)).await? else {
                unreachable!("an answer is read by its method")
            };
            let keys = page.pairs.iter().map(|(key, _)| key.to_vec()).collect();
            return Ok(KeyPage { keys, next: page.resume });
        }
        let scan = TxnScan { start, end, limit: TXN_PAGE_PAIRS };
        let pairs = match &self.thin {
            Some(thin) => {
                let read = async |attempt: &ThinTransaction<'_>| attempt.scan(scan.clone()).await;
                thin::transact(thin, self.timeout, false, read).await?
            }
            None => self.cluster.snapshot(At::Now).await?.scan(scan).await?,
        };
        let next = pairs.get(TXN_PAGE_PAIRS - 1).map(|(last, _)| [last, &[0][..]].concat());
        Ok(KeyPage { keys: pairs.into_iter().map(|(key, _)| key).collect(), next })
    }

    /// The bytes of a key's value, if the key exists.
    pub(super) async fn value_size(&self, key: &[u8]) -> Result<Option<u64>, Error> {
        let value = match (self.interface, &self.thin) {
            (Interface::Raw, _) => {
                let get = RawCall::Get { family: FAMILY, key: key.to_vec() };
                let RawReply::Value(value) = self.raw(get).await? else {
                    unreachable!("an answer is read by its method")
                };
                value
            }
            (Interface::Txn, Some(thin)) => {
                thin.read(&[key.to_vec()], None).await?.0.pop().flatten()
            }
            (Interface::Txn, None) => self.cluster.snapshot(At::Now).await?.get(key).await?,
        };
        Ok(value.map(|value| value.len() as u64))
    }

    /// Deletes up to [`KEYS_IN_CALL`] keys.
    pub(super) async fn delete(&self, keys: &[Vec<u8>]) -> Result<(), Error> {
        match self.try_delete(keys).await {
            // A deletion may be repeated.
            Err(error) if error.is_undetermined() => self.try_delete(keys).await,
            done => done,
        }
    }

    /// Deletes all keys of a range.
    pub(super) async fn delete_range(&self, start: Vec<u8>, end: Vec<u8>) -> Result<(), Error> {
        match (self.interface, &self.thin) {
            (_, Some(_)) => self.delete_where(start, end, |_| true).await,
            (Interface::Raw, None) => self.cluster.delete_range(FAMILY, &start, &end).await,
            (Interface::Txn, None) => self.cluster.delete_txn_range(&start, &end).await.map(drop),
        }
    }

    /// Deletes those keys of a range that `is_own` chooses.
    pub(super) async fn delete_where(
        &self,
        start: Vec<u8>,
        end: Vec<u8>,
        is_own: impl Fn(&[u8]) -> bool,
    ) -> Result<(), Error> {
        let mut next = Some(start);
        while let Some(start) = next {
            let mut page = self.page(start, end.clone()).await?;
            page.keys.retain(|key| is_own(key));
            for round in page.keys.chunks(TXN_PAGE_PAIRS) {
                let calls = round.chunks(KEYS_IN_CALL).map(|keys| self.delete(keys));
                futures_util::future::try_join_all(calls).await?;
            }
            next = page.next;
        }
        Ok(())
    }

    async fn try_delete(&self, keys: &[Vec<u8>]) -> Result<(), Error> {
        match (self.interface, &self.thin) {
            (Interface::Raw, _) => {
                let mut operations = Operations::default();
                for key in keys {
                    operations.delete(FAMILY, key);
                }
                let batch = RawCall::Batch { operations, atomicity: Atomicity::PerRegion };
                match self.raw(batch).await? {
                    RawReply::Results(results) => Error::check_writes(&results),
                    _ => unreachable!("an answer is read by its method"),
                }
            }
            (Interface::Txn, Some(thin)) => {
                let delete = async |attempt: &ThinTransaction<'_>| delete_in(attempt, keys);
                thin::transact(thin, self.timeout, false, delete).await
            }
            (Interface::Txn, None) => {
                let delete = async |attempt: &Transaction| delete_in(attempt, keys);
                self.cluster.transact(transaction::options(self.timeout), delete).await
            }
        }
    }

    async fn raw(&self, call: RawCall) -> Result<RawReply, Error> {
        match &self.thin {
            Some(thin) => thin::insist(thin, call, self.timeout).await,
            None => self.cluster.call(call).await,
        }
    }
}

fn delete_in(attempt: &impl Attempt, keys: &[Vec<u8>]) -> Result<(), Error> {
    keys.iter().try_for_each(|key| attempt.delete(key))
}
