"use strict";
// Plots: by percentile, over time, and as a heat map.

const DEFAULT_TEXT = "Drag over a plot to zoom in; a double click zooms out.";
const OVER_TIME = ["p50", "p99", "p99.9", "max"];
// Steps of the lists of percentiles for each further nine.
const STEPS_PER_NINE = 10;
const HEIGHT = 320;

function colours(name) {
  const style = getComputedStyle(document.documentElement);
  return style.getPropertyValue(name).split(",").map((colour) => colour.trim());
}

const plots = [];

// A place for a plot, which `make(width)` draws: again when the theme changes.
function plot(host, height = HEIGHT) {
  const frame = element("div", { class: "plot", style: `min-height:${height}px` });
  const numbers = folded("Show the numbers");
  host.append(frame, numbers);
  const place = {
    drawn: null,
    make: null,
    draw(make) {
      place.make = make ?? place.make;
      place.drawn?.destroy();
      const { options, values, headings } = place.make();
      // The last label of the lower axis stands beyond the plot's corner.
      const size = { width: frame.clientWidth, height, padding: [8, 28, 0, 0] };
      place.drawn = new uPlot({ ...size, ...options }, values, frame);
      numbers.hidden = !headings;
      if (!headings || !make) return;
      const rows = values[0].map((_, row) => values.map((column) => String(column[row] ?? "")));
      numbers.replaceChildren(numbers.firstChild, table(headings, rows));
    },
  };
  const resize = () => {
    const width = frame.clientWidth;
    if (place.drawn && place.drawn.width !== width) place.drawn.setSize({ width, height });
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
