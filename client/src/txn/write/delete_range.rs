//! Deleting a range of transactional keys. The deletes are ordinary ones, so snapshots hold.

use crate::Error;
use crate::txn::commit::KEYS_AT_ONCE_MAX;
use crate::txn::{Caller, Transaction, TxnClient, TxnOptions, TxnRange, WaitPolicy};
use pinion_types::Refusal;
use std::rc::Rc;
use std::time::Duration;

impl TxnClient {
    /// Deletes the transactional keys of `[start, end)`, and returns how many there were.
    pub(crate) async fn delete_txn_range(&self, start: &[u8], end: &[u8]) -> Result<u64, Error> {
        let (mut deleted, mut next) = (0, Some(start.to_vec()));
        while let Some(start) = next {
            let (count, resume) =
                self.delete_txn_page_for(None, &start, end, self.calls.timeout()).await?;
            (deleted, next) = (deleted + count, resume);
        }
        Ok(deleted)
    }

    /// Deletes the first page of a range in one transaction. A store passes the `caller` that it
    /// serves.
    pub(crate) async fn delete_txn_page_for(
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
