//! The files whose body is JSON: the start record, the records of parts, and the manifest. Readers
//! ignore fields that they do not know.

use super::names::IndexName;
use super::{BackupId, FormatError, Keyspace, Kind, base64_bytes};
use crate::configuration::Configuration;
use crate::range::KeyRange;
use pinion_types::cold_sort::ColdCollect as _;
use pinion_types::key::Zone;
use pinion_types::{ClusterTime, Timestamp};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A file whose body is JSON.
pub(crate) trait Record: Serialize + DeserializeOwned {
    const KIND: Kind;

    /// Checks what the types do not, for a file in the folder of `backup`.
    fn check(&self, backup: BackupId) -> Result<(), FormatError>;

    #[expect(clippy::expect_used, reason = "all maps have strings as their keys")]
    fn encode(&self) -> Vec<u8> {
        Self::KIND.seal(&serde_json::to_vec(self).expect("a record can be written as JSON"))
    }

    fn decode(file: &[u8], backup: BackupId) -> Result<Self, FormatError> {
        let record = serde_json::from_slice::<Self>(Self::KIND.open(file)?);
        let record = record.map_err(|error| FormatError::Invalid(error.to_string()))?;
        record.check(backup).map(|()| record)
    }
}

/// What is decided when a backup begins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Start {
    pub(crate) id: BackupId,
    pub(crate) cluster: u64,
    /// The transactional keys are those of this timestamp.
    pub(crate) timestamp: u64,
    /// The cluster's time then, in Unix milliseconds. Releases before 0.7.0 do not say.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) time_ms: Option<u64>,
    /// The backup with which an incremental one is compared.
    pub(crate) base: Option<BackupId>,
    /// The command that began it renews its barrier at least so often. Earlier releases do not say.
    pub(crate) renew_every_ms: Option<u64>,
}

/// A range of one zone that was read as a whole: a region, or a part of one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) transactional: bool,
    pub(crate) range: KeyRange,
    /// In the order of their keyspaces and first keys.
    pub(crate) indexes: Vec<IndexEntry>,
    /// The other backups that have some of its chunks.
    pub(crate) needs: BTreeSet<BackupId>,
    /// Bytes of the data files and indexes that were written for it.
    pub(crate) stored_bytes: u64,
    /// How many of its keys are records of leases.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) lease_records: u64,
}

/// An index, and what its chunks contain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IndexEntry {
    pub(crate) file: IndexName,
    /// BLAKE3 of the whole file.
    #[serde(with = "base64_bytes")]
    pub(crate) hash: Vec<u8>,
    pub(crate) keyspace: Keyspace,
    #[serde(with = "base64_bytes")]
    pub(crate) first_key: Vec<u8>,
    pub(crate) keys: u64,
    /// The plain bytes of the chunks.
    pub(crate) bytes: u64,
}

/// A complete backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) start: Start,
    pub(crate) configuration: Configuration,
    /// The raw parts and then the transactional ones, each in the order of their keys. Ranges
    /// without keys have no part.
    pub(crate) parts: Vec<Part>,
}

/// An index with the range in which the backup has no other keys of that keyspace.
pub(crate) struct Segment<'a> {
    pub(crate) index: &'a IndexEntry,
    pub(crate) range: KeyRange,
}

impl Start {
    /// When the backup began.
    pub(crate) fn time(&self) -> ClusterTime {
        self.time_ms.map_or(Timestamp(self.timestamp).nominal_time(), ClusterTime::from_ms)
    }
}

impl Part {
    pub(crate) fn zone(&self) -> Zone {
        if self.transactional { Zone::Transactional } else { Zone::Raw }
    }

    /// Whether a later part may follow this one.
    pub(crate) fn is_before(&self, next: &Self) -> bool {
        match self.transactional == next.transactional {
            true => !self.range.ends_after(&next.range.start),
            false => next.transactional,
        }
    }
}

impl Manifest {
    pub(crate) fn id(&self) -> BackupId {
        self.start.id
    }

    pub(crate) fn indexes(&self) -> impl Iterator<Item = &IndexEntry> {
        self.parts.iter().flat_map(|part| &part.indexes)
    }

    /// The other backups that have some of its chunks.
    pub(crate) fn needs(&self) -> BTreeSet<BackupId> {
        self.parts.iter().flat_map(|part| &part.needs).copied().cold_collect()
    }

    /// How many of its keys are records of leases.
    pub(crate) fn lease_records(&self) -> u64 {
        self.parts.iter().map(|part| part.lease_records).fold(0, u64::saturating_add)
    }

    /// The indexes of a keyspace. If there are any, their ranges cover all keys.
    pub(crate) fn segments(&self, keyspace: Keyspace) -> Vec<Segment<'_>> {
        let indexes = || self.indexes().filter(|index| index.keyspace == keyspace);
        let borders: Vec<_> = indexes().skip(1).map(|index| index.first_key.clone()).collect();
        let ranges = KeyRange::default().cut_at(&borders);
        indexes().zip(ranges).map(|(index, range)| Segment { index, range }).collect()
    }
}

impl Record for Start {
    const KIND: Kind = Kind::Start;

    fn check(&self, backup: BackupId) -> Result<(), FormatError> {
        match self.id == backup {
            true => Ok(()),
            false => Err(FormatError::Invalid(format!("it belongs in the folder {}", self.id))),
        }
    }
}

impl Record for Part {
    const KIND: Kind = Kind::Part;

    fn check(&self, _: BackupId) -> Result<(), FormatError> {
        let is_within = |index: &IndexEntry| {
            index.keyspace.zone() == self.zone() && self.range.contains(&index.first_key)
        };
        let ascends = |a: &IndexEntry, b: &IndexEntry| {
            (a.keyspace, &a.first_key) < (b.keyspace, &b.first_key)
        };
        let is_right = self.range.ends_after(&self.range.start)
            && self.indexes.iter().all(is_within)
            && self.indexes.is_sorted_by(ascends);
        is_right.then_some(()).ok_or_else(|| FormatError::invalid("an index is out of place"))
    }
}

impl Record for Manifest {
    const KIND: Kind = Kind::Manifest;

    fn check(&self, backup: BackupId) -> Result<(), FormatError> {
        self.start.check(backup)?;
        if !self.parts.is_sorted_by(Part::is_before) {
            return Err(FormatError::invalid("its parts overlap or are out of order"));
        }
        self.parts.iter().try_for_each(|part| part.check(backup))
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
