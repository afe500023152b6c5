// What the parts of the page are built from. Strings become text nodes, never markup.

export const byId = (id) => document.getElementById(id);

export function element(tag, className, ...children) {
  const made = document.createElement(tag);
  if (className) made.className = className;
  made.append(...children.filter((child) => child != null));
  return made;
}

/** Leaves equal text alone, so that it stays selected and is not read aloud again. */
export function setText(target, text) {
  if (target.textContent !== text) target.textContent = text;
}

export function swatch(color) {
  const made = element("i");
  made.style.background = color;
  return made;
}

/** A column is its heading, a function from a row to its cell, and "text" unless it has numbers. */
export function table(columns, rows, whenEmpty) {
  if (rows.length === 0) return element("p", "", whenEmpty);
  const headings = columns.map(([heading, , kind]) => element("th", kind, heading));
  const cells = (row) => columns.map(([, cell, kind]) => element("td", kind, cell(row)));
  return element(
    "table",
    "figures",
    element("thead", "", element("tr", "", ...headings)),
    element("tbody", "", ...rows.map((row) => element("tr", "", ...cells(row)))),
  );
}

export const color = (name) => getComputedStyle(document.body).getPropertyValue(`--${name}`).trim();
export const axisFont = () => `11px ${getComputedStyle(document.body).fontFamily}`;

/** A function from a load to its colour. The square root keeps small loads visible. */
export function heatScale(max) {
  const channels = (hex) => hex.match(/\w\w/g).map((pair) => parseInt(pair, 16));
  const stops = color("heat").split(",").map(channels);
  const shades = Array.from({ length: 128 }, (_, shade) => {
    const place = (shade / 128) * (stops.length - 1);
    const [low, high] = stops.slice(Math.floor(place));
    return `rgb(${low.map((from, at) => Math.round(from + (high[at] - from) * (place % 1)))})`;
  });
  return (load) => shades[Math.round(127 * Math.sqrt(Math.min(1, (load ?? 0) / max)))];
}

/** Clears a canvas, and returns a context whose unit is a CSS pixel. */
export function cleared(canvas, width, height) {
  canvas.width = Math.round(width * devicePixelRatio);
  canvas.height = Math.round(height * devicePixelRatio);
  const context = canvas.getContext("2d");
  context.scale(devicePixelRatio, devicePixelRatio);
  return context;
}

let pointed = null;

/** Shows the lines of `describe(x, y)` where a mouse or a finger points at `target`. */
export function addTip(target, describe) {
  const point = (event) => {
    pointed = { target, describe, x: event.clientX, y: event.clientY };
    refreshTip();
  };
  target.addEventListener("pointermove", point);
  target.addEventListener("pointerdown", point);
  target.addEventListener("pointerleave", (event) => event.pointerType === "touch" || hideTip());
}

export function refreshTip() {
  const tip = byId("tip");
  const box = pointed?.target.getBoundingClientRect();
  const lines = box?.width && pointed.describe(pointed.x - box.left, pointed.y - box.top);
  tip.hidden = !lines;
  if (!lines) return;
  tip.textContent = lines.filter(Boolean).join("\n");
  const above = pointed.y - tip.offsetHeight - 12;
  const leftMax = document.documentElement.clientWidth - tip.offsetWidth - 8;
  tip.style.left = `${Math.min(pointed.x + 12, leftMax)}px`;
  tip.style.top = `${above > 0 ? above : pointed.y + 20}px`;
}

function hideTip() {
  pointed = null;
  refreshTip();
}

addEventListener("scroll", hideTip);
addEventListener("pointerdown", hideTip, { capture: true });
