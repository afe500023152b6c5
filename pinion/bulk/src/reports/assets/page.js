"use strict";
// Draws the page from the element `data`, which holds what summary.json holds: one run, or several
// that are compared. The other scripts come before this one.

const data = JSON.parse(document.getElementById("data").textContent);

if (data.rounds) showRounds(data);
else if (data.merged) showComparison(data);
else showRun(data.runs[0]);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () =>
  plots.forEach((place) => place.draw()),
);
