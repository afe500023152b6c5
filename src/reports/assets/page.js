"use strict";
// Draws the page from the element `data`, which holds what summary.json holds: one run, or several
// that are compared. Latencies are microseconds.

const data = JSON.parse(document.getElementById("data").textContent);
const main = document.querySelector("main");
const DEFAULT_TEXT = "Drag over a plot to zoom in; a double click zooms out.";
const PERCENTILES = ["p50", "p90", "p99", "p99.9", "p99.99", "max"];
const OVER_TIME = ["p50", "p99", "p99.9", "max"];
// Steps of the lists of percentiles for each further nine.
const STEPS_PER_NINE = 10;
const HEIGHT = 320;

// ---- words and numbers

function digits(number) {
  const places = number < 10 ? 2 : number < 100 ? 1 : 0;
  return String(Number(number.toFixed(places)));
}

function time(us) {
  if (us == null) return "–";
  if (us < 1000) return digits(us) + " µs";
  if (us < 1e6) return digits(us / 1e3) + " ms";
  return digits(us / 1e6) + " s";
}

// A histogram without calls has no percentiles.
function figure(latency, which) {
  return time(latency.calls > 0 ? latency[which] : null);
}

function count(number) {
  return number == null ? "–" : Math.round(number).toLocaleString("en-US");
}

function change(percent) {
  return percent == null ? "" : (percent < 0 ? "" : "+") + percent.toFixed(1) + " %";
}

function short(number) {
  return number.toLocaleString("en-US", { notation: "compact", maximumFractionDigits: 1 });
}

function percentile(nines) {
  if (nines === 0) return "0 %";
  const percent = 100 - 100 / 10 ** nines;
  return Number(percent.toFixed(Math.max(0, Math.round(nines) - 1))) + " %";
}

// ---- elements

function element(name, attributes, ...children) {
  const made = document.createElement(name);
  Object.entries(attributes ?? {}).forEach(([key, value]) => made.setAttribute(key, value));
  made.append(...children);
  return made;
}

function section(title, text) {
  const made = element("section", {}, element("h2", {}, title));
  if (text) made.append(element("p", {}, text));
  main.append(made);
  return made;
}

function notices(title, lines, isBad) {
  if (lines.length === 0) return;
  const made = section(title);
  made.className = isBad ? "notices bad" : "notices";
  made.append(element("ul", {}, ...lines.map((line) => element("li", {}, line))));
}

// A count of failed or missed calls, which stands out unless it is 0.
function lost(number) {
  return number > 0 ? element("b", { class: "bad" }, count(number)) : count(number);
}

function table(headings, rows) {
  const row = (cells) => element("tr", {}, ...cells);
  const head = row(headings.map((heading) => element("th", { scope: "col" }, heading)));
  const body = rows.map(([first, ...others]) =>
    row([element("th", { scope: "row" }, first), ...others.map((cell) => element("td", {}, cell))]),
  );
  const made = element("table", { class: "figures" });
  made.append(element("thead", {}, head), element("tbody", {}, ...body));
  return element("div", { class: "wide" }, made);
}

function definitions(entries) {
  const shown = entries.filter(([, value]) => value != null && value !== "");
  const rows = shown.flatMap(([name, value]) => [
    element("dt", {}, name),
    element("dd", {}, String(value)),
  ]);
  return element("dl", {}, ...rows);
}

// Buttons of which one is pressed; `choose` is called with its name. Returns a function that
// presses one.
function choices(host, names, choose) {
  const buttons = names.map((name) => element("button", { type: "button" }, name));
  const press = (chosen) => {
    buttons.forEach((button) => button.setAttribute("aria-pressed", button === chosen));
    choose(chosen.textContent);
  };
  buttons.forEach((button) => button.addEventListener("click", () => press(button)));
  if (names.length > 1) host.append(element("div", { class: "choices" }, ...buttons));
  return (name) => press(buttons[names.indexOf(name)]);
}

// ---- plots

function colours(name) {
  const style = getComputedStyle(document.documentElement);
  return style.getPropertyValue(name).split(",").map((colour) => colour.trim());
}

const plots = [];

// A place for a plot, which `make(width)` draws: again when the theme changes.
function plot(host) {
  const frame = element("div", { class: "plot" });
  const numbers = element("details", {}, element("summary", {}, "Show the numbers"));
  host.append(frame, numbers);
  const place = {
    drawn: null,
    make: null,
    draw(make) {
      place.make = make ?? place.make;
      place.drawn?.destroy();
      const { options, values, headings } = place.make();
      // The last label of the lower axis stands beyond the plot's corner.
      const size = { width: frame.clientWidth, height: HEIGHT, padding: [8, 28, 0, 0] };
      place.drawn = new uPlot({ ...size, ...options }, values, frame);
      numbers.hidden = !headings;
      if (!headings || !make) return;
      const rows = values[0].map((_, row) => values.map((column) => String(column[row] ?? "")));
      numbers.replaceChildren(numbers.firstChild, table(headings, rows));
    },
  };
  const resize = () => {
    const width = frame.clientWidth;
    if (place.drawn && place.drawn.width !== width) place.drawn.setSize({ width, height: HEIGHT });
  };
  new ResizeObserver(() => requestAnimationFrame(resize)).observe(frame);
  plots.push(place);
  return place;
}

function axis(more) {
  return {
    stroke: colours("--text-2")[0],
    grid: { stroke: colours("--grid")[0], width: 1 },
    ticks: { show: false },
    font: "12px system-ui, sans-serif",
    ...more,
  };
}

// The colour of a kind of calls, the same in every plot.
function colourOf(run, kind) {
  if (kind === "all") return colours("--text")[0];
  const kinds = Object.keys(run.latency_us).filter((other) => other !== "all");
  const palette = colours("--series");
  return palette[kinds.indexOf(kind) % palette.length];
}

// Logarithmic, and no wider than the values need.
function latencyScale() {
  const range = (_, min, max) => {
    if (min == null || !(max > 0)) return [100, 10000];
    const [low, high] = uPlot.rangeLog(min, max, 10, false);
    return low < high ? [low, high] : [low / 10, high * 10];
  };
  return { distr: 3, log: 10, range };
}

function latencyAxis(more) {
  const values = (_, splits) => splits.map((us) => (us == null ? "" : time(us)));
  return axis({ scale: "y", size: 62, values, ...more });
}

function lines(series, value, palette, points) {
  return series.map(({ name, dash, stroke }, place) => ({
    label: name,
    stroke: stroke ?? palette[place % palette.length],
    width: 2,
    dash,
    points,
    spanGaps: false,
    value: (_, shown) => value(shown),
  }));
}

// Latency by percentile. Every curve is a list of [percentile, latency].
function drawPercentiles(place, curves) {
  const steps = Math.max(...curves.map((curve) => curve.points.length));
  const x = Array.from({ length: steps }, (_, step) => step / STEPS_PER_NINE);
  const values = [x, ...curves.map(({ points }) => x.map((_, step) => points[step]?.[1] ?? null))];
  const splits = [0, Math.log10(2), 1, 2, 3, 4, 5, 6, 7, 8, 9];
  const options = () => ({
    scales: { x: { time: false }, y: latencyScale() },
    axes: [
      axis({
        size: 32,
        splits: () => splits.filter((nines) => nines <= x[x.length - 1]),
        values: (_, shown) => shown.map((nines) => (nines === 0 ? "" : percentile(nines))),
      }),
      latencyAxis(),
    ],
    series: [
      { label: "percentile", value: (_, nines) => (nines == null ? "–" : percentile(nines)) },
      ...lines(curves, time, colours("--series"), { show: false }),
    ],
  });
  const headings = ["nines", ...curves.map(({ name }) => name + " (µs)")];
  place.draw(() => ({ options: options(), values, headings }));
}

function seconds(at) {
  return at == null ? "–" : digits(at) + " s";
}

// Series over time; each has a name and its values.
function drawOverTime(place, starts, series, unit) {
  const isLatency = unit === "µs";
  const options = () => ({
    scales: {
      x: { time: false },
      y: isLatency ? latencyScale() : { range: (_, __, max) => [0, Math.max(max * 1.05, 1)] },
    },
    axes: [
      axis({ size: 32, values: (_, splits) => splits.map(seconds) }),
      isLatency ? latencyAxis() : axis({ size: 62, values: (_, all) => all.map(short) }),
    ],
    series: [
      { label: "time", value: (_, at) => seconds(at) },
      ...lines(series, isLatency ? time : count, colours(series.palette ?? "--series")),
    ],
  });
  const headings = ["start (s)", ...series.map(({ name }) => `${name} (${unit})`)];
  const values = [starts, ...series.map((one) => one.values)];
  place.draw(() => ({ options: options(), values, headings }));
}

// How many calls took how long, in each column of time.
function drawHeat(place, readout, timeline) {
  const { from_us: from, rows_per_decade: perDecade, calls } = timeline.heat;
  const starts = timeline.start_seconds;
  const end = (column) => starts[column] + timeline.seconds[column];
  const edge = (row) => from * 10 ** (row / perDecade);
  const rows = calls[0]?.length ?? 0;
  const most = Math.max(1, ...calls.flat());
  const cells = (u) => {
    const shades = colours("--heat");
    u.ctx.save();
    calls.forEach((column, at) => {
      const left = Math.round(u.valToPos(starts[at], "x", true));
      const right = Math.round(u.valToPos(end(at), "x", true));
      column.forEach((number, row) => {
        if (number === 0) return;
        const top = Math.round(u.valToPos(edge(row + 1), "y", true));
        const bottom = Math.round(u.valToPos(edge(row), "y", true));
        const shade = (Math.log(number) / Math.log(most + 1)) * shades.length;
        u.ctx.fillStyle = shades[Math.min(shades.length - 1, Math.floor(shade))];
        u.ctx.fillRect(left, top, Math.max(1, right - left), bottom - top);
      });
    });
    u.ctx.restore();
  };
  const point = (u) => {
    const at = u.posToVal(u.cursor.left, "x");
    const column = starts.findLastIndex((start) => start <= at);
    const row = Math.floor(Math.log10(u.posToVal(u.cursor.top, "y") / from) * perDecade);
    const number = u.cursor.left < 0 ? null : calls[column]?.[row];
    readout.textContent =
      number == null
        ? "Point at the map to read it."
        : `${seconds(starts[column])} to ${seconds(end(column))}: ${count(number)} calls took ` +
          `${time(edge(row))} to ${time(edge(row + 1))}`;
  };
  const last = starts.length - 1;
  const tens = Array.from({ length: 12 }, (_, power) => 10 ** (power - 2));
  const isShown = (us) => us >= edge(0) * 0.999 && us <= edge(rows) * 1.001;
  const splits = () => tens.flatMap((ten) => [ten, 3 * ten]).filter(isShown);
  const options = () => ({
    scales: {
      x: { time: false, range: () => [0, last < 0 ? 1 : end(last)] },
      y: { distr: 3, log: 10, range: () => [edge(0), edge(rows)] },
    },
    cursor: { drag: { x: false, y: false }, points: { show: false } },
    legend: { show: false },
    axes: [axis({ size: 32, values: (_, splits) => splits.map(seconds) }), latencyAxis({ splits })],
    series: [{}, { paths: () => null, points: { show: false } }],
    hooks: { drawAxes: [cells], setCursor: [point] },
  });
  place.draw(() => ({ options: options(), values: [starts, starts.map(() => edge(0))] }));
}

// ---- one run

function tiles(run) {
  const all = run.latency_us.all;
  const shown = [
    ["operations a second", count(run.operations_per_second)],
    ...["p50", "p99", "p99.9", "max"].map((name) => [name, figure(all, name)]),
    ["errors", count(run.errors), run.errors > 0],
  ];
  const made = shown.map(([name, value, isBad]) =>
    element("div", { class: isBad ? "tile bad" : "tile" },
      element("span", {}, name), element("b", {}, value)),
  );
  main.append(element("div", { class: "tiles" }, ...made));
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
  const isOpen = run.rate.length > 0;
  const text = isOpen
    ? "Latency counts from when a call was due. Service time, dashed, counts from when it was sent."
    : "How long the given share of the calls took at most. " + DEFAULT_TEXT;
  const made = section("Latency by percentile", text);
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
  const { start_seconds: starts, kinds } = run.timeline;
  const made = section("Latency over time", "Percentiles of the calls answered in each interval.");
  const names = kindsOf(run);
  let place;
  const choose = choices(made, names, (kind) => {
    const series = OVER_TIME.map((name) => ({ name, values: kinds[kind][name] }));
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
  if (!run.steps) return;
  const rows = run.steps.map((step) => [
    count(step.rate),
    count(step.calls_per_second * run.batch),
    lost(step.errors),
    lost(step.missed),
    ...PERCENTILES.map((which) => figure(step.latency_us, which)),
  ]);
  const headings = ["planned operations a second", "answered", "errors", "missed"];
  made.append(table([...headings, ...PERCENTILES], rows));
}

function sectionErrors(run) {
  if (run.errors === 0) return;
  const made = section("Errors", "Calls that failed are not among the latencies above.");
  const rows = Object.entries(run.errors_by_kind).map(([kind, number]) => [kind, count(number)]);
  made.append(table(["error", "calls"], rows));
}

function settings(run) {
  return [
    ["interface", run.interface],
    ["workload", run.workload],
    ["records", count(run.records)],
    ["value", run.value_size_bytes + " bytes"],
    ["distribution", run.distribution],
    ["threads", run.threads ?? 1],
    ["connections", run.connections],
    ["calls in flight on each", run.depth],
    ["operations in a call", run.batch],
    ["planned rate", run.rate.length > 0 ? run.rate.map(count).join(", ") : "closed loop"],
    ["seed", run.seed],
    ["measured", digits(run.seconds) + " s"],
    ["not found", count(run.not_found)],
    ["told to come back later", count(run.busy)],
  ];
}

function machine(run) {
  const { machine: client, stores } = run;
  const store = ({ store: id, version, cores }) => `store ${id}: ${version}, ${cores ?? "?"} cores`;
  return [
    ["processor", client.processor],
    ["processors", client.processors],
    ["memory", digits(client.memory_bytes / 2 ** 30) + " GiB"],
    ["system", client.system],
    ["kernel", client.kernel],
    ["pinion", `${client.pinion}, ${client.build} build`],
    ["stores", stores.map(store).join("; ")],
  ];
}

function sectionRun(run) {
  const made = section("What was run", "The machine is the client's.");
  const lists = element("div", { class: "columns" });
  lists.append(definitions(settings(run)), definitions(machine(run)));
  made.append(lists);
}

function showRun(run) {
  main.replaceChildren(
    element("h1", {}, run.name),
    element("p", {}, run.started.replace("T", " ").replace("Z", " UTC")),
    element("code", {}, run.command.join(" ")),
  );
  tiles(run);
  const warnings = [
    run.interrupted && `The run was interrupted after ${seconds(run.seconds)}.`,
    run.missed_rate && "The run missed its planned rate.",
    run.missed > 0 && `${count(run.missed)} operations were due and not sent.`,
    run.other_value_size_bytes != null &&
      `It used existing records of ${run.other_value_size_bytes} bytes, not of its --value-size.`,
  ];
  notices("Warnings", warnings.filter(Boolean));
  if (kindsOf(run).length > 0) {
    sectionPercentiles(run);
    sectionOverTime(run);
    sectionHeat(run);
    sectionThroughput(run);
  }
  sectionErrors(run);
  sectionRun(run);
}

// ---- several runs

// Series of all runs, over the times of all of them.
function aligned(runs, values) {
  const starts = [...new Set(runs.flatMap((run) => run.timeline.start_seconds))];
  starts.sort((a, b) => a - b);
  const series = runs.map((run) => {
    const own = new Map(run.timeline.start_seconds.map((start, at) => [start, values(run)?.[at]]));
    return { name: run.name, values: starts.map((start) => own.get(start)) };
  });
  return [starts, series];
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
      figure(row.latency_us.all, which),
      change(row.change_percent?.[which]),
    ]),
  ]);
  const compared = ["operations a second", ...shown].flatMap((name) => [name, "change"]);
  const made = section("Throughput, errors and change", text);
  made.append(table(["run", "errors", "missed", ...compared], lines));
}

// A curve for each run, or for each of its rates. The last row has the merged runs.
function sectionCurves(runs, rows) {
  const kinds = [...new Set(["all", ...runs.flatMap(kindsOf)])];
  const parts = rows.slice(0, -1).flatMap((row) => (row.steps.length > 0 ? row.steps : [row]));
  const made = section("Latency by percentile");
  let place;
  const chooseKind = choices(made, kinds, (kind) => {
    const points = ({ latency_us: by }) => (by[kind]?.calls > 0 ? by[kind].percentiles : []);
    drawPercentiles(place, parts.map((part) => ({ name: part.run, points: points(part) })));
  });
  place = plot(made);
  chooseKind(kinds[0]);
  const lines = withSteps(rows).map((row) => latencyRow(row.run, row.latency_us.all));
  made.append(table(["run", "calls", ...PERCENTILES], lines));
}

function showComparison({ name, runs, rows, warnings, verdict }) {
  main.replaceChildren(
    element("h1", {}, name),
    element("p", {}, `${runs.length} ${runs.length === 1 ? "run" : "runs"}. ${DEFAULT_TEXT}`),
  );
  notices("Failed checks", [...verdict.failed, ...verdict.unchecked], true);
  notices("Warnings", warnings);
  sectionChanges(rows);
  sectionCurves(runs, rows);

  const latency = section("Latency over time", "Of all answered calls in each interval.");
  let overTime;
  const choosePercentile = choices(latency, OVER_TIME, (which) => {
    drawOverTime(overTime, ...aligned(runs, (run) => run.timeline.kinds.all?.[which]), "µs");
  });
  overTime = plot(latency);
  choosePercentile("p99");

  const rate = aligned(runs, (run) => run.timeline.kinds.all?.calls_per_second);
  drawOverTime(plot(section("Calls a second")), ...rate, "a second");

  // A log alone has no settings.
  const described = runs.filter((run) => run.command);
  if (described.length > 0) sectionDifferences(described);
}

function sectionDifferences(runs) {
  const all = runs.map((run) => [...settings(run), ...machine(run)]);
  const lines = all[0].map(([setting], at) => [setting, ...all.map((one) => one[at][1] ?? "")]);
  const differ = lines.filter(([, first, ...others]) => others.some((other) => other !== first));
  if (differ.length > 0) {
    const made = section("What differs between the runs");
    const rows = differ.map((line) => line.map(String));
    made.append(table(["setting", ...runs.map((run) => run.name)], rows));
  }
  const commands = section("Commands");
  runs.forEach((run) => commands.append(element("code", {}, run.command.join(" "))));
}

if (data.rounds) showRounds(data);
else if (data.merged) showComparison(data);
else showRun(data.runs[0]);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () =>
  plots.forEach((place) => place.draw()),
);
