"use strict";
// The page of a measurement in rounds: one cluster, or a baseline and a candidate in turn. It uses
// the elements and plots of page.js, which calls `showRounds`.

function roundFigures() {
  return [
    ["operations_per_second", "operations a second", count],
    ["p50", "p50", time],
    ["p99", "p99", time],
    ["mean", "mean", time],
  ];
}

function withInterval(estimate, text) {
  if (!estimate) return "–";
  const interval = `${text(estimate.low)} to ${text(estimate.high)}`;
  return element("div", {}, text(estimate.value), element("p", {}, element("small", {}, interval)));
}

// A change's interval as a bar, with a line at no change and a dashed one at the margin. Worse is
// to the right.
function intervalBar(estimate, sign, margin) {
  if (!estimate) return "";
  const [low, high] = [estimate.low * sign, estimate.high * sign].sort((a, b) => a - b);
  const at = (percent) => Math.min(98, Math.max(0, 35 + (percent / margin) * 13));
  const mark = (percent, style) =>
    element("div", { style: `position:absolute;left:${at(percent)}%;${style}` });
  const line = (kind) => `height:100%;border-left:1px ${kind} var(--text-2)`;
  const colour = low > margin ? "#d03b3b" : high > margin ? "#c98500" : "#1baf7a";
  const size = `top:14px;height:8px;min-width:4px;width:${at(high) - at(low)}%`;
  return element("div", { style: "position:relative;height:36px;min-width:240px" },
    mark(0, line("solid")), mark(margin, line("dashed")),
    mark(low, `${size};border-radius:4px;background:${colour}`));
}

function drawRounds(place, names, sides, [key, label, text]) {
  const isLatency = text === time;
  const of = (round) => (isLatency ? round[key] || null : round.operations / round.seconds);
  const numbers = Array.from({ length: Math.max(...sides.map((it) => it.count)) }, (_, n) => n + 1);
  const columns = sides.map(({ each }) => numbers.map((_, n) => (each[n] ? of(each[n]) : null)));
  const options = () => ({
    scales: {
      x: { time: false },
      y: isLatency ? latencyScale() : { range: (_, __, max) => [0, max * 1.05 || 1] },
    },
    axes: [
      axis({ size: 32, incrs: [1, 2, 5, 10, 20, 50, 100, 200, 500, 1000] }),
      isLatency ? latencyAxis() : axis({ size: 62, values: (_, all) => all.map(short) }),
    ],
    series: [
      { label: "round" },
      ...lines(names.map((name) => ({ name })), text, colours("--series")),
    ],
  });
  const headings = ["round", ...names.map((name) => `${name} (${isLatency ? "µs" : label})`)];
  place.draw(() => ({ options: options(), values: [numbers, ...columns], headings }));
}

function sectionRounds(report, names, { rate, sides, verdict, reasons, change_percent: changes }) {
  const load = rate == null ? "Closed loop" : `${count(rate)} operations a second`;
  const text =
    `${sides[0].count} rounds, with ${report.confidence_percent} % intervals. ` +
    "p50 and p99 are those of a typical round. Throughput and mean count every call.";
  const made = section(verdict ? `${load}: ${verdict}` : load, text);
  if (reasons?.length) made.append(element("ul", {}, ...reasons.map((r) => element("li", {}, r))));
  const inRound = Math.min(...sides.map((side) => side.latency_us.calls / side.count));
  const known = roundFigures().filter(([key]) => key !== "p99" || hasEnough(inRound, key));
  const rows = known.map(([key, label, shown]) => {
    const row = [label, ...sides.map((side) => withInterval(side.figures[key], shown))];
    if (!changes) return row;
    const bar = intervalBar(changes[key], shown === time ? 1 : -1, report.margin_percent);
    return [...row, withInterval(changes[key], change), bar];
  });
  const compared = changes ? ["change", "worse to the right; the margin is dashed"] : [];
  made.append(table(["figure", ...names, ...compared], rows));
  const figures = [...known, ["max", "max", time]];
  let place;
  const choose = choices(made, figures.map(([, label]) => label), (chosen) =>
    drawRounds(place, names, sides, figures.find(([, label]) => label === chosen)),
  );
  place = plot(made);
  choose("p50");
  const totals = sides.map((side, at) => [
    ...latencyRow(names[at], side.latency_us),
    ...[side.errors, side.missed, side.not_found].map(lost),
  ]);
  const headings = ["all rounds", "calls", ...PERCENTILES, "errors", "missed", "not found"];
  made.append(table(headings, totals));
}

function showRounds(report) {
  const names = report.verdict ? ["baseline", "candidate"] : ["run"];
  const runs = report.verdict ? [report.baseline, report.candidate] : [report];
  const facts = [
    runs[0].started.replace("T", " ").replace("Z", " UTC"),
    report.verdict && `The margin is ${report.margin_percent} %`,
    report.stopped_early && "The verdict was certain before the time was over",
    report.interrupted && "The rounds were interrupted",
  ];
  main.replaceChildren(
    element("h1", {}, report.verdict ? `${report.name}: ${report.verdict}` : report.name),
    element("p", {}, facts.filter(Boolean).join(". ") + "."),
    element("code", {}, commandOf(runs[0])),
  );
  notices("Warnings", report.warnings);
  report.rounds.forEach((rate) => sectionRounds(report, names, rate));
  const parts = runs.flatMap((run, at) => transactionParts(run, names[at]));
  sectionTransactions("side", parts);
  const described = runs.map((run) => new Map([...settings(run), ...machine(run)]));
  const columns = described.map((entries, at) => definitions([["side", names[at]], ...entries]));
  section("What was run").append(element("div", { class: "columns" }, ...columns));
}
