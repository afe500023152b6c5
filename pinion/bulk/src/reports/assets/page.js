"use strict";
// Draws the page from the element `data`, which holds what summary.json holds: one run, or several
// that are compared. The other scripts come before this one.

// A kind of calls may have a name that every object inherits, such as `constructor`.
const BY_KIND = ["latency_us", "latency_us_by_kind", "service_time_us", "kinds", "transactions"];
const data = JSON.parse(document.getElementById("data").textContent, (key, value) =>
  BY_KIND.includes(key) && value && !Array.isArray(value)
    ? Object.setPrototypeOf(value, null)
    : value,
);

if (data.rounds) showRounds(data);
else if (data.merged) showComparison(data);
else showRun(data.runs[0]);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () =>
  plots.forEach((place) => place.draw()),
);
