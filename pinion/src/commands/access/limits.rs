//! `pinion user limit` and `pinion quota`.

use super::{Command, left, list, list_users, removed};
use crate::cli::limits::{LimitArguments, QuotaCommand};
use anyhow::{Result, ensure};
use indicatif::HumanBytes;
use pinion_client::{Cluster, Usage};
use pinion_console::connection::ConnectArguments;
use pinion_console::failure::{Failure, warn};
use pinion_console::printer::{Output, json_line, line};
use pinion_console::text::Notation;
use pinion_console::{exit, text};
use pinion_runtime::time::timeout;
use pinion_security::table::{ADMIN, Change};
use pinion_security::{Quota, Table, UserLimit};
use pinion_types::key::Escaped;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::time::Duration;

/// How long a command waits for the estimate. It shows the quotas without it then.
const ESTIMATE_MAX: Duration = Duration::from_secs(5);

/// Sets or removes a user's limit.
pub(super) async fn limit_user(
    cluster: &Cluster,
    arguments: LimitArguments,
    output: Output,
) -> Result<()> {
    let LimitArguments { name, calls, bytes, low_priority, remove } = arguments;
    if remove {
        cluster.change_access(Change::RemoveLimit(name.clone())).await?;
        return match output {
            Output::Json => json_line(&json!({ "user": name, "limit": null })),
            Output::Plain => line(format!("removed the limit of user {name}").as_bytes()),
        };
    }
    let roles = cluster.change_access(Change::None).await?.users.remove(&name);
    ensure!(
        roles.is_none_or(|roles| !roles.contains(ADMIN)),
        "no limit applies to an administrator: take that role from {} with `pinion user set` first",
        text::name(&name)
    );
    let change = Change::SetLimit(name.clone(), UserLimit::new(calls, bytes, low_priority));
    let table = cluster.change_access(change).await?;
    list_users(&table, Some(&name), output)?;
    note_if_ignored(&table, &name);
    left::say_open_stores(cluster).await;
    Ok(())
}

/// Says so if a user has a limit that does not apply.
pub(super) fn note_if_ignored(table: &Table, user: &str) {
    if table.limits.contains_key(user) && table.limit_of(user).is_none() {
        warn(format_args!("note: the limit does not apply while {user} is an administrator"));
    }
}

/// A user's limit as a cell of a table, and as JSON.
pub(super) fn limit_row(limit: Option<UserLimit>, applies: bool) -> (String, Value) {
    let Some(limit) = limit else { return (String::new(), Value::Null) };
    let parts = [
        limit.calls_per_second.map(|calls| format!("{calls} calls/s")),
        limit.bytes_per_second.map(|bytes| format!("{}/s", HumanBytes(bytes))),
        limit.is_low_priority.then(|| "low priority".to_owned()),
        (!applies).then(|| "ignored for an administrator".to_owned()),
    ];
    let object = json!({
        "calls_per_second": limit.calls_per_second,
        "bytes_per_second": limit.bytes_per_second,
        "low_priority": limit.is_low_priority,
        "applies": applies,
    });
    (parts.into_iter().flatten().collect::<Vec<_>>().join(", "), object)
}

impl Command for QuotaCommand {
    async fn run(self, cluster: &Cluster, connection: &ConnectArguments) -> Result<()> {
        let output = connection.output;
        match self {
            Self::List => {
                let table = cluster.change_access(Change::None).await?;
                let used = estimate(cluster, &table.quotas, &table.exceeded).await;
                list_quotas(&table.quotas, &used, output)?;
                ensure!(
                    used.len() == table.quotas.len() && used.iter().all(|used| used.is_complete),
                    Failure::new(exit::INCOMPLETE, "some of the used space is not counted")
                );
                Ok(())
            }
            Self::Remove { name } => {
                cluster.change_access(Change::RemoveQuota(name.clone())).await?;
                removed("quota", &name, output)
            }
            Self::Set { name, prefix, size, hex } => {
                let prefix = prefix_of(cluster, &name, prefix, hex).await?;
                set_quota(cluster, name, Quota::new(prefix, size), output).await
            }
        }
    }
}

/// The given prefix, or else that of the existing quota.
async fn prefix_of(
    cluster: &Cluster,
    name: &str,
    given: Option<OsString>,
    hex: bool,
) -> Result<Vec<u8>> {
    let prefix = match given {
        Some(given) => Notation::new(hex).argument(&given).map_err(|error| format!("{error:#}")),
        None => {
            let earlier = cluster.change_access(Change::None).await?.quotas.remove(name);
            let missing = || format!("there is no quota {} yet: give --prefix", text::name(name));
            earlier.map(|quota| quota.prefix).ok_or_else(missing)
        }
    };
    Ok(prefix.map_err(|why| Failure::new(exit::USAGE, why))?)
}

async fn set_quota(cluster: &Cluster, name: String, quota: Quota, output: Output) -> Result<()> {
    let table = cluster.change_access(Change::SetQuota(name.clone(), quota.clone())).await?;
    let alone = BTreeMap::from([(name.clone(), quota.clone())]);
    let used = estimate(cluster, &alone, &table.exceeded).await;
    list_quotas(&alone, &used, output)?;
    if let Some(used) = used.first().filter(|used| used.bytes > quota.bytes_max) {
        warn(format_args!(
            "warning: the keys take about {} already, so writes that add data to them are refused",
            HumanBytes(used.bytes)
        ));
    }
    if quota.prefix.is_empty() {
        warn("note: the prefix is empty, so the quota covers all keys");
    }
    let overlaps = |other: &Quota| {
        other.prefix.starts_with(&quota.prefix) || quota.prefix.starts_with(&other.prefix)
    };
    let others = table.quotas.iter().filter(|(other, it)| **other != name && overlaps(it));
    let others: Vec<_> = others.map(|(other, _)| text::name(other)).collect();
    if !others.is_empty() {
        warn(format_args!(
            "note: the prefix overlaps with that of {}; a write must fit every quota of its key",
            others.join(", ")
        ));
    }
    Ok(())
}

/// The space that each quota's keys take. The list is empty if the cluster does not say.
async fn estimate(
    cluster: &Cluster,
    quotas: &BTreeMap<String, Quota>,
    exceeded: &BTreeSet<String>,
) -> Vec<Usage> {
    let prefixes: Vec<_> = quotas.values().map(|quota| quota.prefix.clone()).collect();
    if prefixes.is_empty() {
        return Vec::new();
    }
    let why = match timeout(ESTIMATE_MAX, cluster.estimate_prefixes(&prefixes)).await {
        Some(Ok(mut all)) => {
            timeout(ESTIMATE_MAX, leave_out_waste(cluster, quotas, exceeded, &mut all)).await;
            return all;
        }
        Some(Err(error)) => error.to_string(),
        None => format!("no answer within {ESTIMATE_MAX:?}"),
    };
    warn(format_args!("warning: the used space is not known: {why}"));
    Vec::new()
}

/// As for the stores, replaced and deleted values do not make a quota exceeded, but keep it so.
async fn leave_out_waste(
    cluster: &Cluster,
    quotas: &BTreeMap<String, Quota>,
    exceeded: &BTreeSet<String>,
    all: &mut [Usage],
) {
    for (used, (name, quota)) in all.iter_mut().zip(quotas) {
        if used.bytes > quota.bytes_max
            && !exceeded.contains(name)
            && let Ok(live) = cluster.estimate_live(quota, used.bytes).await
            && live.is_complete
        {
            used.bytes = used.bytes.min(live.bytes);
        }
    }
}

fn list_quotas(quotas: &BTreeMap<String, Quota>, used: &[Usage], output: Output) -> Result<()> {
    let row = |(index, (name, quota)): (usize, (&String, &Quota))| {
        let (used, prefix) = (used.get(index), Escaped(&quota.prefix).to_string());
        let known = used.filter(|used| used.is_complete || used.bytes > quota.bytes_max);
        let is_exceeded = known.map(|used| used.bytes > quota.bytes_max);
        let bytes = used.map_or("unknown".to_owned(), |used| {
            let bound = if used.is_complete { "" } else { "at least " };
            format!("{bound}{}", HumanBytes(used.bytes))
        });
        let share = used.map_or(String::new(), |used| {
            let percent = u128::from(used.bytes) * 100 / u128::from(quota.bytes_max.max(1));
            format!("{percent}%{}", if is_exceeded == Some(true) { ", exceeded" } else { "" })
        });
        let size = HumanBytes(quota.bytes_max).to_string();
        let object = json!({
            "quota": name,
            "prefix": prefix,
            "bytes_max": quota.bytes_max,
            "bytes": used.map(|used| used.bytes),
            "complete": used.is_some_and(|used| used.is_complete),
            "exceeded": is_exceeded,
        });
        (vec![text::name(name), format!("\"{prefix}\""), size, bytes, share], object)
    };
    list(&["quota", "prefix", "size", "used", "share"], quotas.iter().enumerate().map(row), output)
}
