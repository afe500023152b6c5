// The heat map: time from left to right, keys from top to bottom. Where nothing was measured, it
// stays blank.

import { addTip, axisFont, byId, cleared, color, heatScale } from "./elements.js";
import * as format from "./format.js";

const AXIS_HEIGHT = 22;
const ZONE_GAP = 6;
const LABEL_DISTANCE = 28;

const canvas = byId("heat").firstElementChild;
let describe = () => null;
addTip(canvas, (x, y) => describe(x, y));

/** Edges on whole device pixels leave no seams between cells. */
const snap = (at) => Math.round(at * devicePixelRatio) / devicePixelRatio;
const label = (row) => row.start ?? `${row.zone} region ${row.first_region ?? "?"}`;

export function drawHeat({ heat, timeline }, ticks) {
  const { clientWidth: width, clientHeight: height } = canvas;
  const context = cleared(canvas, width, height);
  context.font = axisFont();
  const widest = Math.max(0, ...heat.rows.map((row) => context.measureText(label(row)).width));
  const left = Math.min(widest, width / 4) + 10;
  const xOf = (ago) => snap(Math.max(left, width - (ago / ticks[0]) * (width - left)));
  const columns = timeline.map(({ ago, seconds }) => [xOf(ago + seconds), xOf(ago)]);
  const rowHeight = (height - AXIS_HEIGHT - ZONE_GAP) / heat.rows.length;
  const rows = heat.rows.map(({ zone }, at) => {
    const gap = zone === heat.rows[0].zone ? 0 : ZONE_GAP;
    return [at, at + 1].map((edge) => snap(edge * rowHeight + gap));
  });

  const shade = heatScale(heat.max);
  byId("heat-max").textContent = `${format.brief(heat.max)} operations/s`;
  columns.forEach(([from, to], column) => {
    rows.forEach(([top, bottom], row) => {
      const rate = heat.columns[column][row];
      if (rate == null) return;
      context.fillStyle = shade(rate);
      context.fillRect(from, top, to - from, bottom - top);
    });
  });

  context.fillStyle = color("muted");
  context.textBaseline = "top";
  drawLabels(context, heat.rows, rows, left - 10);
  for (const ago of ticks) {
    context.textAlign = { 0: "right", [ticks[0]]: "left" }[ago] ?? "center";
    context.fillText(format.ago(ago), xOf(ago), height - AXIS_HEIGHT + 9);
  }

  describe = (x, y) => {
    const indexOf = (spans, at) => spans.findIndex(([from, to]) => from <= at && at < to);
    const [column, row] = [indexOf(columns, x), indexOf(rows, y)];
    if (column < 0 || row < 0) return null;
    const { first_region: first, last_region: last, start } = heat.rows[row];
    const rate = format.count(heat.columns[column][row]);
    const regions = first === last ? `in region ${first}` : `from region ${first} to ${last}`;
    return [
      `${rate} operations a second (${format.ago(timeline[column].ago)})`,
      start != null && `from ${start}`,
      first && last && `now ${regions}`,
    ];
  };
}

/** Labels the first row of each zone, and as many others as have room. */
function drawLabels(context, rows, spans, width) {
  const ends = Object.fromEntries(rows.map(({ zone }, at) => [zone, spans[at][1]]));
  let last = -Infinity;
  rows.forEach((row, at) => {
    const top = spans[at][0];
    const hasRoom = top - last >= LABEL_DISTANCE && ends[row.zone] - top >= LABEL_DISTANCE / 2;
    if (!hasRoom && row.zone === rows[at - 1]?.zone) return;
    let text = label(row);
    // Neighbouring keys differ at their ends.
    while (text.length > 2 && context.measureText(text).width > width + 1) {
      text = `…${text.slice(2)}`;
    }
    context.fillText(text, 0, top + 1);
    last = top;
  });
}
