// The headline figures, and the tables of transactions, regions, calls, clients and operators.

import { byId, element, swatch, table } from "./elements.js";
import * as format from "./format.js";

const REGIONS_MAX = 8;
const CLIENTS_MAX = 8;

const sum = (values) => values.reduce((total, value) => total + value, 0);

export function drawHeadline({ rate, forwarded, latency_us: latency, stores, regions }) {
  const cores = stores.flatMap((store) => store.cores);
  const busy = cores.map((core) => core.busy).filter((share) => share != null);
  const [most, mean] = busy.length ? [Math.max(...busy), sum(busy) / busy.length] : [];
  const up = stores.filter((store) => store.state !== "down").length;
  const total = (rows, field) => sum(rows.map((row) => row[field]));
  const figures = [
    ["Calls a second", format.count(rate), `${format.count(forwarded)} forwarded`],
    ["Median latency", format.micros(latency?.p50), "of one call"],
    ["99th percentile", format.micros(latency?.p99), `p99.9 ${format.micros(latency?.p999)}`],
    ["Busiest core", format.percent(most), `mean ${format.percent(mean)}`],
    ["Regions", format.count(regions.length), format.bytes(total(regions, "bytes"))],
    ["Stores up", `${up} of ${stores.length}`, format.counted(cores.length, "core")],
  ];
  drawFigures("headline", figures);
}

/** The card appears with the first transaction, and then stays. */
export function drawTransactions({ transactions: rates, contended_keys: keys, shows_keys: shown }) {
  if (rates?.commits || rates?.aborts || keys.length) byId("transactions").hidden = false;
  const latency = rates?.latency_us;
  const tries = rates?.commits + rates?.aborts;
  const share = format.percent(tries ? rates.conflicts / tries : null);
  drawFigures("txn-headline", [
    ["Commits a second", format.count(rates?.commits), `${format.count(rates?.aborts)} aborts`],
    ["Median transaction", format.micros(latency?.p50), "with all its tries"],
    ["99th percentile", format.micros(latency?.p99), `p99.9 ${format.micros(latency?.p999)}`],
    ["Conflicts a second", format.count(rates?.conflicts), `${share} of all tries`],
    ["Retries a second", format.count(rates?.retries), "tries after the first"],
    [
      "Lock waits a second",
      format.count(rates?.lock_waits),
      `${format.count(rates?.deadlocks)} deadlocks`,
    ],
  ]);
  const columns = [
    ["key", (it) => it.key ?? "hidden", "text"],
    ["conflicts", (it) => format.count(it.conflicts)],
    ["lock waits", (it) => format.count(it.lock_waits)],
    ["waited", (it) => format.micros(1e6 * it.waited_seconds)],
  ];
  byId("contended-note").textContent = shown ? "last minutes" : "see pinion cluster contention";
  byId("contended").replaceChildren(table(columns, keys, "No key is contended."));
}

function drawFigures(id, figures) {
  byId(id).replaceChildren(...figures.map(([name, value, note]) => {
    const figure = element("dd", "", element("b", "", value), element("small", "", note));
    return element("div", "", element("dt", "", name), figure);
  }));
}

export function drawRegions(regions, showsKeys, shade) {
  const busy = (region) => region.load?.busy ?? 0;
  const busiest = [...regions].sort((a, b) => busy(b) - busy(a)).slice(0, REGIONS_MAX);
  const hasHotKey = busiest.some((it) => it.load?.hot_key != null);
  const columns = [
    ["region", (it) => element("span", "", swatch(shade(busy(it))), it.id), "text"],
    [showsKeys ? "from" : "zone", (it) => it.start ?? it.zone, "text"],
    ["load", (it) => format.percent(it.load?.busy)],
    ["reads/s", (it) => format.count(it.load?.reads)],
    ["writes/s", (it) => format.count(it.load?.writes)],
    ["size", (it) => format.bytes(it.bytes)],
    ["store", (it) => it.store ?? "–"],
    ["core", (it) => (it.store == null ? "–" : it.core)],
    ...(hasHotKey ? [["hot key", (it) => it.load?.hot_key, "text"]] : []),
  ];
  byId("regions").replaceChildren(table(columns, busiest, "No region matches."));
}

export function drawKinds({ kinds }) {
  const columns = [
    ["call", (it) => it.name, "text"],
    ["calls/s", (it) => format.count(it.rate)],
    ["p50", (it) => format.micros(it.latency_us?.p50)],
    ["p99", (it) => format.micros(it.latency_us?.p99)],
    ["total", (it) => format.count(it.total)],
  ];
  byId("kinds").replaceChildren(table(columns, kinds, "No store reports its calls."));
}

export function drawClients({ clients, client_count: count }) {
  const columns = [
    ["address", (it) => it.address ?? "–", "text"],
    ["user", (it) => it.user ?? "–", "text"],
    ["name", (it) => element("bdi", "", it.name ?? "–"), "text"],
    ["calls/s", (it) => format.count(it.calls_per_s)],
    ["bytes/s", (it) => format.bytes(it.bytes_per_s)],
    ["in flight", (it) => format.count(it.calls_in_flight)],
    ["memory", (it) => format.bytes(it.memory_bytes)],
    ["priority", (it) => (it.is_low_priority ? "low" : "normal")],
    ["age", (it) => format.age(it.age_seconds)],
    ["store", (it) => it.store],
    ["core", (it) => it.core],
    ["id", (it) => it.id],
  ];
  const busiest = clients.slice(0, CLIENTS_MAX);
  byId("clients-count").textContent = format.counted(count, "connection");
  byId("clients").replaceChildren(table(columns, busiest, "No client is connected."));
}

export function drawOperators({ operators, scheduler }) {
  const tone = ({ ending }) => ({ "": "warning", done: "good" })[ending] ?? "";
  const columns = [
    ["region", (it) => it.region, "text"],
    ["reason", (it) => it.reason, "text"],
    ["stores (* leads)", (it) => `${it.from} → ${it.to}`, "text"],
    ["began", (it) => `${format.age(it.age_seconds)} ago`],
    ["state", (it) => element("span", `pill ${tone(it)}`, it.ending || "runs")],
  ];
  const running = operators.filter((it) => !it.ending).length;
  const none = scheduler == null ? "Not known: the scheduler does not answer." : "Nothing moves.";
  byId("operators-count").textContent = scheduler == null ? "" : `${running} under way`;
  byId("operators").replaceChildren(table(columns, operators, none));
}
