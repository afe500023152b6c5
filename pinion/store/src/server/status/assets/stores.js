// Stores, their cores, and the regions on them. The tiles of a core share one canvas, so the
// number of elements does not grow with the regions.

import { addTip, byId, cleared, color, element } from "./elements.js";
import * as format from "./format.js";

/** From one tile to the next, in pixels. */
const PITCH_MIN = 4;
const PITCH_MAX = 29;
/** Tiles shrink until those of the fullest core fit into this height. */
const TILES_HEIGHT = 110;
const BUSY_HIGH = 0.85;

class Tiles {
  canvas = element("canvas");
  regions = [];

  constructor() {
    this.canvas.setAttribute("role", "img");
    addTip(this.canvas, (x, y) => {
      const [column, row] = [x, y].map((at) => Math.floor(at / this.pitch));
      const region = column < this.across && this.regions[row * this.across + column];
      return region && describe(region);
    });
  }

  /** Returns the largest pitch at which the tiles fit. */
  measure() {
    this.width = this.canvas.clientWidth;
    return Math.floor(Math.sqrt((this.width * TILES_HEIGHT) / this.regions.length));
  }

  draw(pitch, { shade, outline }) {
    const gap = Math.ceil(pitch / 10);
    this.pitch = pitch;
    this.across = Math.max(1, Math.floor((this.width + gap) / pitch));
    const height = Math.max(1, Math.ceil(this.regions.length / this.across)) * pitch;
    this.canvas.style.height = `${height}px`;
    this.canvas.setAttribute("aria-label", format.counted(this.regions.length, "region"));
    const context = cleared(this.canvas, this.width, height);
    context.lineWidth = 2;
    this.regions.forEach((region, index) => {
      const [x, y] = [(index % this.across) * pitch, Math.floor(index / this.across) * pitch];
      const stroke = outline(region);
      const inset = stroke && pitch > 8 ? 1 : 0;
      const side = pitch - gap - 2 * inset;
      context.beginPath();
      context.roundRect(x + inset, y + inset, side, side, side / (region.zone === "txn" ? 2 : 6));
      context.fillStyle = shade(region.load?.busy);
      context.fill();
      if (stroke) {
        context.strokeStyle = stroke;
        context.stroke();
      }
    });
  }
}

function describe({ id, zone, start, end, load, bytes, keys, peers }) {
  return [
    `Region ${id} (${zone})`,
    start != null && `from ${start}\nto ${end}`,
    load ? `${format.percent(load.busy)} of a core` : "Its load is not known.",
    load && `${format.count(load.reads)} reads and ${format.count(load.writes)} writes a second`,
    load?.hot_key != null && `hot key ${load.hot_key}`,
    `${format.bytes(bytes)}, ${format.counted(keys, "key")}`,
    `replicas on stores ${peers.join(", ")}`,
  ];
}

class Core {
  label = element("p");
  meter = element("i");
  tiles = new Tiles();
  root = element("div", "core", this.label, element("div", "meter", this.meter), this.tiles.canvas);

  update(number, busy) {
    this.label.replaceChildren(`core ${number}`, element("b", "", format.percent(busy)));
    this.meter.style.width = `${100 * (busy ?? 0)}%`;
    this.meter.classList.toggle("high", busy > BUSY_HIGH);
  }
}

class Store {
  about = element("div");
  grid = element("div", "cores");
  root = element("article", "card store", this.about, this.grid);
  cores = [];

  update(store, isScheduler) {
    const tone = { up: "good", down: "bad" }[store.state] ?? "warning";
    const facts = [store.address];
    if (store.version) facts.push(`v${store.version}`, `up ${format.age(store.uptime_seconds)}`);
    if (store.forwarded) facts.push(`forwards ${format.count(store.forwarded)} calls/s`);
    const share = `leads ${format.count(store.leads)} of ${format.count(store.replicas)}`;
    this.root.classList.toggle("down", store.state === "down");
    this.about.replaceChildren(
      element(
        "div",
        "heading",
        element("h3", "", `Store ${store.id}`),
        element("span", `pill ${tone}`, store.state),
        isScheduler ? element("span", "pill", "scheduler") : null,
        element("span", "rate", format.count(store.rate), element("small", "", " calls/s")),
      ),
      element("p", "", [...facts, share, ...store.labels].join(" · ")),
    );
    resize(this.cores, store.cores.length, Core, this.grid);
    store.cores.forEach((core, number) => this.cores[number].update(number, core.busy));
  }
}

/** Adds or removes parts at the end, until there are `length` of them. */
function resize(parts, length, Part, parent) {
  for (const part of parts.splice(length)) part.root.remove();
  while (parts.length < length) {
    parts.push(new Part());
    parent.append(parts.at(-1).root);
  }
}

const stores = [];
const leaderless = new Tiles();
byId("leaderless").append(leaderless.canvas);

/** `found` has the ids of the regions that the user searches for. */
export function drawStores(view, shade, found) {
  resize(stores, view.stores.length, Store, byId("stores"));
  view.stores.forEach((store, at) => stores[at].update(store, store.id === view.scheduler));
  const coresOf = new Map(view.stores.map((store, at) => [store.id, stores[at].cores]));
  const all = [leaderless, ...stores.flatMap((store) => store.cores.map((core) => core.tiles))];
  for (const tiles of all) tiles.regions = [];
  for (const region of view.regions) {
    (coresOf.get(region.store)?.[region.core]?.tiles ?? leaderless).regions.push(region);
  }
  byId("leaderless").hidden = leaderless.regions.length === 0;

  const fitting = all.map((tiles) => tiles.measure()).filter(Number.isFinite);
  const pitch = Math.max(PITCH_MIN, Math.min(PITCH_MAX, ...fitting));
  const moving = new Set(view.operators.filter((it) => !it.ending).map((it) => it.region));
  const [text, blue, muted] = ["text", "blue", "muted"].map(color);
  const outline = ({ id, load }) =>
    (found.has(id) && text) || (moving.has(id) && blue) || (!load && muted);
  for (const tiles of all) tiles.draw(pitch, { shade, outline });
}
