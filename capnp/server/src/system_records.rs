//! The scheduler's records in the system region, as bytes.
//!
//! A record is a format byte, 2, and a message of the schema `system.capnp` in Cap'n Proto's stream
//! framing. A record is written over the one that it replaces, so that fields of a later version of
//! the schema stay.

use crate::generated::system_capnp as schema;
use bytes::Bytes;
use capnp::message::{Builder, ReaderOptions, TypedReader};
use capnp::serialize::{self, OwnedSegments};
use capnp::struct_list;
use capnp::traits::Owned;
use pinion_capnp::convert::{list_length, text};
use pinion_scheduler::Rule;
use pinion_types::Timestamp;
use pinion_types::cold_sort::ColdCollect as _;
use std::collections::{BTreeMap, BTreeSet};

mod access;
mod time;
pub use access::{decode_table, encode_table};
pub use time::{OracleRecord, TimedBarrier};

const FORMAT: u8 = 2;

/// Bytes that are no record of the system region.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a record of the system region is damaged or of an unknown version: {0}")]
pub struct MalformedRecord(String);

impl From<capnp::Error> for MalformedRecord {
    fn from(error: capnp::Error) -> Self {
        Self(error.to_string())
    }
}

/// A record of the system region.
pub trait SystemRecord: Sized + Default {
    /// The schema's struct.
    type Schema: Owned;

    /// Sets the fields that this version knows.
    fn write(&self, builder: <Self::Schema as Owned>::Builder<'_>);

    /// Reads the fields that this version knows.
    fn read(reader: <Self::Schema as Owned>::Reader<'_>) -> Self;

    /// Decodes a record; no bytes are the default record.
    fn decode(bytes: Option<&[u8]>) -> Result<Self, MalformedRecord> {
        let Some(bytes) = bytes else { return Ok(Self::default()) };
        Ok(Self::read(message::<Self>(bytes)?.get()?))
    }

    /// Encodes a record in the place of an earlier one, whose other fields stay.
    fn encode_over(&self, earlier: Option<&[u8]>) -> Result<Bytes, MalformedRecord>
    where
        for<'a> <Self::Schema as Owned>::Reader<'a>: capnp::traits::SetterInput<Self::Schema>,
    {
        let mut builder = Builder::new_default();
        if let Some(earlier) = earlier {
            builder.set_root::<Self::Schema>(message::<Self>(earlier)?.get()?)?;
        }
        self.write(builder.get_root()?);
        let mut bytes = vec![FORMAT];
        serialize::write_message(&mut bytes, &builder)?;
        Ok(bytes.into())
    }
}

fn message<R: SystemRecord>(
    bytes: &[u8],
) -> Result<TypedReader<OwnedSegments, R::Schema>, MalformedRecord> {
    match bytes.split_first() {
        Some((&FORMAT, mut rest)) => {
            Ok(serialize::read_message(&mut rest, ReaderOptions::new())?.into_typed())
        }
        _ => Err(MalformedRecord("unknown format".to_owned())),
    }
}

/// What an administrator has set of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreSettings {
    /// The store's replicas move to other stores.
    pub draining: bool,
    /// The store's labels, by kind of failure domain.
    pub labels: BTreeMap<String, String>,
    /// The store has left the cluster, and its replicas were replaced. This is for good.
    pub removed: bool,
}

impl SystemRecord for StoreSettings {
    type Schema = schema::store_settings::Owned;

    fn write(&self, mut builder: schema::store_settings::Builder<'_>) {
        builder.set_draining(self.draining);
        builder.set_removed(self.removed);
        write_labels(builder.init_labels(list_length(self.labels.len())), &self.labels);
    }

    fn read(reader: schema::store_settings::Reader<'_>) -> Self {
        Self {
            draining: reader.get_draining(),
            labels: reader.get_labels().map_or_default(read_labels),
            removed: reader.get_removed(),
        }
    }
}

fn write_labels(
    mut list: struct_list::Builder<'_, schema::label::Owned>,
    labels: &BTreeMap<String, String>,
) {
    for (index, (name, value)) in (0..).zip(labels) {
        let mut label = list.reborrow().get(index);
        label.set_name(name.as_str());
        label.set_value(value.as_str());
    }
}

fn read_labels(list: struct_list::Reader<'_, schema::label::Owned>) -> BTreeMap<String, String> {
    let label = |label: schema::label::Reader<'_>| {
        Some((text(label.get_name().ok()?), text(label.get_value().ok()?)))
    };
    list.iter().filter_map(label).cold_collect()
}

/// The scheduler's rules for ranges of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlacementRules(pub Vec<Rule>);

impl SystemRecord for PlacementRules {
    type Schema = schema::placement_rules::Owned;

    fn write(&self, builder: schema::placement_rules::Builder<'_>) {
        let mut rules = builder.init_rules(list_length(self.0.len()));
        for (index, rule) in (0..).zip(&self.0) {
            let mut there = rules.reborrow().get(index);
            there.set_name(rule.name.as_str());
            there.set_start_key(&rule.start);
            there.set_end_key(&rule.end);
            there.set_replicas(u32::try_from(rule.replicas.unwrap_or(0)).unwrap_or(u32::MAX));
            there.set_voters(u32::try_from(rule.voters.unwrap_or(0)).unwrap_or(u32::MAX));
            there.set_apart_by(rule.apart_by.as_deref().unwrap_or_default());
            write_labels(there.reborrow().init_labels(list_length(rule.on.len())), &rule.on);
            let leaders = there.init_leader_labels(list_length(rule.leaders_on.len()));
            write_labels(leaders, &rule.leaders_on);
        }
    }

    fn read(reader: schema::placement_rules::Reader<'_>) -> Self {
        let rule = |there: schema::placement_rule::Reader<'_>| {
            Some(Rule {
                name: text(there.get_name().ok()?),
                start: there.get_start_key().ok()?.to_vec(),
                end: there.get_end_key().ok()?.to_vec(),
                replicas: Some(there.get_replicas() as usize).filter(|replicas| *replicas > 0),
                voters: Some(there.get_voters() as usize).filter(|voters| *voters > 0),
                apart_by: Some(text(there.get_apart_by().ok()?)).filter(|label| !label.is_empty()),
                on: read_labels(there.get_labels().ok()?),
                leaders_on: read_labels(there.get_leader_labels().ok()?),
            })
        };
        let rules = reader.get_rules().ok();
        Self(rules.into_iter().flat_map(|rules| rules.iter().filter_map(rule)).cold_collect())
    }
}

/// The names of the rules that forbid splits by load: a part of the record of [`PlacementRules`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnsplitRules(pub BTreeSet<String>);

impl SystemRecord for UnsplitRules {
    type Schema = schema::placement_rules::Owned;

    fn write(&self, builder: schema::placement_rules::Builder<'_>) {
        let mut names = builder.init_unsplit(list_length(self.0.len()));
        for (index, name) in (0..).zip(&self.0) {
            names.set(index, name.as_str());
        }
    }

    fn read(reader: schema::placement_rules::Reader<'_>) -> Self {
        Self(reader.get_unsplit().into_iter().flatten().flatten().map(text).cold_collect())
    }
}

/// Settings of the scheduler that are not the default, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterSettings(pub BTreeMap<String, u64>);

impl SystemRecord for ClusterSettings {
    type Schema = schema::cluster_settings::Owned;

    fn write(&self, builder: schema::cluster_settings::Builder<'_>) {
        let mut values = builder.init_values(list_length(self.0.len()));
        for (index, (name, value)) in (0..).zip(&self.0) {
            let mut setting = values.reborrow().get(index);
            setting.set_name(name.as_str());
            setting.set_value(*value);
        }
    }

    fn read(reader: schema::cluster_settings::Reader<'_>) -> Self {
        let values = reader.get_values().ok();
        let setting = |setting: schema::setting::Reader<'_>| {
            Some((text(setting.get_name().ok()?), setting.get_value()))
        };
        let values = values.into_iter().flat_map(|values| values.iter().filter_map(setting));
        Self(values.cold_collect())
    }
}

/// The upper bound of the issued timestamps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimestampBound {
    /// Milliseconds since the Unix epoch.
    pub bound_ms: u64,
}

impl SystemRecord for TimestampBound {
    type Schema = schema::timestamp_bound::Owned;

    fn write(&self, mut builder: schema::timestamp_bound::Builder<'_>) {
        builder.set_bound_ms(self.bound_ms);
    }

    fn read(reader: schema::timestamp_bound::Reader<'_>) -> Self {
        Self { bound_ms: reader.get_bound_ms() }
    }
}

/// Both safe points.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SafePoints {
    /// Transactions that began before it are refused.
    pub txn: Timestamp,
    /// Versions that ended at or before it may be removed.
    pub gc: Timestamp,
}

impl SystemRecord for SafePoints {
    type Schema = schema::safe_points::Owned;

    fn write(&self, mut builder: schema::safe_points::Builder<'_>) {
        builder.set_txn(self.txn.0);
        builder.set_gc(self.gc.0);
    }

    fn read(reader: schema::safe_points::Reader<'_>) -> Self {
        Self { txn: Timestamp(reader.get_txn()), gc: Timestamp(reader.get_gc()) }
    }
}

/// A GC barrier.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BarrierRecord {
    /// Snapshots at this timestamp and later ones stay readable.
    pub ts: Timestamp,
    /// When it ends by itself, in milliseconds since the Unix epoch.
    pub until_ms: u64,
}

impl SystemRecord for BarrierRecord {
    type Schema = schema::gc_barrier::Owned;

    fn write(&self, mut builder: schema::gc_barrier::Builder<'_>) {
        builder.set_ts(self.ts.0);
        builder.set_until_ms(self.until_ms);
    }

    fn read(reader: schema::gc_barrier::Reader<'_>) -> Self {
        Self { ts: Timestamp(reader.get_ts()), until_ms: reader.get_until_ms() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_reads_back_and_none_is_the_default() {
        let bound = TimestampBound { bound_ms: 7 };
        let bytes = bound.encode_over(None).unwrap();
        assert_eq!(TimestampBound::decode(Some(&bytes)), Ok(bound));
        assert_eq!(TimestampBound::decode(None), Ok(TimestampBound::default()));
        for len in 0..bytes.len() {
            assert!(TimestampBound::decode(Some(&bytes[..len])).is_err(), "{len} bytes");
        }
    }

    #[test]
    fn fields_of_a_later_version_stay() {
        // A record with one field is to this one what a later version's is to it.
        let later = SafePoints { txn: Timestamp(7), gc: Timestamp(5) };
        let bytes = later.encode_over(None).unwrap();
        let earlier = TimestampBound::decode(Some(&bytes)).unwrap();
        assert_eq!(earlier.bound_ms, 7);
        let changed = TimestampBound { bound_ms: 8 }.encode_over(Some(&bytes)).unwrap();
        let read = SafePoints::decode(Some(&changed)).unwrap();
        assert_eq!(read, SafePoints { txn: Timestamp(8), gc: Timestamp(5) });
    }
}
