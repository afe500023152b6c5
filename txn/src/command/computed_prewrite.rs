//! A prewrite some of whose values the leader computes. It records plain puts.
//!
//! It also serves the owners of pessimistic locks: it refuses one that had a successor.

use super::{Command, Decided, Facts, OnePhase, Prewrite, Prewritten, Undecided, Writer};
use crate::compute::{self, ComputeError, Edit, Operation};
use crate::record::Version;
use crate::{Change, Clock, Key, Mutation, Reader, WriteSink};
use bytes::Bytes;
use pinion_types::{ColumnFamily, Oversized, Refusal, Timestamp, TxnRefusal};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Deref;

/// Like [`Prewrite`]. A copy of the call finds the lock or the version of the first one, and
/// computes nothing again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ComputedPrewrite {
    /// The changes of computed keys are empty puts.
    prewrite: Prewrite,
    /// The operations of each change; none for a change that is given.
    operations: Vec<Vec<Operation>>,
    value_bytes_max: usize,
    /// Keys that the transaction has locked, each with the timestamp that came with its lock.
    owned: BTreeMap<Key, Timestamp>,
}

impl ComputedPrewrite {
    /// Computes the values of those keys of a prewrite that `operations` names.
    pub fn new(mut prewrite: Prewrite, operations: &BTreeMap<Key, Vec<Operation>>) -> Self {
        let of = |mutation: &mut Mutation| {
            let operations = operations.get(&mutation.key).cloned().unwrap_or_default();
            if !operations.is_empty() {
                mutation.change = Change::Put(Bytes::new());
            }
            operations
        };
        let operations = prewrite.mutations.iter_mut().map(of).collect();
        Self { prewrite, operations, value_bytes_max: usize::MAX, owned: BTreeMap::new() }
    }

    /// The same, which fails if others have committed a change or a check of one of these keys
    /// after its timestamp.
    #[must_use]
    pub fn with_owned(self, owned: &BTreeMap<Key, Timestamp>) -> Self {
        let owned = self.keys().filter_map(|key| Some((key.clone(), *owned.get(key)?))).collect();
        Self { owned, ..self }
    }

    /// Those keys of [`Self::with_owned`] that the prewrite has.
    pub fn owned(&self) -> &BTreeMap<Key, Timestamp> {
        &self.owned
    }

    /// Whether any value is computed.
    pub fn computes(&self) -> bool {
        self.operations.iter().any(|operations| !operations.is_empty())
    }

    /// A key whose lock the transaction has lost to one that has committed.
    fn lost_key<V: Deref<Target = [u8]>>(&self, facts: &[Facts<V>]) -> Option<&Key> {
        let is_lost = |(key, facts): &(&Key, &Facts<V>)| {
            self.owned.get(*key).is_some_and(|since| facts.last_commit_ts() > *since)
        };
        self.keys().zip(facts).find(is_lost).map(|(key, _)| key)
    }

    /// The same, which refuses to compute a larger value.
    #[must_use]
    pub fn with_value_bytes_max(self, value_bytes_max: usize) -> Self {
        Self { value_bytes_max, ..self }
    }

    /// The prewrite, with empty values for the computed keys.
    pub fn prewrite(&self) -> &Prewrite {
        &self.prewrite
    }

    /// Its changes, with one edit for each operation.
    pub fn edits(&self) -> Vec<Edit> {
        let mut edits = Vec::with_capacity(self.operations.len());
        for (mutation, operations) in self.prewrite.mutations.iter().zip(&self.operations) {
            if operations.is_empty() {
                edits.push(Edit::Given(mutation.clone()));
            }
            let mut condition = mutation.condition.clone();
            for operation in operations {
                edits.push(Edit::Computed(
                    mutation.key.clone(),
                    operation.clone(),
                    condition.take(),
                ));
            }
        }
        edits
    }

    /// Bytes of the operands.
    pub fn operand_bytes(&self) -> usize {
        self.operations.iter().flatten().map(Operation::byte_len).sum()
    }

    /// The new value of each computed key that the transaction has not locked yet, by its index.
    fn values<V: Deref<Target = [u8]>>(
        &self,
        facts: &[Facts<V>],
    ) -> Result<Vec<(usize, Bytes)>, ComputeError> {
        let mut values = Vec::new();
        for (index, (operations, facts)) in self.operations.iter().zip(facts).enumerate() {
            if !operations.is_empty() && !facts.is_own(self.prewrite.start_ts) {
                let present = facts.newest.as_ref().and_then(Version::value);
                let key = &self.prewrite.mutations[index].key;
                values.push((index, compute::apply(key, present, operations)?));
            }
        }
        Ok(values)
    }
}

impl Command for ComputedPrewrite {
    /// After an error nothing is written.
    type Answer = Result<Prewritten, ComputeError>;

    fn keys(&self) -> impl Iterator<Item = &Key> {
        self.prewrite.keys()
    }

    fn latest_ts(&self) -> Timestamp {
        self.prewrite.latest_ts()
    }

    fn value_bytes(&self) -> usize {
        self.prewrite.value_bytes()
    }

    fn only_deletes(&self) -> bool {
        self.prewrite.only_deletes()
    }

    fn changes(&self) -> &[Mutation] {
        &self.prewrite.mutations
    }

    fn adds_data(&self) -> bool {
        true
    }

    fn one_phase(&self) -> Option<OnePhase<'_>> {
        self.prewrite.one_phase()
    }

    fn writer(&self) -> Option<Writer> {
        self.prewrite.writer()
    }

    fn computed_values<V: Deref<Target = [u8]>>(&self, facts: &[Facts<V>]) -> Vec<(usize, Bytes)> {
        self.values(facts).unwrap_or_default()
    }

    async fn read<R: Reader>(&self, region: &R) -> Result<Vec<Facts<R::Value>>, R::Error> {
        let mut facts = self.prewrite.read(region).await?;
        for ((key, operations), facts) in self.keys().zip(&self.operations).zip(&mut facts) {
            if !operations.is_empty() && facts.unread().is_some() {
                Box::pin(facts.read_value(region, key)).await?;
            }
            if self.owned.contains_key(key) {
                facts.read_last_check(region, key).await?;
            }
        }
        Ok(facts)
    }

    fn decide<V: Deref<Target = [u8]>>(
        &self,
        facts: &[Facts<V>],
        clock: &mut Clock,
        to: &mut impl WriteSink,
    ) -> Result<Decided<Self::Answer>, Undecided> {
        let is_computed = |index: usize| !self.operations[index].is_empty();
        // The operations of a late copy may fail on the result of the first. And a value that is
        // locked, or in conflict, is not the one that they are about.
        let check =
            || self.prewrite.decide_with(facts, &mut clock.clone(), &mut Discard, is_computed);
        if let Some(key) = self.lost_key(facts) {
            check()?;
            return Err(TxnRefusal::RefreshFailed(key.caller_key()).into());
        }
        let values = match self.values(facts) {
            Ok(values) => values,
            Err(error) => return check().map(|_| Decided::invisible(Err(error))),
        };
        let got = values.iter().map(|(_, value)| value.len()).max().unwrap_or(0);
        if got > self.value_bytes_max {
            check()?;
            let what = Oversized::ComputedValue;
            let (limit, got) = (self.value_bytes_max as u64, got as u64);
            return Err(TxnRefusal::from(Refusal::TooLarge { what, limit, got }).into());
        }
        let mut prewrite = Cow::Borrowed(&self.prewrite);
        for (index, value) in values {
            prewrite.to_mut().mutations[index].change = Change::Put(value);
        }
        let Decided { answer, visible_from } =
            prewrite.decide_with(facts, clock, to, is_computed)?;
        Ok(Decided { answer: Ok(answer), visible_from })
    }
}

/// Takes the writes of a command that is only checked.
struct Discard;

impl WriteSink for Discard {
    fn put(&mut self, _: ColumnFamily, _: &[u8], _: [&[u8]; 2]) {}

    fn delete(&mut self, _: ColumnFamily, _: &[u8]) {}
}
