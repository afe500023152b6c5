//! Deleting a range of transactional keys. The deletes are ordinary ones, so snapshots hold.

use crate::cluster::Cluster;
use crate::error::Error;
use crate::txn::commit::KEYS_AT_ONCE_MAX;
use crate::txn::{Caller, Transaction, TxnOptions, TxnRange, WaitPolicy};
use pinion_types::Refusal;
use std::rc::Rc;
use std::time::Duration;

impl Cluster {
    /// Deletes the transactional keys of `[start, end)`, and returns how many there were. An empty
    /// `end` is the end of all keys.
    ///
    /// This is not atomic: each page of keys is one transaction. Others may see a part of the range
    /// deleted, and keys that they put behind the present page stay.
    ///
    /// # Errors
    /// After an error, earlier pages stay deleted. The call may be repeated.
    pub async fn delete_txn_range(&self, start: &[u8], end: &[u8]) -> Result<u64, Error> {
        let (mut deleted, mut next) = (0, Some(start.to_vec()));
        while let Some(start) = next {
            let (count, resume) =
                self.delete_txn_page(&start, end, self.options.call_timeout).await?;
            (deleted, next) = (deleted + count, resume);
        }
        Ok(deleted)
    }

    /// Deletes all transactional keys, as [`Self::delete_txn_range`] does.
    pub async fn delete_txn_all(&self) -> Result<u64, Error> {
        self.delete_txn_range(&[], &[]).await
    }

    /// Deletes the first page of a range, in one transaction. Returns how many keys it had, and
    /// where the range goes on.
    pub async fn delete_txn_page(
        &self,
        start: &[u8],
        end: &[u8],
        timeout: Duration,
    ) -> Result<(u64, Option<Vec<u8>>), Error> {
        self.delete_txn_page_for(None, start, end, timeout).await
    }

    /// The same for a caller of a store.
    #[doc(hidden)]
    pub async fn delete_txn_page_for(
        &self,
        caller: Option<Rc<dyn Caller>>,
        start: &[u8],
        end: &[u8],
        timeout: Duration,
    ) -> Result<(u64, Option<Vec<u8>>), Error> {
        if !end.is_empty() && start > end {
            return Err(Refusal::invalid("the range ends before it starts").into());
        }
        let range = TxnRange::new(start, end).keys_only(true).limit(KEYS_AT_ONCE_MAX);
        let delete = async |transaction: &Transaction| {
            let page = transaction.scan_page(&range).await?;
            page.pairs.iter().try_for_each(|pair| transaction.delete(&pair.key))?;
            let resume = page.resume.filter(|resume| end.is_empty() || resume.as_slice() < end);
            Ok((page.pairs.len() as u64, resume))
        };
        let options = TxnOptions { timeout, ..TxnOptions::default() };
        let wait_policy = caller.map_or_default(WaitPolicy::of);
        Ok(self.run_until_committed(options, wait_policy, delete).await?.0)
    }
}
