"use strict";
// The page of several runs.

// Series of all runs, over the times of all of them.
function aligned(runs, values) {
  const starts = [...new Set(runs.flatMap((run) => run.timeline.start_seconds))];
  starts.sort((a, b) => a - b);
  const series = runs.map((run) => {
    const column = values(run);
    const own = new Map(run.timeline.start_seconds.map((start, at) => [start, column?.[at]]));
    return { name: run.name, values: starts.map((start) => own.get(start)) };
  });
  return [starts, series];
}

// The rates of a row. Percentiles of several rates together hold for none of them.
function partsOf(row) {
  return row.steps.length > 0 ? row.steps : [row];
}

function withSteps(rows) {
  return rows.flatMap((row) => [row, ...row.steps]);
}

function sectionChanges(rows) {
  const text = `Changes are against ${rows[0].run}. Each of several rates is compared by itself.`;
  const shown = ["p50", "p99"];
  const lines = withSteps(rows).map((row) => [
    row.run,
    lost(row.errors),
    lost(row.missed),
    count(row.operations_per_second),
    change(row.change_percent?.operations_per_second),
    ...shown.flatMap((which) => [
      row.steps.length > 0 ? "" : figure(row.latency_us.all, which),
      hasEnough(row.compared_calls, which) ? change(row.change_percent?.[which]) : "",
    ]),
  ]);
  const compared = ["operations a second", ...shown].flatMap((name) => [name, "change"]);
  const made = section("Throughput, errors and change", text);
  made.append(table(["run", "errors", "missed", ...compared], lines));
}

// A curve for each run, or for each of its rates. The last row has the merged runs.
function sectionCurves(runs, rows) {
  const kinds = [...new Set(["all", ...runs.flatMap(kindsOf)])];
  const parts = rows.slice(0, -1).flatMap(partsOf);
  const made = section("Latency by percentile");
  let place;
  const chooseKind = choices(made, kinds, (kind) => {
    const points = ({ latency_us: by }) => (by[kind]?.calls > 0 ? by[kind].percentiles : []);
    drawPercentiles(place, parts.map((part) => ({ name: part.run, points: points(part) })));
  });
  place = plot(made);
  chooseKind(kinds[0]);
  const lines = rows.flatMap(partsOf).map((row) => latencyRow(row.run, row.latency_us.all));
  made.append(table(["run", "calls", ...PERCENTILES], lines));
}

function showComparison({ name, runs, rows, warnings, verdict }) {
  main.replaceChildren(
    element("h1", {}, name),
    element("p", {}, `${runs.length} ${runs.length === 1 ? "run" : "runs"}. ${DEFAULT_TEXT}`),
  );
  notices("Failed checks", [...verdict.failed, ...verdict.unchecked], true);
  notices("Warnings", warnings);
  if (runs.some(hasRates)) sectionComparedRates(runs, rows);
  sectionChanges(rows);
  sectionTransactions("run", rows.flatMap(partsOf).map((row) => ({
    name: row.run,
    transactions: row.transactions,
    latencies: row.latency_us,
  })));
  noticeSlowSpans(runs);
  sectionCurves(runs, rows);
  sectionLimits(runs);

  const latency = section("Latency over time", "Of all answered calls in each interval.");
  let place;
  const choosePercentile = choices(latency, OVER_TIME, (which) => {
    drawOverTime(place, ...aligned(runs, (run) => overTime(run.timeline, "all", which)), "µs");
  });
  place = plot(latency);
  choosePercentile("p99");

  const rate = aligned(runs, (run) => run.timeline.kinds.all?.calls_per_second);
  drawOverTime(plot(section("Calls a second")), ...rate, "a second");
  sectionStores(runs);

  // A log alone has no settings.
  const described = runs.filter((run) => run.command);
  if (described.length > 0) sectionDifferences(described);
}
