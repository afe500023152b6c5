"use strict";
// The page of one run.

function runTiles(run) {
  const all = run.latency_us.all;
  const shown = [
    ["operations a second", count(run.operations_per_second)],
    ...["p50", "p99", "p99.9", "max"].filter((name) => hasEnough(all.calls, name))
      .map((name) => [name, figure(all, name)]),
    ["errors", count(run.errors), run.errors > 0],
  ];
  tiles(shown);
}

function latencyRow(name, latency) {
  return [name, count(latency.calls), ...PERCENTILES.map((which) => figure(latency, which))];
}

// The kinds of calls, with `all` first where there are several.
function kindsOf(run) {
  const kinds = Object.keys(run.latency_us).filter((kind) => kind !== "all");
  const answered = kinds.filter((kind) => kind !== "failed");
  return answered.length > 1 ? ["all", ...kinds] : kinds;
}

function sectionPercentiles(run) {
  const isOpen = Object.keys(run.service_time_us).length > 0;
  const text = isOpen
    ? "Latency counts from when a call was due. Service time, dashed, counts from when it was sent."
    : "How long the given share of the calls took at most. " + DEFAULT_TEXT;
  const made = hasRates(run)
    ? section("All rates together", "These percentiles hold for none of the rates. " + text)
    : section("Latency by percentile", text);
  const curves = [];
  const kinds = kindsOf(run).filter((kind) => kind !== "all");
  kinds.forEach((kind) => {
    const stroke = () => colourOf(run, kind);
    curves.push({ name: kind, points: run.latency_us[kind].percentiles, stroke });
    const service = run.service_time_us[kind];
    if (!service) return;
    const name = kind + ", service time";
    curves.push({ name, points: service.percentiles, dash: [6, 5], stroke });
  });
  drawPercentiles(plot(made), curves);
  const rows = kindsOf(run).map((kind) => latencyRow(kind, run.latency_us[kind]));
  Object.entries(run.service_time_us).forEach(([kind, latency]) =>
    rows.push(latencyRow(kind + ", service time", latency)),
  );
  made.append(table(["calls", "number", ...PERCENTILES], rows));
}

function sectionOverTime(run) {
  const { start_seconds: starts } = run.timeline;
  const made = section("Latency over time", "Percentiles of the calls answered in each interval.");
  const names = kindsOf(run);
  let place;
  const choose = choices(made, names, (kind) => {
    const series = OVER_TIME.map((name) => ({ name, values: overTime(run.timeline, kind, name) }));
    series.palette = "--ramp";
    drawOverTime(place, starts, series, "µs");
  });
  place = plot(made);
  choose(names[0]);
}

function sectionHeat(run) {
  const text = "How many calls took how long: the stronger the colour, the more.";
  const made = section("Latency over time, every call", text);
  const readout = element("p", { class: "readout" }, "Point at the map to read it.");
  const place = plot(made);
  made.append(readout);
  drawHeat(place, readout, run.timeline);
}

// The planned rate at each time, in calls.
function plannedCalls(run, starts) {
  const rate = (start) =>
    run.steps?.findLast((step) => step.start_seconds <= start + 0.001)?.rate ?? run.rate[0];
  return starts.map((start) => rate(start) / run.batch);
}

function sectionThroughput(run) {
  const { start_seconds: starts, kinds } = run.timeline;
  const text = run.batch > 1 ? `One call carries ${run.batch} operations.` : "";
  const made = section("Calls a second", text);
  const names = kindsOf(run);
  const series = names.map((name) => {
    const stroke = () => colourOf(run, name);
    return { name, values: kinds[name].calls_per_second, stroke };
  });
  if (run.rate.length > 0) {
    const stroke = () => colours("--text-2")[0];
    series.push({ name: "planned", values: plannedCalls(run, starts), dash: [6, 5], stroke });
  }
  drawOverTime(plot(made), starts, series, "a second");
}

function sectionErrors(run) {
  if (run.errors === 0) return;
  const made = section("Errors", "Calls that failed are not among the latencies above.");
  const rows = Object.entries(run.errors_by_kind).map(([kind, number]) => [kind, count(number)]);
  made.append(table(["error", "calls"], rows));
}

function showRun(run) {
  const started = run.started.replace("T", " ").replace("Z", " UTC");
  main.replaceChildren(
    element("h1", {}, run.name),
    element("p", {}, `${started}. The calls went ${run.route_text}.`),
    element("code", {}, commandOf(run)),
  );
  if (hasRates(run)) rateTiles(run);
  else runTiles(run);
  const warnings = [
    run.interrupted && `The run was interrupted after ${seconds(run.seconds)}.`,
    !run.search && run.missed_rate && "The run missed its planned rate.",
    !run.search && run.missed > 0 && `${count(run.missed)} operations were due and not sent.`,
    run.other_value_size_bytes != null &&
      `It used existing records of ${run.other_value_size_bytes} bytes, not of its --value-size.`,
    ...(run.warnings ?? []),
  ];
  if (hasRates(run)) sectionRates(run);
  notices("Warnings", warnings.filter(Boolean));
  sectionTransactions("rate", transactionParts(run));
  noticeSlowSpans([run]);
  if (kindsOf(run).length > 0) {
    if (!hasRates(run)) sectionPercentiles(run);
    sectionLimits([run]);
    sectionStores([run]);
    sectionOverTime(run);
    sectionHeat(run);
    sectionThroughput(run);
    if (hasRates(run)) sectionPercentiles(run);
  }
  sectionErrors(run);
  sectionRun(run);
}
