//! The figures of a view as text. A figure that is not known is a dash.

use pinion_console::table::Table;
use pinion_store::view::model::{Percentiles, Region, Transactions, View, float};

/// Regions in the output for a pipe. JSON has all of them.
const PRINTED_REGIONS_MAX: usize = 20;
/// Characters of a client's name that are shown.
const NAME_CHARACTERS_MAX: usize = 24;

/// The whole view, for a pipe.
pub(super) fn all(view: &View) -> String {
    let figures =
        headlines(view).map(|line| line.map(|(name, value)| format!("{name} {value}")).join("   "));
    let status = [&figures[..], &view.notices, &view.status].concat().join("\n") + "\n";
    let regions = regions(view, PRINTED_REGIONS_MAX);
    let transactions = [transactions(view), contended_keys(view)].join("\n");
    let tables = [stores(view), calls(view), transactions, regions, operators(view), clients(view)];
    status + "\n" + &tables.join("\n")
}

/// The names and values of the most important figures: a line for calls, and one for transactions.
pub(super) fn headlines(view: &View) -> [[(&'static str, String); 5]; 2] {
    let of_transactions = |figure: fn(Transactions) -> f64| rate(view.transactions.map(figure));
    let [p50, p99, _] = latencies(view.transactions.and_then(|it| it.latency_us));
    let transactions = [
        ("commits/s", of_transactions(|it| it.commits)),
        ("p50", p50),
        ("p99", p99),
        ("conflicts/s", of_transactions(|it| it.conflicts)),
        ("waits/s", of_transactions(|it| it.lock_waits)),
    ];
    [headline_of_calls(view), transactions]
}

fn headline_of_calls(view: &View) -> [(&'static str, String); 5] {
    let [p50, p99, p999] = latencies(view.latency_us);
    let regions = view.regions.len().to_string();
    [
        ("calls/s", rate(view.rate)),
        ("p50", p50),
        ("p99", p99),
        ("p99.9", p999),
        ("regions", regions),
    ]
}

fn stores(view: &View) -> String {
    let headings = ["store", "state", "calls/s", "forwarded/s", "leads", "cores", "labels"];
    let mut table = Table::new(&headings);
    for store in &view.stores {
        let cores: Vec<_> = store.cores.iter().map(|core| percent(core.busy)).collect();
        table.row(vec![
            store.id.to_string(),
            store.state.clone(),
            rate(store.rate),
            rate(store.forwarded),
            store.leads.to_string(),
            cores.join(" "),
            store.labels.join(","),
        ]);
    }
    table.text()
}

pub(super) fn calls(view: &View) -> String {
    let mut table = Table::new(&["call", "calls/s", "p50", "p99", "p99.9", "total"]);
    for kind in &view.kinds {
        let [p50, p99, p999] = latencies(kind.latency_us);
        table.row(vec![kind.name.clone(), rate(kind.rate), p50, p99, p999, kind.total.to_string()]);
    }
    table.text()
}

pub(super) fn transactions(view: &View) -> String {
    let headings =
        ["commits/s", "aborts/s", "conflicts/s", "retries/s", "lock waits/s", "deadlocks/s"];
    let mut table = Table::new(&headings);
    let rates = view.transactions.map_or([None; 6], |it| {
        [it.commits, it.aborts, it.conflicts, it.retries, it.lock_waits, it.deadlocks].map(Some)
    });
    table.row(rates.map(rate).into());
    table.text()
}

pub(super) fn contended_keys(view: &View) -> String {
    let mut table = Table::new(&["conflicts", "lock waits", "waited", "contended key"]);
    for contended in &view.contended_keys {
        table.row(vec![
            contended.conflicts.to_string(),
            contended.lock_waits.to_string(),
            micros(Some(1e6 * contended.waited_seconds)),
            known(contended.key.clone()),
        ]);
    }
    table.text()
}

/// The busiest regions.
pub(super) fn regions(view: &View, count_max: usize) -> String {
    let busy = |region: &Region| region.load.as_ref().map_or(0.0, |load| load.busy);
    let mut regions: Vec<_> = view.regions.iter().collect();
    regions.sort_by(|left, right| busy(right).total_cmp(&busy(left)));
    let headings = ["region", "store/core", "load", "reads/s", "writes/s", "size", "from"];
    let mut table = Table::new(&headings);
    for region in regions.into_iter().take(count_max) {
        let load = region.load.as_ref();
        let hot_key = load.and_then(|load| load.hot_key.as_ref());
        table.row(vec![
            region.id.to_string(),
            known(region.store.map(|store| format!("{store}/{}", region.core))),
            percent(load.map(|load| load.busy)),
            rate(load.map(|load| load.reads)),
            rate(load.map(|load| load.writes)),
            bytes(region.bytes),
            known(region.start.clone()),
            hot_key.map_or_default(|key| format!("hot key {key}")),
        ]);
    }
    table.text()
}

/// The busiest connections of clients.
pub(super) fn clients(view: &View) -> String {
    let headings = ["client", "user", "name", "calls/s", "bytes/s", "in flight", "memory", "id"];
    let mut table = Table::new(&headings);
    for client in &view.clients {
        table.row(vec![
            known(client.address.clone()),
            known(client.user.clone()),
            known(client.name.as_deref().map(shortened)),
            client.calls_per_s.to_string(),
            bytes(client.bytes_per_s),
            client.calls_in_flight.to_string(),
            bytes(client.memory_bytes),
            client.id.clone(),
        ]);
    }
    table.text()
}

/// One long name must not push the figures of all clients off the screen.
fn shortened(name: &str) -> String {
    match name.char_indices().nth(NAME_CHARACTERS_MAX) {
        Some((end, _)) => format!("{}...", &name[..end]),
        None => name.to_owned(),
    }
}

pub(super) fn operators(view: &View) -> String {
    if view.scheduler.is_none() {
        return "the operators are not known\n".to_owned();
    }
    let mut table = Table::new(&["operator", "region", "from", "to", "age", "state"]);
    for operator in &view.operators {
        table.row(vec![
            operator.reason.clone(),
            operator.region.to_string(),
            operator.from.clone(),
            operator.to.clone(),
            format!("{}s", operator.age_seconds),
            if operator.ending.is_empty() { "runs".to_owned() } else { operator.ending.clone() },
        ]);
    }
    table.text()
}

pub(in crate::commands) fn bytes(count: u64) -> String {
    scaled(float(count), 1024.0, &["B", "K", "M", "G"])
}

pub(super) fn rate(rate: Option<f64>) -> String {
    known(rate.map(|rate| format!("{rate:.0}")))
}

pub(super) fn percent(share: Option<f64>) -> String {
    known(share.map(|share| scaled(100.0 * share, 1.0, &["%"])))
}

pub(super) fn micros(time: Option<f64>) -> String {
    known(time.map(|time| scaled(time, 1000.0, &["us", "ms", "s"])))
}

fn latencies(of: Option<Percentiles>) -> [String; 3] {
    of.map_or([None; 3], |of| [of.p50, of.p99, of.p999].map(Some)).map(micros)
}

fn scaled(value: f64, base: f64, units: &[&str]) -> String {
    match units {
        [_, larger @ ..] if value >= base && !larger.is_empty() => {
            scaled(value / base, base, larger)
        }
        _ => format!("{value:.*}{}", usize::from(value > 0.0 && value < 9.95), units[0]),
    }
}

fn known(text: Option<String>) -> String {
    text.unwrap_or_else(|| "-".to_owned())
}
