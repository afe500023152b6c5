//! Limits and quotas that come and go while transactions run.

use super::{LOOK_EVERY, Signals};
use crate::support::client::connect_with_retries;
use crate::support::cluster::{Cluster, Store};
use crate::support::coverage::Coverage;
use crate::support::security::{of, subject};
use crate::support::store::GATES;
use futures_util::future::join_all;
use pinion_client::{At, Options};
use pinion_runtime::sleep;
use pinion_security::table::Change;
use pinion_security::{Kind, Mode, Prefixes, Quota, Table, UserLimit};
use pinion_shard::Measured;
use pinion_workload::Random;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

const USER: &str = "app";
/// The prefixes of the quotas: each half of the keys, and all of them.
const PREFIXES: [&str; 3] = ["a/", "b/", ""];
const RESTS_MAX_US: u64 = 800_000;
/// Reads that the limited user makes at once.
const BURST: usize = 12;

const QUOTAS_EXCEEDED: &str = "quotas found exceeded";
pub(super) const REFUSED: &str = "transactions refused by a quota";
pub(super) const REFUSED_SERVER_TXNS: &str = "hosted transactions refused by a quota";
const QUOTAS_LIFTED: &str = "exceeded quotas lifted";
const LIMITS_SET: &str = "limits set";
const LIMITS_REMOVED: &str = "limits removed";
const HELD_BACK: &str = "calls held back by a limit";

/// Fails unless each of these events has happened.
pub(super) fn demand_all(reached: &Coverage) {
    for what in [
        QUOTAS_EXCEEDED,
        QUOTAS_LIFTED,
        REFUSED,
        REFUSED_SERVER_TXNS,
        LIMITS_SET,
        LIMITS_REMOVED,
        HELD_BACK,
    ] {
        assert!(reached.get(what) > 0, "there were no {what}");
    }
}

/// Counts the calls that the stores have slowed or refused in their present incarnations.
pub(super) fn count_held_back(cluster: &Cluster<'_>, reached: &mut Coverage) {
    for shard in cluster.stores.iter().flat_map(Store::shards) {
        for sample in shard.report().samples {
            if let (true, Measured::Count(count)) =
                (sample.name.starts_with("calls_limit_"), sample.value)
            {
                reached.add(HELD_BACK, count);
            }
        }
    }
}

/// Gives the stores certificates, and the cluster a user. Plain clients are still served.
pub(super) async fn add_user(cluster: &Cluster<'_>) {
    GATES.with_borrow(|gates| {
        for (index, (_, gate)) in gates.iter().flatten().enumerate() {
            let own = subject(Kind::Store(Store::id(index)), "");
            gate.credentials().simulate(Some(own), Mode::Both);
        }
    });
    let stores: Vec<_> = cluster.stores.iter().map(Store::address).collect();
    let (admin, keys) = (
        connect_with_retries(&stores).await,
        Prefixes::new(Vec::new(), vec![b"a/".into(), b"b/".into()]),
    );
    admin.change_access(Change::SetRole(USER.into(), keys)).await.unwrap();
    admin.change_access(Change::SetUser(USER.into(), [USER.into()].into())).await.unwrap();
}

pub(super) async fn connect_as_user(stores: &[SocketAddr]) -> pinion_client::Cluster {
    loop {
        let credentials = of(Kind::Client, USER);
        match pinion_client::Cluster::connect_with(stores, Options::default(), credentials).await {
            Ok(client) => return client,
            Err(_) => sleep(LOOK_EVERY).await,
        }
    }
}

/// Sets and removes the quotas and the user's limit, until the callers end.
pub(super) async fn administer(stores: Vec<SocketAddr>, mut random: Random, signals: Rc<Signals>) {
    let (admin, mut before) = (connect_with_retries(&stores).await, Table::default());
    while !signals.ends.get() {
        sleep(Duration::from_micros(random.below(RESTS_MAX_US))).await;
        let change = next_change(&mut random, &before);
        // A fault may be in the way, and there may be nothing to remove.
        let Ok(table) = admin.change_access(change.clone()).await else { continue };
        let mut counts = signals.counts.borrow_mut();
        counts.add(LIMITS_SET, matches!(change, Change::SetLimit(..)).into());
        counts.add(LIMITS_REMOVED, matches!(change, Change::RemoveLimit(_)).into());
        counts.add(QUOTAS_EXCEEDED, table.exceeded.difference(&before.exceeded).count() as u64);
        counts.add(QUOTAS_LIFTED, before.exceeded.difference(&table.exceeded).count() as u64);
        before = table;
    }
}

fn next_change(random: &mut Random, table: &Table) -> Change {
    // An exceeded quota must not stay for long, or few transactions would write.
    if let Some(name) = table.exceeded.first() {
        let larger = Quota::new(table.quotas[name].prefix.clone(), 1 << 30);
        return match random.below(2) {
            0 => Change::RemoveQuota(name.clone()),
            _ => Change::SetQuota(name.clone(), larger),
        };
    }
    match random.below(4) {
        0 => {
            let index = random.index(PREFIXES.len());
            let quota = Quota::new(PREFIXES[index], 1 + random.below(40_000));
            Change::SetQuota(format!("quota-{index}"), quota)
        }
        1 if !table.limits.is_empty() => Change::RemoveLimit(USER.into()),
        _ => {
            let (calls, bytes) = (20 + random.below(100), 50_000 + random.below(200_000));
            let limit = UserLimit::new(Some(calls), Some(bytes), random.below(2) == 0);
            Change::SetLimit(USER.into(), limit)
        }
    }
}

/// Lets the user read in bursts, so that its transactions meet its limit.
pub(super) async fn read_in_bursts(stores: Vec<SocketAddr>, signals: Rc<Signals>) {
    let client = connect_as_user(&stores).await;
    while !signals.ends.get() {
        let read = async |_| client.snapshot(At::Now).await?.get(b"a/none").await;
        join_all((0..BURST).map(read)).await;
        sleep(10 * LOOK_EVERY).await;
    }
}
