// Fetches the view once a second while the page is visible, and draws it.

import { drawCharts } from "./charts.js";
import { byId, heatScale, refreshTip, setText } from "./elements.js";
import * as format from "./format.js";
import { drawHeat } from "./heat.js";
import { drawStores } from "./stores.js";
import {
  drawClients, drawHeadline, drawKinds, drawOperators, drawRegions, drawTransactions,
} from "./tables.js";

const FETCH_EVERY_MS = 1000;
const ANSWER_MAX_MS = 10000;

const main = document.querySelector("main");
let view = null;
let receivedAt = null;
/** Why the last fetch has failed, if it has. */
let failure = null;
let isPaused = false;

async function poll() {
  const began = performance.now();
  const isWanted = !isPaused && !document.hidden;
  if (isWanted) await receive();
  setTimeout(poll, FETCH_EVERY_MS - (performance.now() - began));
  if (isWanted) draw();
}

async function receive() {
  try {
    // A relative address would inherit a password from that of the page, which `fetch` refuses.
    const address = new URL("view.json", location.origin + location.pathname);
    const answer = await fetch(address, { signal: AbortSignal.timeout(ANSWER_MAX_MS) });
    if (answer.ok) [view, receivedAt, failure] = [await answer.json(), new Date(), null];
    else failure = `This store has no view of the cluster: ${(await answer.text()).trim()}.`;
  } catch {
    failure = "This store does not answer. Every store of the cluster serves the same page.";
  }
}

function draw() {
  drawHealth();
  if (!view) return;
  main.hidden = false;
  setText(byId("cluster"), `cluster ${view.cluster}`);
  setText(byId("status"), view.status.join("\n"));
  setText(byId("status-age"), `${format.age(view.status_age_seconds)} ago`);
  setText(byId("tiles-max"), `${format.percent(view.region_busy_max)} of a core`);
  byId("keys-hidden").hidden = view.shows_keys;
  byId("find").placeholder = view.shows_keys ? "Find by id or first key" : "Find by id";

  const wanted = byId("find").value.trim();
  const found = wanted ? find(wanted) : [];
  const shade = heatScale(view.region_busy_max);
  const ticks = [3, 2, 1, 0].map((thirds) => (view.span_seconds * thirds) / 3);
  drawHeadline(view);
  drawTransactions(view);
  drawRegions(wanted ? found : view.regions, view.shows_keys, shade);
  drawKinds(view);
  drawClients(view);
  drawOperators(view);
  drawStores(view, shade, new Set(found.map((region) => region.id)));
  drawCharts(view, ticks);
  drawHeat(view, ticks);
  refreshTip();
}

function find(wanted) {
  const exact = view.regions.find((region) => String(region.id) === wanted);
  return exact ? [exact] : view.regions.filter((region) => region.start?.includes(wanted));
}

function health() {
  if (failure) return ["No answer", "bad"];
  if (isPaused) return ["Paused", ""];
  if (!view) return ["Connecting", ""];
  return view.is_well ? ["Healthy", "good"] : ["Needs attention", "warning"];
}

function drawHealth() {
  const [word, tone] = health();
  setText(byId("health"), word);
  byId("health").className = `pill ${tone}`;
  document.title = `Pinion · ${word}`;
  const notices = failure ? [failure] : (view?.notices ?? []);
  if (failure && view) notices.push(`The figures are from ${receivedAt.toLocaleTimeString()}.`);
  setText(byId("notices"), notices.join("\n"));
  byId("notices").hidden = notices.length === 0;
  main.classList.toggle("stale", failure != null);
}

byId("pause").addEventListener("click", () => {
  isPaused = !isPaused;
  byId("pause").textContent = isPaused ? "Resume" : "Pause";
  drawHealth();
});
byId("find").addEventListener("input", draw);
addEventListener("resize", draw);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", draw);
poll();
