//! Lets a commit pass an exceeded quota if it shrinks the quota's prefix: if the keys and values
//! that it writes there have fewer bytes than the values that it deletes there.
//!
//! A leader knows only its region's part. So the committer measures the whole after a refusal, and
//! names the prefix in its further prewrites. Only callers with all keys may send those, and a
//! store commits for all others.
//!
//! The deleted values are read at the commit's snapshot, so the prewrites fail if one changes.
//! If the snapshot moves, they are measured again. Two commits thus never count the same value.

use super::{Committer, KEYS_AT_ONCE_MAX};
use crate::Error;
use crate::routing::Failure;
use crate::txn::Snapshot;
use pinion_capnp::txn::GetKeys;
use pinion_txn::lease::record;
use pinion_txn::{Change, Key, Mutation, compute};
use pinion_types::{Refusal, Timestamp, TxnRefusal};

/// Bytes of the longest number as text.
const NUMBER_BYTES_MAX: usize = 20;

/// What a commit remembers of a change that it has sent.
#[derive(Clone, Copy)]
pub(super) enum Effect {
    /// With the bytes of the value.
    Put(usize),
    Delete,
    /// Also a computed change.
    Check,
}

impl Effect {
    pub(super) fn of(mutation: &Mutation) -> Self {
        match &mutation.change {
            Change::Put(value) => Self::Put(value.len()),
            Change::Delete => Self::Delete,
            Change::Check => Self::Check,
        }
    }
}

/// The keys of a commit, and the effect on each.
pub(super) type Changes<'a> = (&'a [Key], &'a [Effect]);

impl Committer<'_> {
    /// The prefixes that the commit is known to shrink.
    pub(super) fn shrunk_prefixes(&self) -> Vec<Vec<u8>> {
        self.waived.iter().filter_map(Refusal::quota_prefix).map(<[u8]>::to_vec).collect()
    }

    /// Waives the quota of a refusal if the commit shrinks its prefix. Otherwise the error is that
    /// refusal.
    pub(super) async fn waive(
        &mut self,
        refusal: Refusal,
        changes: Changes<'_>,
    ) -> Result<(), Error> {
        let prefix = refusal.quota_prefix().filter(|_| !self.waived.contains(&refusal));
        match prefix {
            Some(prefix) if Box::pin(self.shrinks(prefix, changes)).await? => {
                self.waived.push(refusal);
            }
            _ => return Err(refusal.into()),
        }
        Ok(())
    }

    /// Measures all waived quotas again, because the snapshot has moved.
    pub(super) async fn waive_again(&mut self, changes: Changes<'_>) -> Result<(), Error> {
        for refusal in std::mem::take(&mut self.waived) {
            self.waive(refusal, changes).await?;
        }
        Ok(())
    }

    async fn shrinks(
        &mut self,
        prefix: &[u8],
        (keys, effects): Changes<'_>,
    ) -> Result<bool, Error> {
        let transaction = self.transaction;
        let mut written = 0;
        let mut deleted = Vec::new();
        let mut computed = Vec::new();
        for (key, effect) in keys.iter().zip(effects) {
            let name = key.caller_key_inline();
            if !name.starts_with(prefix) || record::is_reserved(&name) {
                continue;
            }
            match effect {
                Effect::Put(bytes) => written += name.len() + bytes,
                Effect::Delete => deleted.push(key.clone()),
                Effect::Check if transaction.computed.borrow().contains_key(key) => {
                    computed.push(key.clone());
                }
                Effect::Check => {}
            }
        }
        if deleted.is_empty() {
            return Ok(false);
        }
        // A late copy of a prewrite without a snapshot could delete what others have counted.
        if self.is_doubtful && self.read_ts.is_none() {
            return Err(Error::Txn(TxnRefusal::RolledBack));
        }
        let now_ts = self.txns.timestamp_until(self.retry.deadline).await?;
        // A commit that has read nothing gets its snapshot now. The keys that it has locked before
        // cannot have changed since.
        let read_ts = *self.read_ts.get_or_insert(now_ts);
        let add_result = |key: &Key, value: Option<&[u8]>| {
            let operations = &transaction.computed.borrow()[key];
            // A later value may have a result, even if this one has none.
            let operands = operations.iter().map(|it| it.byte_len().max(NUMBER_BYTES_MAX));
            let bound = value.map_or(0, <[u8]>::len) + operands.sum::<usize>();
            let result = compute::apply(key, value, operations);
            written += key.caller_len() + result.map_or(bound, |result| result.len());
            true
        };
        self.visit_values(now_ts, &computed, add_result).await?;
        let mut freed = 0;
        let add_freed = |_: &Key, value: Option<&[u8]>| {
            freed += value.map_or(0, <[u8]>::len);
            freed <= written
        };
        self.visit_values(read_ts, &deleted, add_freed).await?;
        Ok(freed > written)
    }

    /// Shows the values of ascending keys to `visit` while that returns true. It holds those of one
    /// call at a time, because they may be large.
    async fn visit_values(
        &mut self,
        read_ts: Timestamp,
        mut keys: &[Key],
        mut visit: impl FnMut(&Key, Option<&[u8]>) -> bool,
    ) -> Result<(), Error> {
        let snapshot = Snapshot::new(self.txns.clone(), read_ts, &self.transaction.options);
        let mut at_once = KEYS_AT_ONCE_MAX;
        while let Some(first) = keys.first() {
            let entry =
                self.retry.run(async |_| self.txns.router().locate(first.stored()).await).await?;
            let is_here = |key: &&Key| entry.region.contains(key.stored());
            let (part, rest) = keys.split_at(keys.iter().take(at_once).take_while(is_here).count());
            let get = GetKeys { keys: part.to_vec(), read_ts: Some(read_ts) };
            snapshot.pass_locks_of(self.transaction.start_ts.get());
            match snapshot.try_read(&entry, &self.retry, get).await {
                Ok(Ok(found)) => {
                    if !part.iter().zip(&found).all(|(key, it)| visit(key, it.value.as_deref())) {
                        break;
                    }
                    keys = rest;
                }
                Ok(Err(refusal)) => snapshot.go_on_after(refusal, &mut self.retry).await?,
                Err(Failure::Final(Error::Refused(Refusal::TooLarge { .. }))) if part.len() > 1 => {
                    at_once = part.len().div_ceil(4);
                }
                Err(failure) => self.retry.after(failure).await?,
            }
        }
        Ok(())
    }
}
