//! The records of the system region that a salvage keeps or needs.

use crate::plan::Plan;
use crate::ranges::only;
use crate::replay::tree_key;
use crate::report::{Loss, Report};
use bytes::Bytes;
use pinion_backup::ClusterRecords;
use pinion_capnp_server::system_records::{
    ClusterSettings, MalformedRecord, PlacementRules, SystemRecord as _, TimestampBound,
    UnsplitRules, decode_table,
};
use pinion_security::Table;
use pinion_shard::records::value;
use pinion_txn::lease::record::Since;
use pinion_types::ColumnFamily;
use pinion_types::key::Zone;

/// The end of a pause of the balance. It is stored among the settings, and cannot be set as one.
const BALANCE_OFF_UNTIL: &str = "balance_off_until";

pub(crate) struct System {
    pub(crate) records: ClusterRecords,
    /// The upper bound of the issued timestamps, or 0.
    pub(crate) bound_ms: u64,
    /// Since when the cluster has had leases; `None` if that may be lost.
    pub(crate) leases: Option<Since>,
}

impl System {
    /// `is_complete` says that no log or list of tables is lost.
    pub(crate) fn read(
        plan: &Plan,
        is_complete: bool,
        report: &mut Report,
    ) -> anyhow::Result<Self> {
        let key = |name: &[u8]| tree_key(ColumnFamily::Default, &Zone::System.stored(name));
        let read = |name: &[u8]| -> anyhow::Result<Option<Bytes>> {
            let stored = plan.sources.read(only(&key(name))).next_key()?.and_then(|it| it.value);
            Ok(stored.and_then(|stored| Some(stored.slice(value::open(&stored)?.value_offset..))))
        };
        let rules = read(b"p")?;
        let unsplit = or_default(UnsplitRules::decode(rules.as_deref()), report)?.0;
        let rules = or_default(PlacementRules::decode(rules.as_deref()), report)?.0.into_iter();
        let rules = rules.map(|rule| (rule.clone(), unsplit.contains(&rule.name))).collect();
        let mut settings = or_default(ClusterSettings::decode(read(b"c")?.as_deref()), report)?.0;
        settings.remove(BALANCE_OFF_UNTIL);
        let access = or_default(decode_table(read(b"u")?.as_deref()), report)?;
        for name in [b"c", b"p", b"u"] {
            if plan.sources.read(only(&key(name))).next_key()?.is_some_and(|it| it.doubt.is_some())
            {
                report.stored_range(Loss::Record, &only(&Zone::System.stored(name)))?;
            }
        }
        let users = key(b"u");
        if plan.lost.contains(&users)
            || (!is_complete && plan.unsure.contains(&users))
            || plan.sources.read(only(&users)).next_key()?.is_some_and(|it| it.doubt.is_some())
        {
            report.note(
                "users, roles and revocations may be missing or outdated: check `pinion user list`",
            )?;
        }
        let bound_ms = or_default(TimestampBound::decode(read(b"t")?.as_deref()), report)?.bound_ms;
        let is_sure = !plan.unsure.contains(&key(b"l")) && !plan.lost.contains(&key(b"l"));
        let leases = read(b"l")?.map(|it| Since::decode(&it)).or(is_sure.then_some(Since::NEVER));
        Ok(Self { records: ClusterRecords { rules, settings, access }, bound_ms, leases })
    }

    /// Whether the record of users has more than quotas, which a cluster without TLS may have too.
    pub(crate) fn has_users(&self) -> bool {
        let Table { users, roles, tokens, revoked, last_store, .. } = &self.records.access;
        let counts = [users.len(), roles.len(), tokens.len(), revoked.len()];
        counts != [0; 4] || last_store.0 != 0
    }
}

fn or_default<T: Default>(
    read: Result<T, MalformedRecord>,
    report: &mut Report,
) -> anyhow::Result<T> {
    read.or_else(|error| {
        report.note(&error.to_string())?;
        report.stored_range(Loss::Record, &only(&[Zone::System.prefix()]))?;
        Ok(T::default())
    })
}
