"use strict";
// What was run, and what differs between runs.

function settings(run) {
  const pace = run.lateness_us ? "that of the trace" : "closed loop";
  return [
    ["interface", run.interface],
    ["workload", run.workload],
    ["route", run.route_text],
    ["records", count(run.records)],
    ["value", run.value_size_bytes == null ? null : run.value_size_bytes + " bytes"],
    ["distribution", run.distribution],
    ["threads", run.threads ?? 1],
    ["connections", run.connections],
    ["calls in flight on each", run.options?.depth_grows ? "as the rate needs" : run.depth],
    ["operations in a call", run.batch],
    ["planned rate", run.rate.length > 0 ? run.rate.map(count).join(", ") : pace],
    ["seed", run.seed],
    ["measured", digits(run.seconds) + " s"],
    ["not found", count(run.not_found)],
    ["told to come back later", count(run.busy)],
    ["retries", run.retries == null ? null : count(run.retries)],
  ];
}

function machine(run) {
  const { machine: client, stores } = run;
  const store = ({ store: id, version, cores }) => `store ${id}: ${version}, ${cores ?? "?"} cores`;
  return [
    ["processor", client.processor],
    ["processors", client.processors],
    ["memory", digits(client.memory_bytes / 2 ** 30) + " GiB"],
    ["system", client.system],
    ["kernel", client.kernel],
    ["pinion", `${client.pinion}, ${client.build} build`],
    ["stores", stores.map(store).join("; ")],
    ["stores' filesystem", run.cluster?.filesystem],
    ["memory of a store", run.cluster?.memory],
  ];
}

// The entries of an object, and of the objects in it, with their names joined.
function flat(object, prefix = "") {
  return Object.entries(object ?? {}).flatMap(([name, value]) => {
    if (Array.isArray(value)) return [[prefix + name, JSON.stringify(value)]];
    if (value && typeof value === "object") return flat(value, `${prefix}${name} `);
    return [[prefix + name, typeof value === "number" ? Number(value.toFixed(4)) : value]];
  });
}

function sectionRun(run) {
  const made = section("What was run", "The machine is the client's.");
  const lists = element("div", { class: "columns" });
  lists.append(definitions(settings(run)), definitions(machine(run)));
  made.append(lists);
  for (const [title, object] of [
    ["The mix and the sizes as measured", run.achieved],
    ["All options", run.options],
    ["The cluster", run.cluster],
  ]) {
    if (object) made.append(folded(title, definitions(flat(object))));
  }
}

function sectionDifferences(runs) {
  // Earlier releases have neither object.
  const more = (run, name, prefix) => (runs.every((it) => it[name]) ? flat(run[name], prefix) : []);
  const all = runs.map((run) => new Map([
    ...more(run, "options", ""), ...settings(run),
    ...more(run, "cluster", "cluster: "), ...machine(run),
  ]));
  const names = [...new Set(all.flatMap((one) => [...one.keys()]))]
    .filter((name) => !name.startsWith("cluster: ") || all.every((one) => one.has(name)));
  const lines = names.map((name) => [name, ...all.map((one) => one.get(name) ?? "")]);
  const differ = lines.filter(([, first, ...others]) => others.some((other) => other !== first));
  if (differ.length > 0) {
    const made = section("What differs between the runs");
    const rows = differ.map((line) => line.map(String));
    made.append(table(["setting", ...runs.map((run) => run.name)], rows));
  }
  const commands = section("Commands");
  runs.forEach((run) => commands.append(element("code", {}, commandOf(run))));
}
