//! What the role for backups adds to a user's rights: the calls of `backup create` and `follow`.
//!
//! Stores run its scans and watches, as for any user. The calls of `TxnKv` that get past a lock
//! could also commit or abort the transactions of others.

use super::permits::Permit;
use crate::services::{AdminCall, TxnCall};
use pinion_capnp::admin::{self, Admin};
use pinion_capnp::interface::{Interface, Method};
use pinion_capnp::methods::{PINION, PINION_HOST, PINION_TXN, PINION_WATCH};
use pinion_capnp::txn::server_txn::wire::{TXN, TXN_GET, TXN_SCAN};
use pinion_capnp::txn::{GcBarrier, GetSafePoints, LeaseCall, TxnKv};
use pinion_capnp::watch::{Next, Watch};
use pinion_security::Prefixes;
use pinion_txn::lease::record::Since;

/// How the names of the barriers of `backup create` and `backup follow` begin.
const BARRIER_PREFIXES: [&str; 2] = ["backup-", "follow-"];

/// The methods that a backup calls. Their parameters decide whether a call is permitted.
const METHODS: &[(u64, u16)] = &[
    (PINION, PINION_TXN),
    (PINION, PINION_HOST),
    (PINION, PINION_WATCH),
    // Without keys, it gives a timestamp.
    (TXN, TXN_GET),
    (TXN, TXN_SCAN),
    number::<Watch, Next>(),
    number::<TxnKv, GetSafePoints>(),
    number::<TxnKv, GcBarrier>(),
    number::<TxnKv, LeaseCall>(),
    number::<Admin, admin::Regions>(),
    number::<Admin, admin::FindRegion>(),
    number::<Admin, admin::BorderCauses>(),
    number::<Admin, admin::ChangeSetting>(),
    number::<Admin, admin::ChangeRules>(),
    number::<Admin, admin::RuleOptions>(),
    number::<Admin, admin::ChangeAccess>(),
    number::<Admin, admin::RecordRestore>(),
    number::<Admin, admin::OpenRawCursor>(),
    number::<Admin, admin::ReadRawCursor>(),
    number::<Admin, admin::RecordBackup>(),
    number::<Admin, admin::AskCalendar>(),
];

const fn number<I: Interface, C: Method<I>>() -> (u64, u16) {
    (I::ID, C::NUMBER)
}

pub(super) fn has_method(method: (u64, u16)) -> bool {
    METHODS.contains(&method)
}

/// Checks a scan or a watch that says it is for a backup.
pub(super) fn read(keys: &Prefixes) -> Permit {
    if keys.makes_backups() { Ok(()) } else { Err("make backups".to_owned()) }
}

/// Whether a backup makes this call, although the audit log counts it as a change.
pub(super) fn has_change(call: &AdminCall) -> bool {
    matches!(call, AdminCall::OpenRawCursor(_) | AdminCall::RecordBackup(_))
}

/// Checks a user's call of `TxnKv` whose method was admitted.
pub(super) fn txn_kv(call: &TxnCall) -> Permit {
    match call {
        TxnCall::GcBarrier(GcBarrier { owner, .. }) => {
            let is_own = BARRIER_PREFIXES.iter().any(|prefix| owner.starts_with(prefix));
            if is_own { Ok(()) } else { Err("set barriers other than those of backups".to_owned()) }
        }
        TxnCall::LeaseCall(call) if call.action == Since::QUESTION => Ok(()),
        TxnCall::GetSafePoints(_) | TxnCall::AskClocks(_) => Ok(()),
        _ => Err("use leases or locks through TxnKv".to_owned()),
    }
}
