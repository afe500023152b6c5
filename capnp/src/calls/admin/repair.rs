//! The call with which an administrator rids a replica of its damaged tables.

use super::schema;
use crate::Refusal;
use crate::convert::refusal::{read_error, write_error};
use crate::convert::{DecodeError, list_length, text};
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;
use capnp::struct_list;
use pinion_types::{LogIndex, RegionId, StoreId};
use std::ops::Range;

pub use schema::mend_request::Step as RepairStep;

/// Stored keys in their order, with their stored values.
pub type StoredPairs = Vec<(Vec<u8>, Vec<u8>)>;

/// One step for one replica. The schema describes the fields that each step uses.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RepairRequest {
    /// The cluster's id.
    pub cluster: u64,
    /// The store that is asked.
    pub to: StoreId,
    /// The region.
    pub region: RegionId,
    /// The step that the store takes.
    pub step: RepairStep,
    /// The token of the answer to `Begin`.
    pub token: u64,
    /// Keys of one family, each as the family's byte and the stored key.
    pub keys: Range<Vec<u8>>,
    /// Whether every replica has a hole over these keys.
    pub is_lost: bool,
    /// The latest position at which a replica has read `pairs`.
    pub applied: LogIndex,
    /// What other replicas have of these keys.
    pub pairs: StoredPairs,
}

/// The answer to a step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RepairAnswer {
    /// The damage of the replica's tables.
    pub damage: Vec<TableDamage>,
    /// Names the replacements of the damaged tables.
    pub token: u64,
    /// The version of the region's epoch.
    pub version: u64,
    /// The last entry that the replica has applied.
    pub applied: LogIndex,
    /// The last entry that its tables have.
    pub flushed: LogIndex,
    /// The pairs that were read.
    pub pairs: StoredPairs,
    /// The first key that was not read, with its family's byte.
    pub resume: Vec<u8>,
}

/// A damaged part of a table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TableDamage {
    /// The table's path on its store.
    pub file: String,
    /// Where the part begins.
    pub offset: u64,
    /// What is wrong, for people.
    pub what: String,
    /// The keys that the part may have had, as in [`RepairRequest::keys`]. It may be empty.
    pub keys: Range<Vec<u8>>,
}

impl RepairRequest {
    /// A step without keys.
    pub fn new(cluster: u64, to: StoreId, region: RegionId, step: RepairStep) -> Self {
        let (token, keys, is_lost, applied, pairs) = Default::default();
        Self { cluster, to, region, step, token, keys, is_lost, applied, pairs }
    }
}

impl Call for RepairRequest {
    type Params = schema::mend_request::Owned;
    type Answer = RepairAnswer;

    fn write(&self, mut params: schema::mend_request::Builder<'_>) {
        params.set_cluster_id(self.cluster);
        params.set_to_store_id(self.to.0);
        params.set_region_id(self.region.0);
        params.set_step(self.step);
        params.set_token(self.token);
        params.set_start(&self.keys.start);
        params.set_end(&self.keys.end);
        params.set_is_lost(self.is_lost);
        params.set_applied(self.applied.0);
        write_pairs(params.init_pairs(list_length(self.pairs.len())), &self.pairs);
    }

    fn read(
        params: schema::mend_request::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(Self {
            cluster: params.get_cluster_id(),
            to: StoreId(params.get_to_store_id()),
            region: RegionId(params.get_region_id()),
            step: params.get_step()?,
            token: params.get_token(),
            keys: params.get_start()?.to_vec()..params.get_end()?.to_vec(),
            is_lost: params.get_is_lost(),
            applied: LogIndex(params.get_applied()),
            pairs: read_pairs(params.get_pairs()?)?,
        })
    }
}

impl Answer for RepairAnswer {
    type Results = schema::mend_answer::Owned;

    fn write(&self, results: schema::mend_answer::Builder<'_>) {
        let mut done = results.init_done();
        done.set_token(self.token);
        done.set_version(self.version);
        done.set_applied(self.applied.0);
        done.set_flushed(self.flushed.0);
        done.set_resume(&self.resume);
        write_pairs(done.reborrow().init_pairs(list_length(self.pairs.len())), &self.pairs);
        let mut list = done.init_damage(list_length(self.damage.len()));
        for (index, damage) in (0..).zip(&self.damage) {
            let mut item = list.reborrow().get(index);
            item.set_file(damage.file.as_str());
            item.set_offset(damage.offset);
            item.set_what(damage.what.as_str());
            item.set_start(&damage.keys.start);
            item.set_end(&damage.keys.end);
        }
    }

    fn write_refusal(refusal: &Refusal, results: schema::mend_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::mend_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        let done = match results.which()? {
            schema::mend_answer::Done(done) => done,
            schema::mend_answer::Error(error) => return Ok(Err(read_error(error?)?)),
        };
        let mut damage = Vec::new();
        for item in done.get_damage()? {
            damage.push(TableDamage {
                file: text(item.get_file()?),
                offset: item.get_offset(),
                what: text(item.get_what()?),
                keys: item.get_start()?.to_vec()..item.get_end()?.to_vec(),
            });
        }
        Ok(Ok(Self {
            damage,
            token: done.get_token(),
            version: done.get_version(),
            applied: LogIndex(done.get_applied()),
            flushed: LogIndex(done.get_flushed()),
            pairs: read_pairs(done.get_pairs()?)?,
            resume: done.get_resume()?.to_vec(),
        }))
    }
}

fn write_pairs(
    mut list: struct_list::Builder<'_, schema::stored_pair::Owned>,
    pairs: &StoredPairs,
) {
    for (index, (key, value)) in (0..).zip(pairs) {
        let mut pair = list.reborrow().get(index);
        pair.set_key(key);
        pair.set_value(value);
    }
}

fn read_pairs(
    list: struct_list::Reader<'_, schema::stored_pair::Owned>,
) -> Result<StoredPairs, DecodeError> {
    list.iter().map(|pair| Ok((pair.get_key()?.to_vec(), pair.get_value()?.to_vec()))).collect()
}
