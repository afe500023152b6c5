//! Lists the locks of transactions under way, for an administrator who looks for a stuck one.

use crate::txn::TxnClient;
use crate::{Error, LockInfo, Timestamp, Zone};
use futures_util::stream::{self, LocalBoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use pinion_capnp::txn::ScanLocks;
use pinion_txn::Key;

/// Locks of a page at most. Each has two keys.
const PAGE_LOCKS_MAX: usize = 256;

impl TxnClient {
    /// The locks of transactions that began before a timestamp, as a stream that holds one page.
    pub(crate) fn lock_stream(
        &self,
        started_before: Timestamp,
    ) -> LocalBoxStream<'_, Result<LockInfo, Error>> {
        // On the wire, a timestamp of 0 asks for the locks of all transactions.
        let first = (started_before != Timestamp::ZERO).then(Vec::new);
        let next = move |start: Option<Vec<u8>>| async move {
            let Some(start) = start else { return Ok::<_, Error>(None) };
            let (locks, resume) = self.page_of_locks(start, started_before).await?;
            Ok(Some((stream::iter(locks.into_iter().map(Ok)), resume)))
        };
        stream::try_unfold(first, next).try_flatten().boxed_local()
    }

    /// The first locks from `start` on, and the key at which to go on.
    async fn page_of_locks(
        &self,
        start: Vec<u8>,
        started_before: Timestamp,
    ) -> Result<(Vec<LockInfo>, Option<Vec<u8>>), Error> {
        let stored = if start.is_empty() {
            vec![Zone::Transactional.prefix()]
        } else {
            Key::new(&start).stored().to_vec()
        };
        let scan = ScanLocks { start, end: Vec::new(), started_before, limit: PAGE_LOCKS_MAX };
        let page =
            self.txn_at(&stored, &mut self.calls.retry(), &scan).await?.map_err(Error::from_txn)?;
        Ok((page.locks, page.resume))
    }
}
