//! Locks the first free keys of a range for the consumers of a queue, like `SKIP LOCKED` in SQL.
//!
//! A scan finds candidates, and their leader gives the transaction the first that nobody has. The
//! range does not count as read: others are meant to change it.

use crate::call::Retry;
use crate::txn::commit::KEYS_AT_ONCE_MAX;
use crate::txn::{At, Transaction, TxnRange, check_size};
use crate::{Error, Oversized};
use bytes::Bytes;
use pinion_capnp::txn::{Claim, TxnPair};
use pinion_runtime::compiled_once;
use pinion_txn::Key;
use std::time::Duration;

/// Candidates of the first scan beyond the keys that are wanted. Each further scan takes twice as
/// many.
const SPARE_CANDIDATES: usize = 16;

impl Transaction {
    /// Locks the first keys of a range that nobody has locked, and returns them with their newest
    /// values. The range's limit says how many: 256 at most. It does not wait in a queue, so there
    /// may be fewer or none. It passes the keys that this transaction has locked or written.
    ///
    /// # Errors
    /// As [`Self::lock`].
    pub fn lock_free(
        &self,
        range: &TxnRange,
    ) -> impl Future<Output = Result<Vec<(Vec<u8>, Bytes)>, Error>> {
        self.open_steps.track(async move {
            let pairs = self.lock_free_versions(range).await?;
            Ok(pairs.into_iter().map(|pair| (pair.key, pair.value)).collect())
        })
    }

    /// Like [`Self::lock_free`], with the timestamps of the versions.
    #[compiled_once(?Send)]
    async fn lock_free_versions(&self, range: &TxnRange) -> Result<Vec<TxnPair>, Error> {
        check_size(
            Oversized::other("the number of keys to lock"),
            KEYS_AT_ONCE_MAX,
            range.0.limit,
        )?;
        self.locking.check()?;
        let pairs = match &self.snapshot.server_txn {
            Some(server_txn) => self.lock_free_at_gateway(server_txn, range).await,
            None => self.lock_free_here(range, true).await,
        };
        pairs.inspect_err(|error| self.locking.end(error))
    }

    /// Like [`Self::lock_free`], but it reads nothing. After a change of leader, some of the keys
    /// may not exist.
    #[doc(hidden)]
    #[compiled_once(?Send)]
    pub async fn lock_free_keys(&self, range: &TxnRange) -> Result<Vec<Key>, Error> {
        check_size(
            Oversized::other("the number of keys to lock"),
            KEYS_AT_ONCE_MAX,
            range.0.limit,
        )?;
        self.locking.check()?;
        let pairs = self.lock_free_here(range, false).await;
        let pairs = pairs.inspect_err(|error| self.locking.end(error))?;
        Ok(pairs.iter().map(|pair| Key::new(&pair.key)).collect())
    }

    #[compiled_once(?Send)]
    async fn lock_free_here(&self, range: &TxnRange, reads: bool) -> Result<Vec<TxnPair>, Error> {
        if self.must_enter() {
            self.enter(Some(&Key::new(&range.0.start)), false).await?;
        }
        let (mut pairs, wanted, mut retry) = (Vec::new(), range.0.limit, self.snapshot.retry());
        let mut rest = Some(range.clone().keys_only(true).bytes_max(0).limit(usize::MAX));
        let (mut candidates, mut at_once) = (Vec::new(), wanted + SPARE_CANDIDATES);
        while pairs.len() < wanted {
            if !candidates.is_empty() {
                let keys = self.claim(&mut candidates, wanted - pairs.len(), &mut retry).await?;
                if reads {
                    pairs.extend(self.read_claimed(keys, range.0.keys_only).await?);
                } else {
                    pairs.extend(keys.iter().map(unread));
                    Box::pin(self.wait_for_locks(keys)).await?;
                }
                continue;
            }
            let Some(range) = rest else { break };
            // An old snapshot would be full of keys that are gone.
            let present = self.snapshot.txns().snapshot(At::Now).await?;
            present.has_begun.set(self.snapshot.has_begun.replace(true));
            at_once = at_once.min(KEYS_AT_ONCE_MAX);
            let page = present.page(&range.clone().limit(at_once), &mut retry).await?;
            (rest, at_once) = (range.after_flat(&page), 2 * at_once);
            let (promised, writes) = (self.locking.promised.borrow(), self.writes.borrow());
            candidates.extend(page.iter().map(|pair| Key::new(pair.key)));
            candidates.retain(|key| !promised.contains_key(key) && !writes.contains_key(key));
        }
        Ok(pairs)
    }

    /// Takes up to `count` locks in the first candidate's region, and removes the candidates that
    /// its leader has looked at.
    async fn claim(
        &self,
        candidates: &mut Vec<Key>,
        count: usize,
        retry: &mut Retry,
    ) -> Result<Vec<Key>, Error> {
        let txns = self.snapshot.txns();
        let tried = async {
            let entry = txns.router().locate(candidates[0].stored()).await?;
            let here = candidates.iter().take_while(|key| entry.region.contains(key.stored()));
            let start_ts = self.start_ts.get();
            let claim = Claim { start_ts, keys: here.cloned().collect(), count };
            // The region must hear of the transaction's end even if the answer is lost.
            self.locking.ask_for(self, &claim.keys[..1]);
            let (sent, header) = (claim.keys.len(), txns.txn_header(&entry, retry, Duration::ZERO));
            Ok((sent, txns.try_txn(&entry, retry, header, claim).await?))
        };
        let (sent, keys) = match tried.await {
            Ok((sent, answer)) => (sent, answer.map_err(Error::from_txn)?),
            Err(failure) => return retry.after(failure).await.map(|()| Vec::new()),
        };
        let last = candidates.iter().position(|key| Some(key) == keys.get(count - 1));
        candidates.drain(..last.map_or(sent, |last| last + 1));
        Ok(keys)
    }

    /// Reads keys whose locks it has. A new leader may have let others delete some.
    async fn read_claimed(&self, keys: Vec<Key>, keys_only: bool) -> Result<Vec<TxnPair>, Error> {
        let versions = self.lock_versions(keys.clone()).await?;
        let pairs = keys.iter().zip(versions).filter_map(|(key, found)| {
            let value = found.value.map(|value| if keys_only { Bytes::new() } else { value })?;
            Some(TxnPair { key: key.caller_key(), value, commit_ts: found.commit_ts })
        });
        Ok(pairs.collect())
    }
}

fn unread(key: &Key) -> TxnPair {
    TxnPair { key: key.caller_key(), value: Bytes::new(), commit_ts: pinion_types::Timestamp::ZERO }
}
