//! The part of a view that needs no history: stores, regions, operators and the status.

use super::Summary;
use super::keys::{Keys, zone};
use super::model::{Client, Core, Load, Operator, Region, Store, View, float};
use super::round::{Round, share};
use pinion_client::{
    OperatorInfo, RegionInfo, ReplicaLoad, SchedulerState, StoreId, StoreInfo, StoreRecord,
};
use pinion_console::text;
use pinion_console::text::placement;

/// Operators that are shown after their end.
const ENDED_MAX: usize = 6;
/// Characters of a line of the status, which may list every region.
const LINE_MAX: usize = 400;
/// A region that is almost idle does not get the hottest colour.
const HOTTEST_BUSY_MIN: f64 = 0.001;

pub(super) fn view(summary: &Summary, round: &Round, keys: Keys) -> View {
    let regions = regions(summary, round, keys);
    let scheduler = summary.scheduler.as_ref();
    let loads = regions.iter().filter_map(|region| Some(region.load.as_ref()?.busy));
    let operators = scheduler
        .into_iter()
        .flat_map(|state| state.operators.iter().chain(state.ended.iter().take(ENDED_MAX)));
    let mut notices = absences(summary, round);
    notices.extend(summary.faults.iter().cloned());
    let is_well = summary.is_healthy && notices.is_empty();
    for store in &round.without_clients {
        notices.push(format!("Store {store} does not list its clients: they are missing here."));
    }
    View {
        clients: round.clients.clients.iter().cloned().map(Client::of).collect(),
        client_count: round.clients.matches,
        shows_keys: keys == Keys::Shown,
        is_well,
        status: summary.lines.iter().map(|line| status_line(line)).collect(),
        notices,
        scheduler: scheduler.map(|state| state.store.0),
        stores: summary.stores.iter().map(|seen| store(seen, scheduler, round, &regions)).collect(),
        region_busy_max: loads.fold(HOTTEST_BUSY_MIN, f64::max),
        regions,
        operators: operators.map(operator).collect(),
        ..View::default()
    }
}

fn absences(summary: &Summary, round: &Round) -> Vec<String> {
    let stores = round.silent.iter().map(|store| format!("Store {store}"));
    let cores = round.loads.iter().flat_map(|(store, load)| {
        let stalled = load.cores.iter().filter(|core| core.is_stalled);
        stalled.map(move |core| format!("Core {} of store {store}", core.core))
    });
    let missing = |who| format!("{who} does not answer: its calls and its load are missing here.");
    let scheduler = "The scheduler does not answer: operators and labels are not known.";
    let scheduler = summary.scheduler.is_none().then(|| scheduler.to_owned());
    stores.chain(cores).map(missing).chain(scheduler).collect()
}

/// One region for each of the summary's, in the same order.
fn regions(summary: &Summary, round: &Round, keys: Keys) -> Vec<Region> {
    let loaded = round.replicas();
    let region = |info: &RegionInfo| {
        let replicas = loaded.get(&info.region.id).map_or(&[][..], Vec::as_slice);
        let store = info.leader.filter(|_| info.is_leader).map(|leader| leader.store);
        let leader = replicas.iter().find(|(there, _)| Some(*there) == store);
        let core = leader.map_or(info.core, |(_, replica)| replica.core);
        // A core that answers leaves out only its idle regions.
        let answering = store.filter(|store| round.busy(*store, core.0.into()).is_some());
        Region {
            id: info.region.id.0,
            zone: zone(&info.region.start),
            start: keys.show(&info.region.start, "-"),
            end: keys.show(&info.region.end, "+"),
            store: store.map(|store| store.0),
            core: core.0,
            peers: info.region.peers.iter().map(|peer| peer.store.0).collect(),
            bytes: info.approximate_size_bytes,
            keys: info.approximate_keys,
            load: answering.map(|leader| load(replicas, leader, keys)),
        }
    };
    summary.regions.iter().map(region).collect()
}

/// Loads are moving averages. After a transfer the old leader's falls as the new one's rises, so
/// the calls of all replicas count.
fn load(replicas: &[(StoreId, &ReplicaLoad)], leader: StoreId, keys: Keys) -> Load {
    let mut sum = Load::default();
    for (store, ReplicaLoad { load, hot_key, .. }) in replicas {
        sum.busy += share(if *store == leader { load.processor_us } else { load.serving_us });
        sum.reads += float(load.reads);
        sum.writes += float(load.writes);
        sum.hot_key = sum.hot_key.or_else(|| keys.show(&hot_key.as_ref()?.key, ""));
    }
    sum
}

fn store(
    (record, info): &(StoreRecord, Option<StoreInfo>),
    scheduler: Option<&SchedulerState>,
    round: &Round,
    regions: &[Region],
) -> Store {
    let (id, info) = (record.id, info.as_ref());
    let placed = scheduler.and_then(|state| state.stores.iter().find(|placed| placed.store == id));
    let is_up = round.loads.contains_key(&id) || (info.is_some() && !round.silent.contains(&id));
    let state = match placed.map(|placed| placed.state.as_str()) {
        _ if !is_up => "down",
        None | Some("serving") => "up",
        Some(other) => other,
    };
    let labels = placed.into_iter().flat_map(|placed| &placed.labels);
    Store {
        id: id.0,
        state: text::name(state),
        address: text::name(record.addresses.first().map_or("", String::as_str)),
        version: info.map(|info| text::name(&info.version)),
        uptime_seconds: info.map(|info| info.uptime.as_secs()),
        labels: labels.map(|(name, value)| text::name(&format!("{name}={value}"))).collect(),
        replicas: regions.iter().filter(|region| region.peers.contains(&id.0)).count(),
        leads: regions.iter().filter(|region| region.store == Some(id.0)).count(),
        rate: None,
        forwarded: None,
        cores: (0..record.addresses.len())
            .map(|core| Core { busy: round.busy(id, core) })
            .collect(),
    }
}

fn operator(info: &OperatorInfo) -> Operator {
    Operator {
        region: info.region.0,
        reason: text::name(&info.reason),
        from: placement(&info.from),
        to: placement(&info.to),
        age_seconds: info.age.as_secs(),
        ending: text::name(&info.ending),
    }
}

fn status_line(line: &str) -> String {
    let head: String = line.chars().take(LINE_MAX).collect();
    // Keys and names in the line are escaped already, but paths are not.
    let parts: Vec<_> = head.split('\\').map(text::name).collect();
    parts.join("\\") + if head.len() < line.len() { "..." } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_region_keeps_its_load_through_a_transfer_and_hides_its_hot_key() {
        let mut old = ReplicaLoad::default();
        (old.load.reads, old.load.serving_us, old.load.processor_us) = (70, 250_000, 375_000);
        old.hot_key.get_or_insert_default().key = b"r\x1b".to_vec();
        let mut new = ReplicaLoad::default();
        (new.load.reads, new.load.processor_us) = (30, 250_000);
        let replicas = [(StoreId(1), &old), (StoreId(2), &new)];
        let Load { reads, busy, hot_key, .. } = load(&replicas, StoreId(2), Keys::Shown);
        assert_eq!((reads, busy, hot_key.as_deref()), (100.0, 0.5, Some(r"raw:\x1b")));
        assert_eq!(load(&replicas, StoreId(2), Keys::Hidden).hot_key, None);
    }
}
