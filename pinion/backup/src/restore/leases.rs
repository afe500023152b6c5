//! Restoring leases.
//!
//! The restore works out in memory which keys belong to which lease, and writes the records after
//! all keys. So each member is later than its key, however the replay has merged transactions. A
//! lease of up to 1,024 keys is one transaction, so a keeper never finds a part of it. A larger one
//! takes several, as its end does. Each may be repeated.
//!
//! The leases of an interrupted restore go on running. One may end after the continued restore has
//! found its keys, so that restore looks for them again when it writes the lease.

use super::lookalikes::{Lookalikes, has_leases};
use super::replay::Replay;
use super::unfinished::UnfinishedRestore;
use super::{Omission, Restore, within};
use crate::format::Keyspace;
use crate::format::changes::Change;
use crate::format::manifest::Segment;
use crate::range::KeyRange;
use crate::reader::{Reader, windows};
use crate::retry::patiently;
use crate::{Error, Event};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pinion_client::LEASE_KEYS_AT_ONCE_MAX as KEYS_AT_ONCE_MAX;
use pinion_client::lease_record::{END, LOCK_MARK, PREFIX, Record, has_form};
use pinion_client::{
    Cluster, Error as ClientError, LeaseId, Operation, Timestamp, Transaction, TxnOptions, Zone,
    lease_fence,
};
use pinion_runtime::cold::ColdBuffer as _;
use std::collections::{BTreeMap, BTreeSet};

/// Leases that are written at the same time.
const WRITES_MAX: usize = 32;
/// Leased keys that are read in one call.
const READS_MAX: usize = 64;

/// The leases of the old cluster at one time.
#[derive(Clone, Default)]
pub(super) struct Leases {
    old_cluster: u64,
    /// The keys that are restored.
    range: KeyRange,
    grants: BTreeMap<LeaseId, Vec<u8>>,
    /// The keys of the range that belong to a lease, and since when.
    members: BTreeMap<Vec<u8>, (LeaseId, Timestamp)>,
    /// Those of them that were put as locks.
    locks: BTreeSet<Vec<u8>>,
    /// The fence records by their locks' keys, and when they were written.
    fences: BTreeMap<Vec<u8>, (Vec<u8>, Timestamp)>,
    found: RecordsFound,
    lookalikes: Lookalikes,
}

/// Says whether the backup's keys in the form of a record are records or users' keys.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum RecordsFound {
    #[default]
    Unread,
    Lookalikes,
    Records,
    /// Records in a backup by a program that knew no leases, and so kept stale members.
    UnusableRecords,
}

/// A lease as the cluster has it.
struct Written {
    /// Its id in the old cluster, and in this one.
    old: LeaseId,
    id: LeaseId,
    /// The keys that an end of the lease has deleted.
    gone: Vec<Vec<u8>>,
}

/// Says that leases are not restored, and why.
fn omission(why: &str) -> Omission {
    let text = format!("the leases are not restored, so their keys do not expire: {why}");
    Omission { kind: "leases", text }
}

impl Leases {
    /// Reads the leases of a backup. Fails if the cluster's leases are in the way of its keys.
    pub(super) async fn plan(restore: &Restore<'_>, range: &KeyRange) -> Result<Self, Error> {
        let Restore { cluster, reader, options, .. } = *restore;
        let old_cluster = reader.manifest.start.cluster;
        let mut leases = Self { old_cluster, range: range.clone(), ..Self::default() };
        if options.zone == Some(Zone::Raw) {
            return Ok(leases);
        }
        // Later changes may delete the keys that are in the way.
        let is_final =
            options.until.is_none() && range.intersection(&KeyRange::new(PREFIX, END)).is_some();
        if reader.manifest.lease_records() > 0 || (is_final && has_leases(cluster).await?) {
            leases.read(reader).await?;
            leases.lookalikes.check(cluster, range).await?;
        }
        Ok(leases)
    }

    /// Fails if leases are to be written, and the caller has no right to their records. Their keys
    /// would never expire.
    pub(super) async fn check_rights(
        &self,
        cluster: &Cluster,
        replay: Option<&Replay<'_>>,
    ) -> Result<(), Error> {
        if self.keys_by_lease().is_empty() && replay.is_none() {
            return Ok(());
        }
        if patiently(async || cluster.identity().await).await?.rights.has_all_keys() {
            return Ok(());
        }
        let mut last = self.clone();
        if let Some(replay) = replay {
            replay.advance(&mut last).await?;
        }
        if last.keys_by_lease().is_empty() { Ok(()) } else { Err(Error::LeaseRights) }
    }

    /// Reads the backup's keys in the form of a record, unless it has done so.
    pub(super) async fn read(&mut self, reader: Reader<'_>) -> Result<(), Error> {
        if self.found != RecordsFound::Unread {
            return Ok(());
        }
        let (manifest, records) = (reader.manifest, KeyRange::new(PREFIX, END));
        self.found = RecordsFound::Lookalikes;
        for segment in manifest.segments(Keyspace::Transactional) {
            let Some(range) = segment.range.intersection(&records) else { continue };
            let chunks = reader.index(segment.index).await?;
            for chunks in windows(within(&chunks, &range)) {
                for pair in reader.window(chunks).await?.pairs()? {
                    if has_form(pair.key) {
                        self.lookalikes.insert(pair.key, pair.value);
                    }
                }
            }
        }
        if manifest.lease_records() > 0 {
            self.take_records();
        }
        // Every program that knows leases saves the users too.
        if manifest.configuration.access.is_none()
            && self.lookalikes.has_epoch(Timestamp(manifest.start.timestamp))
        {
            (self.found, self.lookalikes) = (RecordsFound::UnusableRecords, Lookalikes::default());
        }
        Ok(())
    }

    /// Takes the keys that were read as records, unless none can be one: release 0.2.0 counts a
    /// user's keys as records even in a cluster without leases.
    fn take_records(&mut self) {
        if self.lookalikes.may_have_record() {
            self.found = RecordsFound::Records;
            for (key, value) in std::mem::take(&mut self.lookalikes).into_pairs() {
                self.set(&key, Some(value.as_slice()), Timestamp::ZERO);
            }
        }
    }

    /// Takes the next change after the backup into account.
    pub(super) fn note(&mut self, change: &Change<'_>) {
        let has_records =
            matches!(self.found, RecordsFound::Records | RecordsFound::UnusableRecords);
        if has_records || !self.lookalikes.take(change) {
            self.set(change.key, change.value, change.commit_ts);
        }
    }

    fn set(&mut self, key: &[u8], value: Option<&[u8]>, commit_ts: Timestamp) {
        match (Record::parse(key), value) {
            (Some(Record::Grant(id)), Some(grant)) => drop(self.grants.insert(id, grant.to_vec())),
            (Some(Record::Grant(id)), None) => drop(self.grants.remove(&id)),
            (Some(Record::Member(lease_fence::LEASE, key)), Some(fence)) => {
                self.fences.insert(key.to_vec(), (fence.to_vec(), commit_ts));
            }
            (Some(Record::Member(lease_fence::LEASE, key)), None) => drop(self.fences.remove(key)),
            (Some(Record::Member(id, key)), Some(mark)) if self.range.contains(key) => {
                self.members.insert(key.to_vec(), (id, commit_ts));
                if mark == LOCK_MARK {
                    self.locks.insert(key.to_vec());
                } else {
                    self.locks.remove(key);
                }
            }
            (None, _) if self.members.get(key).is_some_and(|(_, since)| *since < commit_ts) => {
                self.members.remove(key);
                self.locks.remove(key);
            }
            // A member is deleted only with its key, or after the key has left.
            _ => {}
        }
    }

    /// Writes all keys in the form of a record. `written` are the segments of this run.
    pub(super) async fn restore(
        mut self,
        restore: &Restore<'_>,
        written: &[Segment<'_>],
        record: &UnfinishedRestore,
    ) -> Result<Option<Omission>, Error> {
        if !self.keys_by_lease().is_empty() {
            super::owners::assign(restore.cluster, restore.reader.manifest, &mut self.grants)
                .await?;
        }
        let lookalikes = std::mem::take(&mut self.lookalikes);
        let has_lookalikes = lookalikes.first_in(&self.range).is_some();
        lookalikes.write(restore.cluster, &restore.target, &self.range).await?;
        let left_out = match self.write_all(restore, written, record).await {
            // Release 0.2.0 grants leases beside such keys. A continued restore would write the key
            // again, so renaming it cannot help.
            Err(Error::FirstLease { .. }) if has_lookalikes => {
                Some(omission("a restored key has the form of a lease's record"))
            }
            written => written?,
        };
        let is_unusable = self.found == RecordsFound::UnusableRecords;
        Ok(left_out.or(is_unusable.then(|| omission("an earlier release has made this backup"))))
    }

    /// Writes the leases, and tells the keeper of them.
    async fn write_all(
        &self,
        restore: &Restore<'_>,
        segments: &[Segment<'_>],
        record: &UnfinishedRestore,
    ) -> Result<Option<Omission>, Error> {
        let Restore { cluster, observer, options, .. } = *restore;
        let all = self.keys_by_lease();
        if all.is_empty() {
            return Ok(None);
        }
        if !has_leases(cluster).await? {
            if let Some(key) = Lookalikes::of(cluster).await?.first_in(&KeyRange::default()) {
                return Err(Error::FirstLease { key: key.to_vec() });
            }
            // From here on, nobody takes the records for keys of a user.
            patiently(async || cluster.reload_leases().await).await?;
        }
        if all.values().any(|keys| keys.len() > KEYS_AT_ONCE_MAX)
            && !patiently(async || cluster.ask_for_large_leases().await).await?
        {
            return Err(Error::LargeLease);
        }
        let may_mark = !self.locks.is_empty()
            && patiently(async || cluster.ask_for_lock_marks().await).await?;
        let cluster = &cluster.with_lease_records();
        let writes = stream::iter(&all)
            .map(|(id, keys)| self.write(cluster, *id, keys, options.continues, may_mark));
        let mut leases: Vec<Written> =
            writes.cold_buffer_unordered(WRITES_MAX).try_collect().await?;
        if let count @ 1.. = leases.iter().filter(|it| it.id != it.old).count() {
            observer(Event::Notice(format!(
                "some leases ({count}) have ended in this cluster; their keys have new ones, and \
                 are deleted after the same time to live"
            )));
        }
        cluster.finish_cleanups().await?;
        patiently(async || cluster.reload_leases().await).await?;
        if !options.continues {
            return Ok(None);
        }
        // A lease that the cluster had already may be about to end.
        leases.retain(|lease| self.grants.contains_key(&lease.old));
        let ids: Vec<_> = leases.iter().map(|lease| lease.id).collect();
        let states = patiently(async || cluster.keep_alive(&ids).await).await?;
        let mut gone = Vec::new();
        for (lease, state) in leases.iter().zip(states) {
            if state.is_ok() {
                gone.extend(lease.gone.iter().map(Vec::as_slice));
            } else {
                gone.extend(&all[&lease.old]);
            }
        }
        Ok(leave_out(restore, segments, record, &gone))
    }

    /// The leases to write, with their keys. A part takes only the leases of its keys.
    fn keys_by_lease(&self) -> BTreeMap<LeaseId, Vec<&[u8]>> {
        let mut all = BTreeMap::<LeaseId, Vec<&[u8]>>::new();
        if self.has_all_keys() {
            all.extend(self.grants.keys().map(|id| (*id, Vec::new())));
        }
        for (key, (id, _)) in &self.members {
            all.entry(*id).or_default().push(key);
        }
        all
    }

    fn has_all_keys(&self) -> bool {
        self.range == KeyRange::default()
    }

    /// Adds keys to a lease, which the cluster may have already.
    /// A lease that had ended gets no grant, so the keeper deletes its keys.
    async fn write(
        &self,
        cluster: &Cluster,
        old: LeaseId,
        keys: &[&[u8]],
        is_continued: bool,
        may_mark: bool,
    ) -> Result<Written, ClientError> {
        // The end of a lease is final in a cluster that serves: its lock may have a new holder.
        let revived = match !self.has_all_keys() && self.old_cluster == cluster.id() {
            true => patiently(async || cluster.timestamp().await).await?.0.into(),
            false => old,
        };
        let work = async |transaction: &Transaction, keys: &[&[u8]]| {
            let mut id = old;
            if let Some(grant) = self.grants.get(&old)
                && transaction.get(&Record::Grant(old).key()).await?.is_none()
            {
                id = revived;
                transaction.put(&Record::Grant(id).key(), grant)?;
            }
            let (keys, gone) = if is_continued {
                present_and_absent(transaction, keys).await?
            } else {
                (keys.to_vec(), Vec::new())
            };
            let members: Vec<_> = keys.iter().map(|key| Record::Member(id, key).key()).collect();
            let found = transaction.batch_get(&members).await?;
            for (key, member) in keys.iter().zip(&members) {
                // A member that is there may be earlier than its restored key.
                let is_lock = may_mark && self.locks.contains(*key);
                transaction.put(member, if is_lock { LOCK_MARK } else { b"" })?;
                if let Some((fence, written)) = self.fences.get(*key)
                    && self.members.get(*key).is_some_and(|(_, since)| since <= written)
                {
                    transaction.put(&lease_fence::key(key), fence)?;
                }
            }
            if let new @ 1.. = found.iter().map(|it| i64::from(it.is_none())).sum::<i64>() {
                transaction.compute(&Record::Count(id).key(), Operation::add(new))?;
            }
            Ok(Written { old, id, gone: gone.into_iter().map(<[u8]>::to_vec).collect() })
        };
        let write = async |keys: &[&[u8]]| {
            let work = async |transaction: &Transaction| work(transaction, keys).await;
            patiently(async || cluster.transact(TxnOptions::default(), &work).await).await
        };
        let mut parts = keys.chunks(KEYS_AT_ONCE_MAX);
        let mut written = write(parts.next().unwrap_or_default()).await?;
        for part in parts {
            written.gone.extend(write(part).await?.gone);
        }
        Ok(written)
    }
}

async fn present_and_absent<'k>(
    transaction: &Transaction,
    keys: &[&'k [u8]],
) -> Result<(Vec<&'k [u8]>, Vec<&'k [u8]>), ClientError> {
    let mut present = Vec::new();
    let mut absent = Vec::new();
    for keys in keys.chunks(READS_MAX) {
        let owned: Vec<_> = keys.iter().map(|key| key.to_vec()).collect();
        for (key, value) in keys.iter().zip(transaction.batch_get(&owned).await?) {
            if value.is_some() { &mut present } else { &mut absent }.push(*key);
        }
    }
    Ok((present, absent))
}

/// Says that keys have gone with their leases, and takes those of this run out of its count.
fn leave_out(
    restore: &Restore<'_>,
    written: &[Segment<'_>],
    record: &UnfinishedRestore,
    gone: &[&[u8]],
) -> Option<Omission> {
    let written = written.iter().filter(|it| it.index.keyspace == Keyspace::Transactional);
    let is_counted = |key: &[u8]| {
        !restore.changed.has_key(key) && written.clone().any(|it| it.range.contains(key))
    };
    restore.target.discount(gone.iter().filter(|key| is_counted(key)).count() as u64);
    let text = format!(
        "some keys ({}) are not restored, because their leases have ended during the restore; a \
         restore with `{}` writes them again",
        gone.len(),
        record.arguments()
    );
    (!gone.is_empty()).then_some(Omission { kind: "ended_leases", text })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counted_keys_stay_a_users_if_none_can_be_a_record() {
        let (mut leases, id) = (Leases::default(), LeaseId::from(7_u64));
        let member = Record::Member(id, b"a").key();
        leases.lookalikes.insert(&member, b"mine");
        leases.take_records();
        assert!(leases.members.is_empty());
        assert_eq!(leases.lookalikes.first_in(&leases.range), Some(member.as_slice()));
        leases.lookalikes.insert(&member, b"");
        leases.lookalikes.insert(&lease_fence::key(b"a"), &lease_fence::encode(5));
        leases.take_records();
        assert_eq!((leases.members.len(), leases.fences.len()), (1, 1));
        assert_eq!(leases.lookalikes.first_in(&leases.range), None);
    }
}
