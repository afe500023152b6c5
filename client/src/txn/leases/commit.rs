//! A transaction's part in leases. Its commit writes a member for each key that it puts with one,
//! and makes sure that the grant of each lease that it names is there.
//!
//! It *validates* a grant, as a serializable transaction does with its reads: when all its keys are
//! locked, it finds the grant unchanged up to its timestamp. So the commits of a lease neither wait
//! for each other nor delay its end. A commit that gives a lease its first keys has to create the
//! count, and checks the grant with it. That saves a lock's owner the second phase.

use super::RecordVisibility;
use super::capacity::Growth;
use crate::Error;
use crate::call::Retry;
use crate::txn::commit::CALLS_MAX;
use crate::txn::read::{AtLock, ReadSet, Refresh};
use crate::txn::{At, Snapshot, Transaction, check_size};
use bytes::Bytes;
use futures_channel::oneshot;
use futures_util::future::join;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pinion_capnp::txn::LeasedEdit;
use pinion_runtime::{compiled_once, now};
use pinion_txn::compute::{ComputeError, Edit};
use pinion_txn::lease::record::{self, Grant, Record, Since};
use pinion_txn::lease::{KEY_BYTES_MAX, LeaseError, LeaseId, fence};
use pinion_txn::{Change, Condition, Key, Mutation};
use pinion_types::key::Escaped;
use pinion_types::{Oversized, Refusal, Timestamp, TxnRefusal};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// The leases that a transaction names. Most name none.
#[derive(Default)]
pub(in crate::txn) struct NamedLeases {
    named: RefCell<Option<Box<Named>>>,
    /// Set when the commit begins.
    validation: RefCell<Option<Box<Validation>>>,
}

/// What must hold of leases before a commit is decided.
struct Validation {
    /// The keys of the grants, and the timestamp at which they were there.
    grants: BTreeSet<Key>,
    read_ts: Timestamp,
    /// Says whether the new members are counted, unless that is known.
    counted: Option<oneshot::Receiver<Result<(), Error>>>,
}

#[derive(Default)]
pub(in crate::txn) struct Named {
    pub(in crate::txn) demanded: BTreeSet<LeaseId>,
    pub(in crate::txn) attached: BTreeMap<Key, LeaseId>,
    /// The attached keys that take locks.
    pub(in crate::txn) locks: BTreeSet<Key>,
    /// For whom a store runs the transaction; empty for an administrator.
    user: String,
}

impl NamedLeases {
    pub(in crate::txn) fn is_in_use(&self) -> bool {
        self.named.borrow().is_some()
    }

    /// Whether the commit needs [`Transaction::validate_leases`], and so two phases.
    pub(in crate::txn) fn needs_validation(&self) -> bool {
        self.validation.borrow().is_some()
    }

    /// Notes that a key has a later change than its put with a lease.
    pub(in crate::txn) fn detach(&self, key: &Key) {
        if let Some(named) = &mut *self.named.borrow_mut() {
            named.attached.remove(key);
            named.locks.remove(key);
        }
    }

    pub(in crate::txn) fn take(&self) -> Named {
        self.named.take().map_or_default(|named| *named)
    }

    /// Says what an error about a lease's record means for the lease.
    fn explain(&self, error: Error) -> Error {
        let ended = |key: &[u8]| match Record::parse(key)? {
            Record::Grant(id) | Record::Count(id) => Some(LeaseError::Ended(id).into()),
            _ => None,
        };
        // A serializable transaction may also validate a range with the records of other leases.
        let is_validated = |key: &[u8]| {
            self.validation.borrow().as_ref().is_some_and(|it| it.grants.contains(&Key::new(key)))
        };
        let meaning = match &error {
            Error::Txn(TxnRefusal::ConditionFailed(key)) => ended(key),
            Error::Txn(TxnRefusal::RefreshFailed(key)) if is_validated(key) => ended(key),
            // Others have added members meanwhile. The next try makes space, or names the limit.
            Error::Compute(ComputeError::OutOfBounds { key, .. })
                if matches!(Record::parse(key), Some(Record::Count(_))) =>
            {
                Some(Error::Txn(TxnRefusal::RolledBack))
            }
            _ => None,
        };
        meaning.unwrap_or(error)
    }

    fn name(&self, lease: LeaseId, key: Option<Key>, user: &str) {
        let mut named = self.named.borrow_mut();
        let named = named.get_or_insert_default();
        named.demanded.insert(lease);
        named.attached.extend(key.map(|key| (key, lease)));
        user.clone_into(&mut named.user);
    }

    fn mark_lock(&self, key: Key) {
        self.named.borrow_mut().get_or_insert_default().locks.insert(key);
    }
}

impl Transaction {
    /// Makes the commit fail with [`Error::Lease`] unless the lease lives then.
    pub fn demand_lease(&self, lease: LeaseId) {
        self.leasing.name(lease, None, "");
    }

    /// Gives a key a value until a lease ends, and demands that lease. Any later change of the key
    /// takes it from the lease. The commit fails beyond 100,000 keys of 512 bytes for a lease.
    ///
    /// # Errors
    /// As [`Self::put`].
    pub fn put_leased(&self, key: &[u8], value: &[u8], lease: LeaseId) -> Result<(), Error> {
        self.put(key, value).map(|()| self.leasing.name(lease, Some(Key::new(key)), ""))
    }

    /// Like [`Self::put_leased`], for a key that the end of the lease must delete last.
    pub(crate) fn put_lock(&self, key: &[u8], value: &[u8], lease: LeaseId) -> Result<(), Error> {
        self.put_leased(key, value, lease).map(|()| self.leasing.mark_lock(Key::new(key)))
    }

    /// Like [`Self::edit`], for a user whose lease the change may name.
    #[doc(hidden)]
    pub fn edit_leased(
        &self,
        LeasedEdit { edit, lease, is_lock }: LeasedEdit,
        user: &str,
    ) -> Result<(), Error> {
        let key = match (&edit, lease) {
            (Some(Edit::Given(put)), Some(_)) => Some(put.key.clone()),
            _ => None,
        };
        edit.map_or(Ok(()), |edit| self.edit(edit))?;
        if let Some(key) = key.as_ref().filter(|_| is_lock) {
            self.leasing.mark_lock(key.clone());
        }
        if let Some(lease) = lease {
            self.leasing.name(lease, key, user);
        }
        Ok(())
    }

    /// Whether the commit has to begin with [`Self::commit_with_leases`].
    pub(in crate::txn) fn concerns_leases(&self) -> bool {
        self.leasing.is_in_use()
            || (!self.has_lease_records.get() && self.changed_record().is_some())
    }

    /// A key in the form of a record that the caller changes.
    fn changed_record(&self) -> Option<Key> {
        let writes = self.writes.borrow();
        let is_changed =
            |key: &&Key| writes[*key] != Change::Check || self.computed.borrow().contains_key(*key);
        let key = of_record_form(writes.keys()).find(is_changed)?;
        (self.snapshot.txns().shown() != RecordVisibility::All).then(|| key.clone())
    }

    /// Keeps the caller from changing records, and from using its keys as those of a lease.
    async fn check_records(&self, demanded: Option<LeaseId>) -> Result<(), Error> {
        let has_leases = self.snapshot.txns().leases_since().await? != Since::NEVER;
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
    pub(in crate::txn) async fn commit_with_leases(&self) -> Result<Timestamp, Error> {
        let Retry { deadline, timeout, .. } = self.snapshot.retry();
        let names_leases = self.leasing.is_in_use();
        let txns = self.snapshot.txns();
        let (counted, is_counted) = oneshot::channel();
        let prepared = txns.router().timer().until(deadline, self.write_records(is_counted)).await;
        let growths = prepared.unwrap_or(Err(Error::timed_out(timeout)))?;
        // The counts grow while the keys are being locked.
        let count = async {
            let counts = growths.into_iter().map(|it| it.count(txns, deadline.since(now())));
            let counts = stream::iter(counts).buffer_unordered(CALLS_MAX);
            drop(counted.send(counts.try_collect().await));
        };
        let ((), committed) = join(count, self.try_commit()).await;
        committed.map_err(|error| if names_leases { self.leasing.explain(error) } else { error })
    }

    /// Makes sure that the leases do not end at or below `commit_ts`. All keys must be locked, so
    /// that the deletion of a lease's keys meets the new members.
    #[compiled_once(?Send)]
    pub(in crate::txn) async fn validate_leases(
        &self,
        commit_ts: Timestamp,
        retry: &mut Retry,
    ) -> Result<Result<(), TxnRefusal>, Error> {
        let (grants, read_ts, counted) = match &mut *self.leasing.validation.borrow_mut() {
            Some(it) => (it.grants.clone(), it.read_ts, it.counted.take()),
            None => return Ok(Ok(())),
        };
        if let Some(counted) = counted {
            counted.await.map_err(|_| Error::Ended)??;
        }
        let grants = ReadSet { keys: grants, ranges: Vec::new() };
        Refresh::new(self, read_ts..commit_ts, AtLock::Pass).run(grants, retry).await
    }

    /// Returns the new members that the commit does not count by itself.
    async fn write_records(
        &self,
        counted: oneshot::Receiver<Result<(), Error>>,
    ) -> Result<Vec<Growth>, Error> {
        let Named { mut demanded, attached, mut locks, user } = self.leasing.take();
        self.check_records(demanded.first().copied()).await?;
        self.has_lease_records.set(true);
        if demanded.is_empty() {
            return Ok(Vec::new());
        }
        // A lease may be younger than the transaction.
        let txns = self.snapshot.txns();
        let present = txns.snapshot(At::Now).await?.for_begun_work();
        txns.inner.clocks.observe(present.read_ts());
        check_grants(&present, &demanded, &user).await?;
        if !locks.is_empty() && !txns.ask_for_lock_marks().await? {
            locks.clear();
        }
        let mut growths = self.write_members(&present, attached, &locks).await?;
        for first in growths.extract_if(.., |growth| growth.counted.is_none()) {
            self.edit(first.edit(txns))?;
            let key = Key::new(&Record::Grant(first.id).key());
            let condition = Some(Condition::Exists);
            self.mutate_blindly(Mutation { key, change: Change::Check, condition })?;
            demanded.remove(&first.id);
        }
        if !demanded.is_empty() {
            let grants = demanded.iter().map(|id| Key::new(&Record::Grant(*id).key())).collect();
            let validation =
                Validation { grants, read_ts: present.read_ts(), counted: Some(counted) };
            self.leasing.validation.replace(Some(Box::new(validation)));
        }
        growths.retain(|growth| growth.new > 0);
        Ok(growths)
    }

    async fn write_members(
        &self,
        present: &Snapshot,
        attached: BTreeMap<Key, LeaseId>,
        locks: &BTreeSet<Key>,
    ) -> Result<Vec<Growth>, Error> {
        let is_alone = self.writes.borrow().len() == 1;
        let mut by_lease = BTreeMap::<LeaseId, Vec<Key>>::new();
        for (key, id) in attached {
            check_size(Oversized::LeasedKey, KEY_BYTES_MAX, key.caller_key_inline().len())?;
            if is_alone {
                self.keep_fence(&key, id).await?;
            }
            let member = Key::new(&Record::Member(id, &key.caller_key()).key());
            self.put_member(member.clone(), locks.contains(&key))?;
            by_lease.entry(id).or_default().push(member);
        }
        let txns = self.snapshot.txns();
        let plans = by_lease.iter().map(async |(id, members)| {
            let (growth, marked) = Growth::plan(txns, present, *id, members).await?;
            // A lock stays one when its holder changes the value.
            marked.into_iter().try_for_each(|member| self.put_member(member, true))?;
            Ok(growth)
        });
        stream::iter(plans).buffer_unordered(CALLS_MAX).try_collect().await
    }

    fn put_member(&self, member: Key, is_lock: bool) -> Result<(), Error> {
        let value = if is_lock { Bytes::from_static(record::LOCK_MARK) } else { Bytes::new() };
        self.mutate(Mutation::new(member, Change::Put(value)))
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
}

/// Fails unless the leases live, and the user may use them.
async fn check_grants(
    present: &Snapshot,
    leases: &BTreeSet<LeaseId>,
    user: &str,
) -> Result<(), Error> {
    let keys: Vec<Vec<u8>> = leases.iter().map(|id| Record::Grant(*id).key()).collect();
    for (id, value) in leases.iter().zip(present.batch_get(&keys).await?) {
        let grant = Grant::decode(&value.ok_or(LeaseError::Ended(*id))?);
        let grant = grant.map_err(|error| Refusal::invalid(format!("lease {id}: {error}")))?;
        grant.check_user(*id, user)?;
    }
    Ok(())
}

/// Those of the ascending keys that have the form of a record. Mostly it looks only at the last.
pub(in crate::txn) fn of_record_form<'a>(
    keys: impl DoubleEndedIterator<Item = &'a Key>,
) -> impl Iterator<Item = &'a Key> {
    let near = keys.rev().take_while(|key| record::is_near(key));
    near.filter(|key| record::has_form(&key.caller_key_inline()))
}
