// Compiles the package, unless that was done. npm does not install the compiler of a folder that
// another project installs, so this script does.

import { execFileSync, execSync } from "node:child_process";
import { readdirSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";

const COMPILER = "node_modules/typescript/bin/tsc";
const INSTALLED = "node_modules/.package-lock.json";
const COMPILED = "node_modules/.compiled";
// The options of the npm that runs this script are in the environment, and must not apply.
const INSTALL =
  "npm ci --prefix . --global=false --dry-run=false --include=dev --ignore-scripts " +
  "--prefer-offline --no-audit --no-fund --no-update-notifier";
// The standard output belongs to commands such as `npm pack`.
const options = { stdio: ["ignore", process.stderr, process.stderr] };

/** Returns the time of the latest change in a file or a folder, or 0 if it is missing. */
function changedAt(path) {
  const status = statSync(path, { throwIfNoEntry: false });
  const names = status?.isDirectory() ? readdirSync(path) : [];
  return Math.max(status?.mtimeMs ?? 0, ...names.map((name) => changedAt(join(path, name))));
}

if (!changedAt(COMPILER) || changedAt(INSTALLED) < changedAt("package-lock.json")) {
  execSync(INSTALL, options);
}
const sourcesChangedAt = Math.max(changedAt("src"), changedAt("tsconfig.build.json"));
if (Math.min(changedAt("dist"), changedAt(COMPILED)) <= sourcesChangedAt) {
  rmSync(COMPILED, { force: true });
  rmSync("dist", { recursive: true, force: true });
  // `npm run lint` checks the types.
  execFileSync(process.execPath, [COMPILER, "--noCheck", "-p", "tsconfig.build.json"], options);
  writeFileSync(COMPILED, "");
}
