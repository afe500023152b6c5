//! Tells the records of leases from users' keys of the same form.
//!
//! A version of such a key is a record if it was committed when the cluster had begun to keep
//! leases. A client asks for that time only when it meets such a key. It never remembers the answer
//! "not yet", which holds only for what it has read before it asked.
//!
//! A serializable scan does not conflict with records. Where one has changed, validation passes all
//! keys with its kind and the first byte of its id, except those that the scan has returned. It
//! therefore misses a new key of a user that begins with these bytes.

use crate::call::Retry;
use crate::txn::{Snapshot, TxnClient};
use crate::{ClientError, Error, Timestamp};
use pinion_capnp::txn::Leases;
use pinion_runtime::{compiled_once, now};
use pinion_txn::Key;
use pinion_txn::lease::record::{self, Since};
use pinion_txn::lease::{KEY_BYTES_MAX, LeaseCall, fence};

/// Which keys under the prefix of the records a client's scans and watches show.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecordVisibility {
    /// The view of a user with prefixes.
    Nothing,
    /// The view of an administrator.
    Ordinary,
    /// The records too, which the client may also write.
    All,
    /// The records too, also if a store reads for the client.
    Backup,
}

impl TxnClient {
    pub(crate) fn showing(&self, shown: RecordVisibility) -> Self {
        Self { shown, ..self.clone() }
    }

    /// The same client, which sees the records of leases and may write them.
    pub(crate) fn with_lease_records(&self) -> Self {
        self.showing(RecordVisibility::All)
    }

    pub(crate) fn is_for_backup(&self) -> bool {
        self.shown == RecordVisibility::Backup
    }

    /// Since when the cluster keeps leases. A client with prefixes sees no records, and always gets
    /// [`Since::NEVER`], unless it reads for a backup.
    #[compiled_once(?Send)]
    pub(crate) async fn leases_since(&self) -> Result<Since, Error> {
        let known = || self.inner.leases_since.get().unwrap_or(Since::NEVER);
        if self.sees_no_records() {
            return Ok(Since::NEVER);
        }
        if known() != Since::NEVER {
            return Ok(known());
        }
        let call = LeaseCall { action: Since::QUESTION, user: String::new() };
        let Leases(states) = self.calls.ask_scheduler(&call).await?.map_err(Error::from_txn)?;
        let [Err(ended)] = &states[..] else {
            let why = "the answer has no time of the first lease".to_owned();
            return Err(Error::Failed(ClientError::Protocol(why)));
        };
        let since = Since(Timestamp(ended.id().into()));
        self.inner.leases_since.set(Some(known().min(since)));
        Ok(since)
    }

    /// The same, as a step of a call.
    pub(in crate::txn) async fn leases_since_within(&self, retry: &Retry) -> Result<Since, Error> {
        self.with_timeout(retry.deadline.since(now())).leases_since().await
    }

    /// Whether the key may be one that this client does not show.
    pub(crate) fn may_hide(&self, key: &[u8]) -> bool {
        record::is_reserved(key)
            && match self.shown() {
                RecordVisibility::Nothing => true,
                RecordVisibility::Ordinary => record::has_form(key),
                RecordVisibility::All | RecordVisibility::Backup => false,
            }
    }

    /// From which timestamp on it hides the versions of those keys.
    #[compiled_once(?Send)]
    pub(crate) async fn hides_from(&self, retry: &Retry) -> Result<Timestamp, Error> {
        match self.shown() {
            RecordVisibility::Nothing => Ok(Timestamp::ZERO),
            _ => Ok(self.leases_since_within(retry).await?.0),
        }
    }
}

impl Snapshot {
    /// The fencing number of a lock whose key has this version.
    pub(crate) async fn fence(&self, name: &[u8], version: Timestamp) -> Result<u64, Error> {
        if name.len() > KEY_BYTES_MAX {
            return Ok(version.0);
        }
        let record = self.versions(&[Key::new(&fence::key(name))]).await?.remove(0);
        let value = record.value.filter(|_| record.commit_ts >= version);
        Ok(value.and_then(|value| fence::decode(&value)).unwrap_or(version.0))
    }
}
