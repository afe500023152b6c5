//! Entries that may be larger than the log's segments allow otherwise.
//!
//! The commit of a transactional key writes the new value and the one that it replaces. It cannot
//! be divided, and it must succeed whatever the settings are by then. The log gives such an entry a
//! segment of its own size, as it does for a follower whose leader has larger segments.

use super::Proposal;
use pinion_engine::batch::{Operation, WriteBatch};
use pinion_txn::Key;
use pinion_txn::value::ValueRef;

/// Whether a proposal writes only records of one transactional key.
pub(super) fn is_for_one_key(proposal: &Proposal) -> bool {
    let Proposal::Write(batch) = proposal else { return false };
    let Ok(batch) = WriteBatch::decode(batch) else { return false };
    let mut keys = batch.iter().map(|operation| match operation {
        Operation::Put { key, .. } | Operation::Delete { key, .. } => {
            Key::split(key).map(|it| it.0).or_else(|| Some(ValueRef::split(key)?.0))
        }
        Operation::DeleteRange { .. } => None,
    });
    let first = keys.next().flatten();
    first.is_some() && keys.all(|key| key == first)
}
