"use strict";
// Numbers as text. Latencies are microseconds.

const PERCENTILES = ["p50", "p90", "p99", "p99.9", "p99.99", "max"];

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

// Whether a percentile has a call beyond it. Otherwise it only repeats the slowest call.
function hasEnough(calls, which) {
  const needed = which.startsWith("p") ? 100 / (100 - which.slice(1)) : 1;
  return Math.round(calls) >= Math.round(needed);
}

// The style sheet explains a figure that the client's own lateness decides.
function figure(latency, which) {
  if (!hasEnough(latency.calls, which)) return time(null);
  const service = latency.decided_by_client?.[which];
  const text = time(latency[which]);
  return service == null ? text : element("data", { "data-service": time(service) }, text);
}

// A percentile of each interval that has enough calls for it.
function overTime({ kinds, seconds }, kind, which) {
  const calls = (at) => Math.max(1, kinds[kind].calls_per_second[at] * seconds[at]);
  return kinds[kind]?.[which].map((us, at) => (hasEnough(calls(at), which) ? us : null));
}

// A run's command as a POSIX shell reads it.
function commandOf({ command, environment }) {
  const quoted = (word) =>
    (/^[\w@%+:,./-][\w@%+=:,./-]*$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
  const variables = Object.entries(environment ?? {})
    .map(([name, value]) => `${quoted(name)}=${quoted(value)}`);
  return [...variables, ...command.map(quoted)].join(" ");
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

function share(part) {
  return part == null ? "–" : Math.round(part * 100) + " %";
}

function sentence(text) {
  return text.charAt(0).toUpperCase() + text.slice(1).replace(/\.?$/, ".");
}
