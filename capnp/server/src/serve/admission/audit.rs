//! The audit records of the calls of `Admin`.
//!
//! Each row of the [table of methods](pinion_capnp::admin_methods) names a function of this module.
//! It says what the call changes or takes for a backup, and returns `None` if the call only reads.

#![allow(clippy::unnecessary_wraps, reason = "the table's functions have one signature")]

use crate::services::AdminCall;
use pinion_capnp::admin;
use pinion_capnp::prefixes::shown;
use pinion_security::Access::{Read, Write};
use pinion_security::removals::RevocationKind;
use pinion_security::table::Change as AccessChange;
use std::fmt::Debug;

/// Expands a table of methods to a function that returns the audit record of a call.
macro_rules! audits {
    (
        $function:ident
        $($(#[$doc:meta])*
        @$number:literal $method:ident($call:ident $(, $call_context:ident)?)
        $(or $second_method:ident($second:ident) if $is_second:ident)?
        {
            need: $need:ident $(($access:ident))?
            $(, counted: $counted:ident)?
            $(, hold: $hold:ident)?
            $(, cancel: $cancel:ident)?
            $(, is_continuing: $is_continuing:literal)?
            , audit: $audit:ident
        };)*
    ) => {
        pub(super) fn $function(call: &AdminCall) -> Option<String> {
            match call {
                $(AdminCall::$call(call) => $audit(call),)*
                $($(AdminCall::$second(call) => $audit(call),)?)*
            }
        }
    };
}

pinion_capnp::admin_methods!(audits, change_of);

fn never<C>(_: &C) -> Option<String> {
    None
}

fn always(call: &dyn Debug) -> Option<String> {
    Some(format!("{call:?}"))
}

fn setting(call: &admin::ChangeSetting) -> Option<String> {
    (!call.name.is_empty()).then(|| format!("{call:?}"))
}

fn rule_options(call: &admin::RuleOptions) -> Option<String> {
    (!call.name.is_empty()).then(|| format!("{call:?}"))
}

fn borders(call: &admin::BorderCauses) -> Option<String> {
    call.set.is_some().then(|| format!("{call:?}"))
}

fn restore(call: &admin::RecordRestore) -> Option<String> {
    (!call.record.is_empty()).then(|| format!("{call:?}"))
}

fn rules(call: &admin::ChangeRules) -> Option<String> {
    (!matches!(call, admin::ChangeRules::None)).then(|| format!("ChangeRules {call:?}"))
}

fn mend(call: &admin::RepairRequest) -> Option<String> {
    let admin::RepairRequest { step, region, keys, is_lost, .. } = call;
    if *step == admin::RepairStep::Check {
        return None;
    }
    let start = shown(&keys.start);
    let end = shown(&keys.end);
    let loss = if *is_lost { ", lost" } else { "" };
    Some(format!("Mend {step:?} in region {region}, {start:?} to {end:?}{loss}"))
}

fn split(call: &admin::Split) -> Option<String> {
    Some(format!("Split at {} keys", call.keys.len()))
}

fn join(call: &admin::JoinRequest) -> Option<String> {
    Some(format!("Join from {:?}", call.addresses))
}

fn raw_cursor(call: &admin::OpenRawCursor) -> Option<String> {
    Some(format!("OpenRawCursor from {:?}", shown(&call.start)))
}

fn close_clients(call: &admin::CloseClients) -> Option<String> {
    Some(call.to_string())
}

fn access(admin::ChangeAccess(change): &admin::ChangeAccess) -> Option<String> {
    Some(match change {
        AccessChange::None => return None,
        AccessChange::SetRole(name, keys) => {
            let list = |access| keys.list(access).iter().map(|it| shown(it)).collect::<Vec<_>>();
            format!("SetRole({name:?}, read {:?}, write {:?})", list(Read), list(Write))
        }
        AccessChange::RemoveToken(id) => format!("RemoveToken({id:016x})"),
        AccessChange::SetQuota(name, quota) => {
            format!("SetQuota({name:?}, {:?}, {} bytes)", shown(&quota.prefix), quota.bytes_max)
        }
        AccessChange::Revoke(entry) if RevocationKind::of(entry) != RevocationKind::Key => {
            format!("{:?}({entry})", RevocationKind::of(entry))
        }
        // A hash prints only its id.
        other => format!("{other:?}"),
    })
}
