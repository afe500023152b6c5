//! Checks of messages from other stores, before a peer acts on them.
//!
//! A store says who it is, and nobody proves it. So a message counts only if it could be true:
//! - its ids, terms and positions are in a range that a cluster can reach;
//! - its entries follow one another, and this store can read them. Once an entry is committed,
//!   every replica must apply it;
//! - its sender is on the list of stores;
//! - its sender is a member of the region, or the region's members may have changed without this
//!   store. They cannot have if this store has the only voter or the leader, or if it hears a
//!   leader that knows of no change.
//!
//! A message that fails a check is dropped like one that is lost, and nothing is changed.

use crate::cluster::ClusterState;
use crate::records::command::{self, Body, Command};
use crate::records::merge::MergeEntry;
use crate::replica::Peer;
use pinion_capnp_server::link::RegionMessage;
use pinion_engine::batch::{Operation, WriteBatch};
use pinion_engine::table::KEY_LEN_MAX;
use pinion_raft::{ConfChange, Entry, MessageKind};
use pinion_txn::Key;
use pinion_txn::record::Lock;
use pinion_types::{ColumnFamily, PeerId, RegionId, StoreId};

/// Ids, terms and positions are below this, so that counting on from them is safe.
const COUNTER_MAX: u64 = 1 << 62;
/// How far the terms of two peers of a region can be apart. Each election adds one, so that this
/// takes more than a hundred years.
const TERM_LEAD_MAX: u64 = 1 << 32;

/// Whether the message makes sense by itself.
///
/// # Errors
/// What is wrong with it.
pub(crate) fn check(addressed: &RegionMessage) -> Result<(), &'static str> {
    let RegionMessage { region, epoch, from, to, message, .. } = addressed;
    if *region == RegionId(0) || from.id == PeerId(0) || from.store == StoreId(0) {
        return Err("an id is 0");
    }
    if !addressed.gone && (message.from != from.id || message.to != to.id) {
        return Err("it is addressed to one peer and made for another");
    }
    let counters = [
        region.0,
        from.id.0,
        from.store.0,
        to.id.0,
        epoch.conf_ver,
        epoch.version,
        message.term.0,
        message.log_term.0,
        message.index.0,
        message.commit.0,
    ];
    if counters.iter().any(|counter| *counter >= COUNTER_MAX) {
        return Err("a number is so high that it could not be counted on");
    }
    let (start, end) = (&addressed.start, &addressed.end);
    if start.len().max(end.len()) > KEY_LEN_MAX || (!end.is_empty() && start >= end) {
        return Err("no region can have its range");
    }
    if message.kind != MessageKind::Append {
        return if message.entries.is_empty() { Ok(()) } else { Err("it must not have entries") };
    }
    let (mut term, mut index) = (message.log_term, message.index);
    for entry in &message.entries {
        if entry.index != index.next() || entry.term < term || entry.term > message.term {
            return Err("its entries do not follow one another");
        }
        (term, index) = (entry.term, entry.index);
        if !can_be_applied(entry) {
            return Err(
                "this version of the program cannot read one of its entries; use one version on \
                 all stores",
            );
        }
    }
    Ok(())
}

/// Whether this store can read the entry when it is committed.
fn can_be_applied(entry: &Entry) -> bool {
    if entry.kind.is_conf_change() {
        let change = ConfChange::decode(entry.kind, &entry.data);
        return change.is_ok_and(|change| {
            change.context.is_empty() || command::decode_members(&change.context).is_ok()
        });
    }
    if entry.data.is_empty() {
        return true;
    }
    if let Some((_, mut batches)) = command::decode_writes(&entry.data) {
        return batches.all(|batch| {
            WriteBatch::decode(batch).is_ok_and(|batch| batch.iter().all(is_readable))
        });
    }
    if let Ok(Some((_, step))) = MergeEntry::decode(&entry.data) {
        return match step {
            MergeEntry::Freeze(merge) => merge.epoch.version < COUNTER_MAX,
            MergeEntry::Merge { version, end, .. } => {
                version < COUNTER_MAX && end.len() <= KEY_LEN_MAX
            }
            MergeEntry::Thaw | MergeEntry::Fence => true,
        };
    }
    match command::decode(&entry.data) {
        Ok((_, Body::Commands(commands))) => matches!(commands[..], [Command::CompareAndSwap(_)]),
        Ok((_, Body::Split(new))) => new.iter().all(|new| {
            new.id != RegionId(0) && !new.peers.contains(&PeerId(0)) && new.id.0 < COUNTER_MAX
        }),
        Ok((_, Body::Compact(index, term))) => index < entry.index && term <= entry.term,
        Err(_) => false,
    }
}

/// Whether a replica can apply the operation. It decodes the locks of transactions when it does.
fn is_readable(operation: Operation<'_>) -> bool {
    match operation {
        Operation::Put { family: ColumnFamily::Lock, key, value } => {
            !matches!(Key::split(key), Some((_, None))) || Lock::is_valid(value)
        }
        _ => true,
    }
}

impl ClusterState {
    /// Whether a message may be acted on: it makes sense, and comes from a store of this cluster.
    pub(crate) fn is_credible(&self, message: &RegionMessage) -> bool {
        let checked = match check(message) {
            Ok(()) if !self.core.transport().stores().is_listed(message.from.store) => {
                Err("its store is not on this cluster's list")
            }
            checked => checked,
        };
        let Err(what) = checked else { return true };
        let dropped = self.core.transport().links().count_invalid();
        if dropped.is_power_of_two() {
            log::warn!(
                "region {}: a message of peer {} on store {} is dropped, the {dropped}. so far: \
                 {what}",
                message.region,
                message.from.id,
                message.from.store
            );
        }
        false
    }
}

/// Whether the sender of a message may be a member of the region of `peer`, and its term a term of
/// that region.
pub(crate) fn may_be_member(peer: &Peer, message: &RegionMessage) -> bool {
    let term_max = peer.term().0.saturating_add(TERM_LEAD_MAX);
    if message.message.term.0 > term_max {
        return false;
    }
    let region = peer.region();
    match region.peers.iter().find(|member| member.id == message.from.id) {
        Some(member) => member.store == message.from.store,
        None if peer.is_uninitialized() => true,
        None => message.epoch.conf_ver > region.epoch.conf_ver && !peer.knows_all_members(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use pinion_raft::Message;
    use pinion_types::{LogIndex, Peer as Member, Term};

    fn entry(term: u64, index: u64, data: &'static [u8]) -> Entry {
        let data = Bytes::from_static(data);
        Entry { term: Term(term), index: LogIndex(index), data, ..Entry::default() }
    }

    fn append(entries: Vec<Entry>) -> RegionMessage {
        let member =
            |id, store| Member { id: PeerId(id), store: StoreId(store), ..Member::default() };
        RegionMessage {
            region: RegionId(3),
            from: member(5, 2),
            to: member(4, 1),
            message: Message {
                kind: MessageKind::Append,
                from: PeerId(5),
                to: PeerId(4),
                term: Term(7),
                log_term: Term(6),
                index: LogIndex(10),
                entries,
                ..Message::default()
            },
            ..RegionMessage::default()
        }
    }

    #[test]
    fn a_lock_must_be_readable_and_a_raw_value_of_its_family_need_not() {
        let put = |key| Operation::Put { family: ColumnFamily::Lock, key, value: b"garbage" };
        let key = Key::new(b"key");
        assert!(!is_readable(put(key.stored())));
        assert!(is_readable(put(b"rkey")));
    }

    #[test]
    fn what_cannot_be_is_refused() {
        assert_eq!(check(&append(vec![entry(6, 11, b""), entry(7, 12, b"")])), Ok(()));
        for entries in [
            vec![entry(6, 12, b"")],
            vec![entry(5, 11, b"")],
            vec![entry(8, 11, b"")],
            vec![entry(7, 11, b""), entry(6, 12, b"")],
            vec![entry(7, 11, b"\x07garbage")],
        ] {
            assert!(check(&append(entries)).is_err());
        }
        let is_refused = |change: fn(&mut RegionMessage)| {
            let mut message = append(Vec::new());
            change(&mut message);
            check(&message).is_err()
        };
        assert!(!is_refused(|_| {}));
        assert!(is_refused(|message| message.region = RegionId(0)));
        assert!(is_refused(|message| message.from.store = StoreId(0)));
        assert!(is_refused(|message| message.from.id = PeerId(6)));
        assert!(is_refused(|message| message.message.term = Term(u64::MAX)));
        assert!(is_refused(|message| message.epoch.conf_ver = u64::MAX));
        assert!(is_refused(|message| (message.start, message.end) = (vec![2], vec![1])));
        assert!(is_refused(|message| message.start = vec![1; 1 << 20]));
        assert!(is_refused(|message| {
            message.message.kind = MessageKind::Heartbeat;
            message.message.entries = vec![entry(7, 11, b"")];
        }));
    }
}
