//! A transaction's part in leases. Its commit checks the grant of each lease that it names, and
//! writes a member for each key that it puts with one.

use super::commit::CALLS_MAX;
use super::{At, Transaction, check_size};
use crate::Error;
use crate::lease::members;
use crate::lease::records::RecordVisibility;
use crate::retry::Retry;
use bytes::Bytes;
use futures_util::future::try_join;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pinion_capnp::txn::LeasedEdit;
use pinion_runtime::compiled_once;
use pinion_txn::compute::{ComputeError, Edit, Operation};
use pinion_txn::lease::record::{self, Grant, Record, Since};
use pinion_txn::lease::{KEY_BYTES_MAX, KEYS_MAX, LeaseError, LeaseId, fence};
use pinion_txn::{Change, Condition, Key, Mutation};
use pinion_types::key::Escaped;
use pinion_types::{Oversized, Refusal, Timestamp, TxnRefusal};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// The leases that a transaction names. Most name none.
#[derive(Default)]
pub(super) struct NamedLeases(RefCell<Option<Box<Named>>>);

#[derive(Default)]
pub(super) struct Named {
    pub(super) demanded: BTreeSet<LeaseId>,
    pub(super) attached: BTreeMap<Key, LeaseId>,
    /// For whom a store runs the transaction; empty for an administrator.
    user: String,
}

impl NamedLeases {
    pub(super) fn is_in_use(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Notes that a key has a later change than its put with a lease.
    pub(super) fn detach(&self, key: &Key) {
        if let Some(named) = &mut *self.0.borrow_mut() {
            named.attached.remove(key);
        }
    }

    pub(super) fn take(&self) -> Named {
        self.0.take().map_or_default(|named| *named)
    }

    fn name(&self, lease: LeaseId, key: Option<Key>, user: &str) {
        let mut named = self.0.borrow_mut();
        let named = named.get_or_insert_default();
        named.demanded.insert(lease);
        named.attached.extend(key.map(|key| (key, lease)));
        user.clone_into(&mut named.user);
    }
}

impl Transaction {
    /// Makes the commit fail with [`Error::Lease`] unless the lease lives then.
    pub fn demand_lease(&self, lease: LeaseId) {
        self.leasing.name(lease, None, "");
    }

    /// Gives a key a value until a lease ends, and demands that lease. Any later change of the key
    /// takes it from the lease. The commit fails beyond 1,024 keys of 512 bytes for one lease.
    ///
    /// # Errors
    /// As [`Self::put`].
    pub fn put_leased(&self, key: &[u8], value: &[u8], lease: LeaseId) -> Result<(), Error> {
        self.put(key, value).map(|()| self.leasing.name(lease, Some(Key::new(key)), ""))
    }

    /// Like [`Self::edit`], for a user whose lease the change may name.
    #[doc(hidden)]
    pub fn edit_leased(
        &self,
        LeasedEdit { edit, lease }: LeasedEdit,
        user: &str,
    ) -> Result<(), Error> {
        let key = match (&edit, lease) {
            (Some(Edit::Given(put)), Some(_)) => Some(put.key.clone()),
            _ => None,
        };
        edit.map_or(Ok(()), |edit| self.edit(edit))?;
        if let Some(lease) = lease {
            self.leasing.name(lease, key, user);
        }
        Ok(())
    }

    /// Whether the commit has to begin with [`Self::commit_with_leases`].
    pub(super) fn concerns_leases(&self) -> bool {
        self.leasing.is_in_use()
            || (!self.has_lease_records.get() && self.changed_record().is_some())
    }

    /// A key in the form of a record that the caller changes.
    fn changed_record(&self) -> Option<Key> {
        let writes = self.writes.borrow();
        let is_changed =
            |key: &&Key| writes[*key] != Change::Check || self.computed.borrow().contains_key(*key);
        let key = of_record_form(writes.keys()).find(is_changed)?;
        (self.snapshot.cluster().shown() != RecordVisibility::All).then(|| key.clone())
    }

    /// Keeps the caller from changing records, and from using its keys as those of a lease.
    async fn check_records(&self, demanded: Option<LeaseId>) -> Result<(), Error> {
        let has_leases = self.snapshot.cluster().leases_since().await? != Since::NEVER;
        match (has_leases, self.changed_record(), demanded) {
            (true, None, _) => Ok(()),
            (true, Some(key), _) => Err(Refusal::invalid(format!(
                "the key {:?} is reserved: it has the form of a lease's record, and the cluster \
                 has had leases",
                Escaped(&key.caller_key())
            ))
            .into()),
            (false, _, Some(id)) => Err(LeaseError::Ended(id).into()),
            // The first lease changes the epoch before it looks for such keys.
            (false, _, None) => self.check(&Record::Epoch.key()),
        }
    }

    /// Turns what the transaction asks of leases into changes of their records, and commits.
    #[compiled_once(?Send)]
    pub(super) async fn commit_with_leases(&self) -> Result<Timestamp, Error> {
        let Retry { deadline, timeout, .. } = self.snapshot.retry();
        let names_leases = self.leasing.is_in_use();
        let prepared = self.snapshot.cluster().known.timer.until(deadline, self.write_records());
        let pruned = prepared.await.unwrap_or(Err(Error::timed_out(timeout)))?;
        let committed = self.try_commit().await;
        committed.map_err(|error| if names_leases { about_leases(error, &pruned) } else { error })
    }

    /// Returns the leases whose stale members it has removed.
    async fn write_records(&self) -> Result<Vec<LeaseId>, Error> {
        let Named { demanded, attached, user } = self.leasing.take();
        let is_alone = self.writes.borrow().len() == 1;
        self.check_records(demanded.first().copied()).await?;
        self.has_lease_records.set(true);
        if demanded.is_empty() {
            return Ok(Vec::new());
        }
        // A lease may be younger than the transaction.
        let present = self.snapshot.cluster().snapshot(At::Now).await?.for_begun_work();
        let grants: Vec<Vec<u8>> = demanded.iter().map(|id| Record::Grant(*id).key()).collect();
        for ((id, key), value) in
            demanded.iter().zip(&grants).zip(present.batch_get(&grants).await?)
        {
            let grant = Grant::decode(&value.ok_or(LeaseError::Ended(*id))?);
            grant
                .map_err(|error| Refusal::invalid(format!("lease {id}: {error}")))?
                .check_user(*id, &user)?;
            let (key, condition) = (Key::new(key), Some(Condition::Exists));
            self.mutate_blindly(Mutation { key, change: Change::Check, condition })?;
        }
        let mut by_lease = BTreeMap::<LeaseId, Vec<Key>>::new();
        for (key, id) in attached {
            check_size(Oversized::LeasedKey, KEY_BYTES_MAX, key.caller_key_inline().len())?;
            if is_alone {
                self.keep_fence(&key, id).await?;
            }
            by_lease
                .entry(id)
                .or_default()
                .push(Key::new(&Record::Member(id, &key.caller_key()).key()));
        }
        let attachments = by_lease.into_iter().map(|(id, members)| self.attach(id, members));
        stream::iter(attachments).buffer_unordered(CALLS_MAX).try_concat().await
    }

    /// Writes the key's fence record if the transaction's only put is a proclamation: the key
    /// belongs to the lease already, and the put's condition names its present version.
    async fn keep_fence(&self, key: &Key, id: LeaseId) -> Result<(), Error> {
        let condition = self.conditions.borrow().get(key).cloned();
        let Some(Condition::UnchangedSince(version)) = condition else { return Ok(()) };
        let name = key.caller_key();
        let keys = [key.clone(), Key::new(&Record::Member(id, &name).key())];
        let found = self.snapshot.versions(&keys).await?;
        let are_present = found.iter().all(|found| found.value.is_some());
        if !are_present || found[0].commit_ts != version || found[1].commit_ts < version {
            return Ok(());
        }
        let value = fence::encode(self.snapshot.fence(&name, version).await?);
        self.mutate(Mutation::new(Key::new(&fence::key(&name)), Change::Put(value.into())))
    }

    async fn attach(&self, id: LeaseId, members: Vec<Key>) -> Result<Vec<LeaseId>, Error> {
        let count = Record::Count(id).key();
        let (found, counted) =
            try_join(self.own_or_read(members.clone()), self.snapshot.get(&count)).await?;
        let new = found.iter().filter(|found| found.value.is_none()).count();
        let counted = counted.and_then(|text| str::from_utf8(&text).ok()?.parse::<usize>().ok());
        let is_full = counted.unwrap_or(0).saturating_add(new) > KEYS_MAX;
        if is_full {
            members::prune(self.snapshot.cluster(), id, &members).await?;
        }
        for member in members {
            self.mutate(Mutation::new(member, Change::Put(Bytes::new())))?;
        }
        let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        if new > 0 {
            self.compute(&count, Operation::add_within(number(new), 0..=number(KEYS_MAX)))?;
        }
        Ok(Vec::from_iter(is_full.then_some(id)))
    }
}

/// Those of the ascending keys that have the form of a record. Mostly it looks only at the last.
pub(super) fn of_record_form<'a>(
    keys: impl DoubleEndedIterator<Item = &'a Key>,
) -> impl Iterator<Item = &'a Key> {
    let near = keys.rev().take_while(|key| record::is_near(key));
    near.filter(|key| record::has_form(&key.caller_key_inline()))
}

/// Says what an error about a lease's record means for the lease.
fn about_leases(error: Error, pruned: &[LeaseId]) -> Error {
    match &error {
        Error::Txn(TxnRefusal::ConditionFailed(key)) => match Record::parse(key) {
            Some(Record::Grant(id)) => LeaseError::Ended(id).into(),
            _ => error,
        },
        Error::Compute(ComputeError::OutOfBounds { key, value, amount }) => {
            let Some(Record::Count(id)) = Record::parse(key) else { return error };
            // Others have added members since the snapshot. The next try removes the stale ones.
            if !pruned.contains(&id) {
                return Error::Txn(TxnRefusal::RolledBack);
            }
            let what = Oversized::other(format!("the number of lease {id}'s keys"));
            let got = value.saturating_add(*amount);
            Refusal::TooLarge { what, limit: KEYS_MAX as u64, got: got.unsigned_abs() }.into()
        }
        _ => error,
    }
}
