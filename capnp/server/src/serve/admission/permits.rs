//! Which right each call needs.
//!
//! A call is checked twice: by its method before its parameters are read, and then by what they
//! say. [`methods`](super::methods) has the first of these rights.

use super::audit::change_of;
use super::backups;
use super::methods::{Need, Rule};
use crate::link::{Link, LinkCall};
use crate::services::{AdminCall, TxnCall, WatchCall};
use pinion_capnp::admin::Admin;
use pinion_capnp::interface::Interface;
use pinion_capnp::methods::PINION;
use pinion_capnp::prefixes::{check_range, shown, verb};
use pinion_capnp::txn::server_txn::wire::TXN;
use pinion_capnp::txn::server_txn::{Single, Step};
use pinion_capnp::txn::{LeasedEdit, TxnKv};
use pinion_capnp::watch::Watch;
use pinion_capnp::{OperationKind, Operations, RawCall};
use pinion_security::Access::{self, Read, Write};
use pinion_security::{Prefixes, Rights};
use pinion_txn::compute::Edit;
use pinion_txn::lease::{LeaseAction, record};
use pinion_txn::{Change, Key, Mutation};
use pinion_types::StoreId;

/// The error is what the caller may not do, as the rest of "… may not".
pub(in crate::serve) type Permit = Result<(), String>;

/// Whether these rights may call a method at all.
pub(super) fn method(rights: &Rights, method: (u64, u16)) -> Permit {
    let (is_admin, is_store) = (*rights == Rights::Admin, matches!(rights, Rights::Store(_)));
    let is_met = match need(method) {
        Need::Nothing => true,
        Need::Login => *rights != Rights::Anonymous,
        Need::Regions => rights.is_monitor() || rights.has_any(Read),
        Need::SomeKey(access) => rights.has_any(access),
        Need::AllKeys => rights.has_all_keys(),
        Need::Monitor => rights.is_monitor(),
        Need::Admin => is_admin,
        Need::Store => is_store,
        Need::StoreOrAdmin => is_store || is_admin,
    };
    match rights {
        _ if is_met => Ok(()),
        Rights::Unchecked => Ok(()),
        _ if rights.is_backup_user() && backups::has_method(method) => Ok(()),
        Rights::Anonymous => Err("do anything: give a certificate or a token".to_owned()),
        Rights::Removed => Err(format!("{}: it was removed from the cluster", described(method))),
        _ => Err(described(method)),
    }
}

/// A later release may have further methods. Each user learns that this one lacks them.
#[inline]
fn need(method: (u64, u16)) -> Need {
    match (Rule::of(method), method.0) {
        (Some(rule), _) => rule.need,
        (None, Link::ID) => Need::Store,
        (None, _) => Need::Login,
    }
}

/// What a call of a method does, in words.
fn described((interface, method): (u64, u16)) -> String {
    let name = |names: &[(&'static str, u16)]| {
        names.iter().find(|(_, number)| *number == method).map_or("?", |(name, _)| *name)
    };
    match (interface, need((interface, method))) {
        (_, Need::SomeKey(Read)) => "read any key".to_owned(),
        (_, Need::SomeKey(Write)) => "write any key".to_owned(),
        (PINION, Need::Store) => "open a link, which is for stores".to_owned(),
        (Link::ID, _) => format!("call Link.{}", name(LinkCall::METHODS)),
        (PINION | TXN, _) => "use TxnKv, which is for administrators and monitors".to_owned(),
        (Admin::ID, _) => format!("call Admin.{}", name(AdminCall::METHODS)),
        (TxnKv::ID, _) => format!("call TxnKv.{}", name(TxnCall::METHODS)),
        (Watch::ID, _) => format!("call Watch.{}", name(WatchCall::METHODS)),
        _ => format!("call method {method} of interface {interface:#x}"),
    }
}

pub(super) fn key(keys: &Prefixes, access: Access, key: &[u8]) -> Permit {
    match keys.has_key(access, key) {
        true => Ok(()),
        false => Err(format!("{} the key {:?}", verb(access), shown(key))),
    }
}

/// Checks a key whose region is asked for. The caller may want to write it.
pub(super) fn located(keys: &Prefixes, key: &[u8]) -> Permit {
    match keys.has_key(Read, key) {
        true => Ok(()),
        false => Err(format!("read or write the key {:?}", shown(key))),
    }
}

pub(in crate::serve) fn operations(keys: &Prefixes, operations: &Operations) -> Permit {
    operations.iter().try_for_each(|operation| {
        key(keys, if operation.kind == OperationKind::Get { Read } else { Write }, operation.key)
    })
}

pub(in crate::serve) fn raw(keys: &Prefixes, call: &RawCall) -> Permit {
    match call {
        RawCall::Get { key: it, .. } | RawCall::TimeToLive { key: it, .. } => key(keys, Read, it),
        RawCall::Put { key: it, .. }
        | RawCall::Delete { key: it, .. }
        | RawCall::CompareAndSwap { key: it, .. } => key(keys, Write, it),
        RawCall::Batch { operations: list, .. } => operations(keys, list),
        RawCall::DeleteRange { start, end, .. } => check_range(keys, Write, start, end),
        RawCall::Scan(scan) | RawCall::ScanWithTtls(scan) => {
            check_range(keys, Read, &scan.start, &scan.end)
        }
    }
}

/// No prefix gives a right to the records of leases: with them, a user could delete any key.
fn txn_key(keys: &Prefixes, access: Access, it: &Key) -> Permit {
    let it = it.caller_key_inline();
    match record::is_reserved(&it) {
        true => Err(format!("{} the records of leases", verb(access))),
        false => key(keys, access, &it),
    }
}

fn txn_keys(keys: &Prefixes, access: Access, list: &[Key]) -> Permit {
    list.iter().try_for_each(|it| txn_key(keys, access, it))
}

/// A user who may read a key may read its fence record and its members, as a lock's holder does.
fn key_or_member(keys: &Prefixes, it: &Key) -> Permit {
    txn_key(keys, Read, it).or_else(|denied| match record::Record::parse(&it.caller_key_inline()) {
        Some(record::Record::Member(_, key)) => txn_key(keys, Read, &Key::new(key)),
        _ => Err(denied),
    })
}

fn mutation(keys: &Prefixes, mutation: &Mutation) -> Permit {
    let access = if mutation.change == Change::Check { Read } else { Write };
    txn_key(keys, access, &mutation.key)
}

fn edits(keys: &Prefixes, list: &[Edit]) -> Permit {
    list.iter().try_for_each(|edit| match edit {
        Edit::Given(given) => mutation(keys, given),
        Edit::Computed(it, ..) => txn_key(keys, Write, it),
    })
}

fn leased_edits(keys: &Prefixes, list: &[LeasedEdit]) -> Permit {
    list.iter().try_for_each(|it| edits(keys, it.edit.as_slice()))
}

pub(in crate::serve) fn single(keys: &Prefixes, call: &Single) -> Permit {
    match call {
        Single::Get(list, ..) => list.iter().try_for_each(|it| key_or_member(keys, it)),
        Single::FirstGet(list, _) => txn_keys(keys, Read, list),
        Single::Commit(it) => txn_keys(keys, Read, &it.read_keys).and(step(keys, &it.write)),
        Single::Scan(_, source) if source.is_for_backup => backups::read(keys),
        Single::Scan(scan, _) | Single::LeasedKeys(scan) => {
            check_range(keys, Read, &scan.start, &scan.end)
        }
        Single::AtomicWrite(list) => list.iter().try_for_each(|it| mutation(keys, it)),
        Single::AtomicEdit(list) => edits(keys, list),
        Single::AtomicLeased(list, _) => leased_edits(keys, list),
        Single::Outcome(_, it) => txn_key(keys, Write, it),
        Single::Lease(call) if call.action == LeaseAction::Reload => {
            Err("reload leases".to_owned())
        }
        Single::Lease(call)
            if matches!(call.action, LeaseAction::AllowLarge | LeaseAction::AllowLockMarks) =>
        {
            Err("adopt a format".to_owned())
        }
        Single::LockQueue(queue_call) => txn_key(keys, Write, &Key::new(&queue_call.key)),
        Single::Lease(_) | Single::Hold(_) | Single::Reserve => Ok(()),
        Single::DeleteRange(start, end) => check_range(keys, Write, start, end),
    }
}

pub(in crate::serve) fn step(keys: &Prefixes, step: &Step) -> Permit {
    match step {
        Step::Get(list) => txn_keys(keys, Read, list),
        Step::Lock(list) | Step::LockForRetry(list) | Step::LockWithin(list, _) => {
            txn_keys(keys, Write, list)
        }
        Step::Scan(scan) => check_range(keys, Read, &scan.start, &scan.end),
        Step::ContinueScan(_, scan) => check_range(keys, Read, &scan.start, &scan.end),
        Step::Write(list) => list.iter().try_for_each(|it| mutation(keys, it)),
        Step::Edit(list) => edits(keys, list),
        Step::EditLeased(list, _) => leased_edits(keys, list),
        Step::LockFree(scan) => check_range(keys, Write, &scan.start, &scan.end),
        Step::BeginScan(..)
        | Step::EndScan(_)
        | Step::Restart
        | Step::Commit
        | Step::CommitSerializable
        | Step::Rollback => Ok(()),
    }
}

/// Checks the calls of `Admin` whose parameters decide who may make them.
pub(super) fn admin(rights: &Rights, call: &AdminCall) -> Permit {
    match (rights, call) {
        (Rights::Unchecked | Rights::Admin, _) | (Rights::Store(_), AdminCall::JoinRequest(_)) => {
            Ok(())
        }
        (Rights::Store(own), AdminCall::Announce(call)) => own_name(*own, call.store),
        (Rights::Store(own), AdminCall::Introduce(call)) => own_name(*own, call.store),
        (Rights::Store(own), AdminCall::LabelStore(call)) => own_name(*own, call.store),
        (Rights::User { keys, .. }, AdminCall::AskUsage(call)) => {
            call.ranges.iter().try_for_each(|it| check_range(keys, Read, &it.start, &it.end))
        }
        (Rights::User { .. }, AdminCall::AskHealth(call)) if call.wants_ticket => {
            Err("connect through a store".to_owned())
        }
        _ if rights.is_backup_user() && backups::has_change(call) => Ok(()),
        (_, AdminCall::ChangeAccess(_)) if change_of(call).is_some() => {
            Err("change users, roles, tokens or quotas".to_owned())
        }
        _ => change_of(call).map_or(Ok(()), |_| Err("change settings or rules".to_owned())),
    }
}

/// Checks that a call on the link of a store speaks for no other one.
pub(super) fn link(own: StoreId, call: &LinkCall) -> Permit {
    match call {
        LinkCall::Frame(frame) => {
            frame.liveness.iter().try_for_each(|liveness| own_name(own, liveness.store))?;
            frame.messages.iter().try_for_each(|message| own_name(own, message.from.store))
        }
        LinkCall::SnapshotOffer(offer) => own_name(own, offer.message.from.store),
        LinkCall::SendReport(report) => own_name(own, report.0.store),
        LinkCall::CleanReport(report) => report.clock.map_or(Ok(()), |it| own_name(own, it.0)),
        // These name no sender.
        LinkCall::SnapshotChunk(_)
        | LinkCall::SnapshotDone(_)
        | LinkCall::SnapshotAbort(_)
        | LinkCall::AllocateIds(_)
        | LinkCall::LinkTimestamps(_)
        | LinkCall::GcBarrier(_)
        | LinkCall::HoldCall(_)
        | LinkCall::HoldRegion(_)
        | LinkCall::FlushRegion(_)
        | LinkCall::ConfirmTerms(_)
        | LinkCall::MergeStep(_)
        | LinkCall::MarkBorders(_)
        | LinkCall::AskFeatures(_)
        | LinkCall::AskSpans(_)
        | LinkCall::Measure(_)
        | LinkCall::RecordFormats(_)
        | LinkCall::AdoptFormats(_)
        | LinkCall::ReadIndexAt(_)
        | LinkCall::AccessRequest(_) => Ok(()),
    }
}

pub(super) fn own_name(own: StoreId, named: StoreId) -> Permit {
    if own == named { Ok(()) } else { Err(format!("speak for store {named}")) }
}
