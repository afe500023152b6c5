// Compiles the package. npm does not install the compiler of a folder that another project
// installs, so this script does.

import { execFileSync, execSync } from "node:child_process";
import { existsSync, rmSync, statSync } from "node:fs";
import process from "node:process";

const COMPILER = "node_modules/typescript/bin/tsc";
const INSTALLED = "node_modules/.package-lock.json";
// The options of the npm that runs this script are in the environment, and must not apply.
const INSTALL =
  "npm ci --prefix . --global=false --dry-run=false --include=dev --ignore-scripts " +
  "--prefer-offline --no-audit --no-fund --no-update-notifier";
// The standard output belongs to commands such as `npm pack`.
const options = { stdio: ["ignore", process.stderr, process.stderr] };

const isInstalled = existsSync(COMPILER) && existsSync(INSTALLED);
if (!isInstalled || statSync(INSTALLED).mtimeMs < statSync("package-lock.json").mtimeMs) {
  execSync(INSTALL, options);
}
rmSync("dist", { recursive: true, force: true });
// `npm run lint` checks the types.
execFileSync(process.execPath, [COMPILER, "--noCheck", "-p", "tsconfig.build.json"], options);
