//! Names the keys of the entries that cannot be used.
//!
//! Such an entry is damaged, or may be a part of a value. Its keys are only a hint, so the range of
//! its region is named as well.

use crate::plan::Plan;
use crate::ranges::only;
use crate::regions::Regions;
use crate::replay::tree_key;
use crate::report::{Reason, Report};
use crate::txn::TxnKeys;
use crate::writes::commands_of;
use pinion_engine::batch::{Operation, WriteBatch};
use pinion_shard::records::command::Command;
use pinion_txn::Key;
use pinion_txn::lease::record::Record;
use pinion_types::key::Zone;
use pinion_types::{ColumnFamily, LogIndex, memcomparable};
use std::collections::{BTreeMap, BTreeSet};

/// Names each key of such an entry, unless a table or a later entry has replaced the write.
pub(crate) fn name(regions: &Regions, plan: &Plan, report: &mut Report) -> anyhow::Result<()> {
    let mut txn_keys = BTreeSet::new();
    for (id, region) in regions.all.iter().filter(|(_, region)| !region.is_complete) {
        let flushed = region.flushed.map_or_default(|flush| flush.index);
        let is_lost =
            |index| index > flushed && region.writes.indexes.binary_search(&index).is_err();
        let mut lost = BTreeMap::<_, LogIndex>::new();
        regions.logs.traces(*id, &is_lost, &mut |entry| {
            for key in commands_of(entry).iter().flat_map(keys) {
                let newest = lost.entry(key).or_default();
                *newest = entry.index.max(*newest);
            }
        })?;
        if lost.is_empty() {
            continue;
        }
        // A swap may have been refused.
        for step in region.writes.steps().filter(|it| matches!(it.command, Command::Write(_))) {
            for key in keys(&step.command) {
                if lost.get(&key).is_some_and(|index| *index < step.index) {
                    lost.remove(&key);
                }
            }
        }
        for (family, stored) in lost.into_keys() {
            if let Some(key) = Zone::Raw.caller_key(&stored) {
                let newest = plan.sources.read(only(&tree_key(family, &stored))).next_key()?;
                let is_kept = newest.is_some_and(|newest| newest.value.is_some());
                report.key(Reason::LostWrite, Some(family), key, is_kept)?;
            } else {
                txn_keys.extend(txn_key(&stored).filter(|key| Record::parse(key).is_none()));
            }
        }
    }
    for key in txn_keys {
        let records = Key::new(&key);
        let found = TxnKeys::new(plan, records.stored(), &records.end())?.next()?;
        report.key(Reason::LostWrite, None, &key, found.is_some_and(|it| it.value.is_some()))?;
    }
    Ok(())
}

/// The stored keys that a command puts or deletes singly.
fn keys(command: &Command) -> Vec<(ColumnFamily, Vec<u8>)> {
    let key = |operation: Operation<'_>| match operation {
        Operation::Put { family, key, .. } | Operation::Delete { family, key } => {
            Some((family, key.to_vec()))
        }
        Operation::DeleteRange { .. } => None,
    };
    match command {
        Command::CompareAndSwap(swap) => vec![(swap.family, swap.key.to_vec())],
        Command::Write(batch) => WriteBatch::decode(batch)
            .map_or_default(|batch| (&batch).into_iter().filter_map(key).collect()),
    }
}

/// The caller's key to which a record of the transactional zone belongs.
fn txn_key(stored: &[u8]) -> Option<Vec<u8>> {
    let encoded = Zone::Transactional.caller_key(stored)?;
    memcomparable::decode(encoded.get(..memcomparable::encoded_len(encoded)?)?)
}
