//! Removed users. A certificate names its user, and a name can be used again. So the table keeps
//! the time of each removal, and the gate refuses the certificates that were issued until then.
//!
//! These records are entries of [`Table::revoked`], among the hashes of keys. Every release stores,
//! backs up and restores that list, and an earlier one finds no key that matches them.
//!
//! | offset | size | a removal | an exception |
//! | --- | --- | --- | --- |
//! | 0 | 8 | `removed\0` | `allowed\0` |
//! | 8 | 8 | hash of the user's name | hash of the key, the removal's time and the user's name |
//! | 16 | 8 | hash of the cluster's name; zeros for any cluster | … |
//! | 24 | 8 | milliseconds since the Unix epoch, big-endian | … |
//!
//! A removal names its cluster, because a restore may bring it to a cluster whose user of that name
//! is somebody else. An exception admits one key whose certificate only looks older.
//!
//! The table has [`REMOVALS_MAX`] removals at most. The oldest ones are merged into the *floor*, a
//! removal with zeros for its user. A user who is added later counts as removed at that time.

#[cfg(test)]
mod tests;

use crate::table::Change;
use crate::{Certificate, Digest, Kind, Subject, Table};
use std::collections::BTreeSet;
use std::time::Duration;

/// Removals that a table keeps at most. It can hold fewer users than this.
const REMOVALS_MAX: usize = 4096;

const REMOVAL: Word = *b"removed\0";
const EXCEPTION: Word = *b"allowed\0";
/// In the place of a name's hash, it stands for every name.
const ANY: Word = [0; 8];

type Word = [u8; 8];

/// What an entry of [`Table::revoked`] stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RevocationKind {
    /// A key whose certificates are refused.
    Key,
    /// The removal of a user.
    Removal,
    /// The removals that are no longer kept by name. It applies to users who are added after it.
    Floor,
    /// A key that a removal does not apply to.
    Exception,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Removal {
    user: Word,
    cluster: Word,
    time_ms: u64,
}

impl RevocationKind {
    /// The kind of an entry.
    pub fn of(entry: &Digest) -> Self {
        match Removal::decode(entry) {
            Some(Removal { user: ANY, .. }) => Self::Floor,
            Some(_) => Self::Removal,
            None if entry.0.starts_with(&EXCEPTION) => Self::Exception,
            None => Self::Key,
        }
    }
}

impl Removal {
    fn decode(entry: &Digest) -> Option<Self> {
        let [REMOVAL, user, cluster, time] = *entry.0.as_chunks::<8>().0 else { return None };
        Some(Self { user, cluster, time_ms: u64::from_be_bytes(time) })
    }

    fn encode(self) -> Digest {
        let mut entry = Digest::default();
        let words = [REMOVAL, self.user, self.cluster, self.time_ms.to_be_bytes()];
        entry.0.copy_from_slice(words.as_flattened());
        entry
    }
}

impl Change {
    /// Refuses the certificates that were issued for a user until `time`, since the Unix epoch.
    /// Without the name of a cluster, it applies to those of any cluster.
    pub fn revoke_user(cluster: Option<&str>, user: &str, time: Duration) -> Self {
        let cluster = cluster.map_or(ANY, hash);
        Self::Revoke(Removal { user: hash(user), cluster, time_ms: milliseconds(time) }.encode())
    }
}

impl Table {
    /// When a user of this name was last removed from the cluster of this name, or from any.
    pub fn removed_at(&self, cluster: Option<&str>, user: &str) -> Option<Duration> {
        let applies = |it: &Removal| {
            it.cluster == ANY || cluster.is_none_or(|cluster| hash(cluster) == it.cluster)
        };
        let times = self.removals_of(hash(user)).filter(applies).map(|it| it.time_ms);
        times.max().map(Duration::from_millis)
    }

    /// Whether a certificate is refused, for its key or as that of a removed user.
    pub fn refuses(&self, certificate: &Certificate) -> bool {
        self.revoked.contains(&certificate.key_id) || self.exception_for(certificate).is_some()
    }

    /// The change that admits a certificate which is refused as that of a removed user. It holds
    /// until the user is removed again.
    pub fn exception_for(&self, certificate: &Certificate) -> Option<Change> {
        let (subject, key_id) = (certificate.subject.as_ref()?, &certificate.key_id);
        let removed = self.removal_after(subject, key_id, certificate.issued)?;
        Some(Change::Revoke(exception(&subject.name, key_id, removed)))
    }

    /// The time of the removal for which a certificate is refused, if there is one.
    pub(crate) fn removal_after(
        &self,
        subject: &Subject,
        key_id: &Digest,
        issued: Duration,
    ) -> Option<Duration> {
        if subject.kind != Kind::Client {
            return None;
        }
        let removed = self.removed_at(Some(&subject.cluster), &subject.name)?;
        let is_allowed = || self.revoked.contains(&exception(&subject.name, key_id, removed));
        (issued <= removed && !is_allowed()).then_some(removed)
    }

    /// Adds an entry to the revocations. Of two removals of a user, the later one stays.
    pub(crate) fn revoke(&mut self, entry: Digest) {
        match Removal::decode(&entry) {
            Some(removal) => {
                self.record(removal);
                self.merge_oldest();
            }
            None => drop(self.revoked.insert(entry)),
        }
    }

    /// Gives a new user the floor, because its name may be among those that were merged.
    pub(crate) fn apply_floor(&mut self, user: &str) {
        let floor = self.removals_of(ANY).next();
        if let Some(floor) = floor {
            self.revoke(Removal { user: hash(user), ..floor }.encode());
        }
    }

    pub(crate) fn floor_ms(&self) -> Option<u64> {
        self.removals_of(ANY).next().map(|floor| floor.time_ms)
    }

    pub(crate) fn removal_count(&self) -> usize {
        self.removals(ANY, [0xff; 8]).count()
    }

    fn record(&mut self, new: Removal) {
        let earlier = self.removals_of(new.user).find(|it| it.cluster == new.cluster);
        if let Some(earlier) = earlier {
            if earlier.time_ms >= new.time_ms {
                return;
            }
            self.revoked.remove(&earlier.encode());
        }
        self.revoked.insert(new.encode());
    }

    fn merge_oldest(&mut self) {
        while self.removal_count() > REMOVALS_MAX {
            // The floor does not apply to a user who exists, so that user's removal must stay.
            let kept: BTreeSet<_> = self.users.keys().map(|it| hash(it)).chain([ANY]).collect();
            let others = self.removals(ANY, [0xff; 8]).filter(|it| !kept.contains(&it.user));
            let Some(oldest) = others.min_by_key(|it| it.time_ms) else { return };
            self.revoked.remove(&oldest.encode());
            self.record(Removal { user: ANY, cluster: ANY, time_ms: oldest.time_ms });
        }
    }

    fn removals_of(&self, user: Word) -> impl Iterator<Item = Removal> {
        self.removals(user, user)
    }

    /// The removals of the users whose hashes are from `first` through `last`.
    fn removals(&self, first: Word, last: Word) -> impl Iterator<Item = Removal> {
        let first = Removal { user: first, cluster: ANY, time_ms: 0 };
        let last = Removal { user: last, cluster: [0xff; 8], time_ms: u64::MAX };
        self.revoked.range(first.encode()..=last.encode()).filter_map(Removal::decode)
    }
}

fn exception(user: &str, key_id: &Digest, removed: Duration) -> Digest {
    let time = milliseconds(removed).to_be_bytes();
    let mut entry = Digest::of(&[&key_id.0[..], &time, user.as_bytes()].concat());
    entry.0[..EXCEPTION.len()].copy_from_slice(&EXCEPTION);
    entry
}

fn hash(name: &str) -> Word {
    Digest::of(name.as_bytes()).id().to_be_bytes()
}

pub(crate) fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
