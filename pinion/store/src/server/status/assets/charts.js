// The rates and latencies of calls and transactions over time.

import { addTip, axisFont, byId, color, element, swatch } from "./elements.js";
import * as format from "./format.js";

const HEIGHT = 132;

class Chart {
  ticks = [1, 0];

  /** A line is its name, its colour, and a function from a point of the timeline to its value. */
  constructor(id, lines, { unit, isLogarithmic }) {
    this.lines = lines;
    this.box = byId(id).appendChild(element("div"));
    const legend = lines.flatMap(([name, tone]) => [swatch(`var(--${tone})`), name]);
    byId(id).firstElementChild.append(element("span", "legend", ...legend));
    const axis = { stroke: () => color("muted"), font: axisFont(), ticks: { show: false } };
    const time = {
      size: 24,
      gap: 9,
      grid: { show: false },
      splits: () => this.ticks.map((ago) => -ago),
      values: () => this.ticks.map(format.ago),
    };
    const value = {
      size: 52,
      space: 24,
      grid: { stroke: () => color("grid"), width: 1 },
      filter: (_, splits) => splits,
      values: (_, splits) => splits.map(unit),
      ...(isLogarithmic && { splits: (_, __, min, max) => powersOfTen(min, max) }),
    };
    const y = isLogarithmic
      ? { distr: 3, range: (_, min, max) => uPlot.rangeLog(min ?? 10, max ?? 1000, 10, true) }
      : { range: (_, __, max) => [0, Math.max(10, 1.15 * max)] };
    const series = lines.map(([, tone]) => ({
      stroke: () => color(tone),
      fill: () => (isLogarithmic ? null : `${color(tone)}22`),
      width: 1.75,
      points: { show: false, size: 4, filter: isolatedPoints },
    }));
    const options = {
      width: 300,
      height: HEIGHT,
      padding: [8, 12, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false }, points: { show: false } },
      scales: { x: { time: false, range: () => [-this.ticks[0], 0] }, y },
      axes: [{ ...axis, ...time }, { ...axis, ...value }],
      series: [{}, ...series],
    };
    this.plot = new uPlot(options, [[], ...lines.map(() => [])], this.box);
    addTip(this.plot.over, (x) => {
      const [at, ...values] = this.plot.data.map((column) => column[this.plot.posToIdx(x)]);
      const figures = lines.map(([name], line) => `${name} ${unit(values[line])}`);
      return at != null && [format.ago(-at), ...figures];
    });
  }

  draw(points, ticks) {
    this.ticks = ticks;
    const values = this.lines.map(([, , value]) => points.map((point) => value(point) ?? null));
    this.plot.setSize({ width: this.box.clientWidth, height: HEIGHT });
    this.plot.setData([points.map((point) => -point.ago), ...values]);
  }
}

function powersOfTen(min, max) {
  const powers = Array.from({ length: 10 }, (_, power) => 10 ** power);
  return powers.filter((power) => min <= power && power <= max);
}

/** A value between two gaps has no line, and so gets a dot. */
function isolatedPoints(plot, series) {
  const has = (at) => plot.data[series][at] != null;
  return [...plot.data[0].keys()].filter((at) => has(at) && !has(at - 1) && !has(at + 1));
}

const rates = [
  ["reads", "blue", (point) => point.reads],
  ["writes and batches", "teal", (point) => point.writes],
];
const txnRates = [
  ["commits", "teal", (point) => point.transactions?.commits],
  ["conflicts", "orange", (point) => point.transactions?.conflicts],
];
const latencies = (of) => [
  ["p50", "blue", (point) => of(point)?.p50],
  ["p99", "violet", (point) => of(point)?.p99],
  ["p99.9", "orange", (point) => of(point)?.p999],
];
const asRates = { unit: format.brief, isLogarithmic: false };
const asTimes = { unit: format.micros, isLogarithmic: true };
const charts = [
  new Chart("rates", rates, asRates),
  new Chart("latencies", latencies((point) => point.latency_us), asTimes),
  new Chart("txn-rates", txnRates, asRates),
  new Chart("txn-latencies", latencies((point) => point.transactions?.latency_us), asTimes),
];

export function drawCharts({ timeline }, ticks) {
  // A point without values breaks the lines where nothing was measured.
  const points = timeline.flatMap((point, at) => {
    const start = point.ago + point.seconds;
    return at > 0 && timeline[at - 1].ago - start > 0.5 ? [{ ago: start }, point] : [point];
  });
  for (const chart of charts) chart.draw(points, ticks);
}
