//! Reads the members of a lease, and finds their keys. A member is stale if its key is absent, or
//! was changed after it.

use crate::txn::{Snapshot, Transaction, TxnRange};
use crate::{Error, Timestamp};
use futures_util::{TryStreamExt as _, stream};
use pinion_capnp::txn::{Found, TxnPage, TxnPair};
use pinion_runtime::cold::ColdBuffer as _;
use pinion_runtime::compiled_once;
use pinion_txn::Key;
use pinion_txn::lease::record::{self, Record};
use pinion_txn::lease::{KEYS_AT_ONCE_MAX, LeaseId, fence};

/// Keys that are looked up at the same time.
pub(crate) const LOOKUPS_MAX: usize = 16;
/// Members of a large lease whose keys one scan looks for. Such keys mostly lie side by side.
const NEIGHBOURS: usize = 64;

/// A member, and what has become of its key.
pub(crate) struct Member {
    pub(crate) record: Vec<u8>,
    pub(crate) commit_ts: Timestamp,
    /// The caller's key, unless the member is stale.
    pub(crate) key: Option<Vec<u8>>,
    /// Whether the key was put as a lock.
    pub(crate) is_lock: bool,
    /// The version of the caller's key if that has a value and has left the lease.
    later: Option<Timestamp>,
}

/// The records of consecutive members.
pub(crate) struct MemberPage {
    /// One more than a transaction deletes, unless no member follows.
    pub(crate) records: Vec<TxnPair>,
    /// The key from which the next page begins.
    pub(crate) next: Option<Vec<u8>>,
}

/// The transaction or snapshot that reads the members.
pub(crate) enum Source<'a> {
    Transaction(&'a Transaction),
    Past(&'a Snapshot),
}

impl Member {
    /// The caller's key that the record names, also if the member is stale.
    pub(crate) fn name(&self) -> Option<&[u8]> {
        named_key(&self.record)
    }
}

impl MemberPage {
    /// Whether the lease has too many members for one transaction, from this page on.
    pub(crate) fn is_full(&self) -> bool {
        self.next.is_some()
    }
}

impl Source<'_> {
    /// The members of a lease for the caller's keys from `from` on.
    #[compiled_once(?Send)]
    pub(crate) async fn page(&self, id: LeaseId, from: &[u8]) -> Result<MemberPage, Error> {
        let range = TxnRange::new(&Record::Member(id, from).key(), &record::members(id).1);
        let records = self.scan(range.limit(KEYS_AT_ONCE_MAX + 1)).await?;
        let next = records.get(KEYS_AT_ONCE_MAX).and_then(key_of).map(successor);
        Ok(MemberPage { records, next })
    }

    /// Finds the keys of a page's members.
    #[compiled_once(?Send)]
    pub(crate) async fn look_up(&self, page: &MemberPage) -> Result<Vec<Member>, Error> {
        let mut near = Vec::new();
        if page.is_full() {
            let scans = page.records.chunks(NEIGHBOURS).map(|records| self.neighbours(records));
            near = stream::iter(scans).cold_buffered(LOOKUPS_MAX).try_collect().await?;
        }
        let lookups = page.records.iter().enumerate().map(async |(index, member)| {
            let Some(key) = key_of(member) else { return Ok(None) };
            let is_covered = |page: &&TxnPage| page.resume.as_deref().is_none_or(|it| key < it);
            let newest = match near.get(index / NEIGHBOURS).filter(is_covered) {
                Some(page) => page.pairs.iter().find(|it| it.key == key).map(|it| it.commit_ts),
                None => {
                    let found = self.scan(versions_of(key, key)).await?;
                    found.first().map(|it| it.commit_ts)
                }
            };
            let later = newest.filter(|commit_ts| *commit_ts > member.commit_ts);
            Ok::<_, Error>(Some(Member {
                record: member.key.clone(),
                commit_ts: member.commit_ts,
                key: (newest.is_some() && later.is_none()).then(|| key.to_vec()),
                is_lock: member.value == record::LOCK_MARK,
                later,
            }))
        });
        let found: Vec<_> = stream::iter(lookups).cold_buffered(LOOKUPS_MAX).try_collect().await?;
        Ok(found.into_iter().flatten().collect())
    }

    /// The fence records that are of no use without these members, each with its version.
    pub(crate) async fn fences(
        &self,
        members: &[Member],
    ) -> Result<Vec<(Vec<u8>, Timestamp)>, Error> {
        let fence_of = |member: &Member| Some((fence::key(member.name()?), member.later));
        let fences: Vec<_> = members.iter().filter_map(fence_of).collect();
        let found = self.versions(fences.iter().map(|it| Key::new(&it.0)).collect()).await?;
        // A fence record that is as new as a later version of its key is another holder's.
        let unused = fences.into_iter().zip(found).filter(|((_, later), found)| {
            found.value.is_some() && later.is_none_or(|later| found.commit_ts < later)
        });
        Ok(unused.map(|((key, _), found)| (key, found.commit_ts)).collect())
    }

    async fn versions(&self, keys: Vec<Key>) -> Result<Vec<Found>, Error> {
        match self {
            Self::Transaction(transaction) => transaction.versions(keys).await,
            Self::Past(snapshot) => snapshot.versions(&keys).await,
        }
    }

    /// The first keys of the range that these members span. It is short if others lie in between.
    async fn neighbours(&self, records: &[TxnPair]) -> Result<TxnPage, Error> {
        let first = records.first().and_then(key_of).unwrap_or_default();
        let last = records.last().and_then(key_of).unwrap_or_default();
        self.scan_page(&versions_of(first, last).limit(2 * NEIGHBOURS)).await
    }

    async fn scan(&self, range: TxnRange) -> Result<Vec<TxnPair>, Error> {
        let mut pairs = Vec::new();
        let mut rest = Some(range);
        while let Some(range) = rest {
            let page = self.scan_page(&range).await?;
            rest = range.after(&page);
            pairs.extend(page.pairs);
        }
        Ok(pairs)
    }

    #[compiled_once(?Send)]
    async fn scan_page(&self, range: &TxnRange) -> Result<TxnPage, Error> {
        match self {
            Self::Transaction(transaction) => transaction.scan_page(range).await,
            Self::Past(snapshot) => snapshot.scan_page(range).await,
        }
    }
}

/// The caller's key that a member's record names.
pub(crate) fn key_of(record: &TxnPair) -> Option<&[u8]> {
    named_key(&record.key)
}

fn named_key(record: &[u8]) -> Option<&[u8]> {
    if let Record::Member(_, key) = Record::parse(record)? { Some(key) } else { None }
}

/// A scan for keys with their timestamps. Unlike a get, it leaves large values at the store.
fn versions_of(first: &[u8], last: &[u8]) -> TxnRange {
    TxnRange::new(first, &successor(last)).keys_only(true)
}

fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
