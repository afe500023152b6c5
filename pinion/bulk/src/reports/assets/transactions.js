"use strict";
// The transactions that a workload's file describes.

// Each part has a name, its counts by kind, and its latencies by kind. `heading` stands above the
// names of several parts.
function sectionTransactions(heading, parts) {
  const counted = parts.filter((part) => part.transactions);
  if (counted.length === 0) return;
  const kinds = [...new Set(counted.flatMap((part) => Object.keys(part.transactions)))].sort();
  const shown = ["p50", "p99", "max"];
  const isNamed = parts.length > 1;
  const rows = kinds.flatMap((kind) =>
    counted.filter((part) => part.transactions[kind]).map(({ name, transactions, latencies }) => {
      const counts = transactions[kind];
      return [
        kind,
        ...(isNamed ? [name] : []),
        count(counts.commits),
        ...shown.map((which) => (latencies?.[kind] ? figure(latencies[kind], which) : time(null))),
        count(counts.retries),
        counts.retries_per_commit?.toFixed(2) ?? "–",
        lost(counts.aborts),
        lost(counts.unknown),
      ];
    }),
  );
  const text =
    "A latency includes all tries of a transaction that committed. " +
    "An aborted transaction was given up, and has changed nothing.";
  const counts = ["retries", "per commit", "aborts", "outcome unknown"];
  const headings = ["transaction", ...(isNamed ? [heading] : []), "commits", ...shown, ...counts];
  section("Transactions", text).append(table(headings, rows));
}

// The transactions of a run, by rate if it had several.
function transactionParts(run, name = "") {
  const { transactions, steps } = run;
  if (!(steps?.length > 1)) return [{ name, transactions, latencies: run.latency_us }];
  // Of a search, only the last rate matters.
  return steps.slice(run.search ? -1 : 0).map((step) => ({
    name: `${name} ${count(step.rate)}/s`.trim(),
    transactions: step.transactions,
    latencies: step.latency_us_by_kind,
  }));
}
