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

function share(part) {
  return part == null ? "–" : Math.round(part * 100) + " %";
}

function sentence(text) {
  return text.charAt(0).toUpperCase() + text.slice(1).replace(/\.?$/, ".");
}
