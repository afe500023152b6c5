// Compiles the package, unless that was done. npm does not install the compiler of a folder that
// another project installs, so this script does. With --tools it installs the linter and the rest.

import { execFileSync, execSync } from "node:child_process";
import { copyFileSync, mkdirSync, readdirSync, readFileSync } from "node:fs";
import { rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";

/** TypeScript 7. The name `typescript` has version 6, whose API typescript-eslint needs. */
const COMPILER = "@typescript/native";
const COMPILER_FOLDER = "build/compiler";
const COMPILED = "build/compiled";
const MODULES = "dist/module";
const SOURCES = ["src", "scripts", "tsconfig.build.json", "package-lock.json"];
// The options of the npm that runs this script are in the environment, and must not apply.
const INSTALL =
  "npm ci --prefix . --global=false --dry-run=false --include=dev --ignore-scripts " +
  "--prefer-offline --no-audit --no-fund --no-update-notifier --loglevel=error";
// The standard output belongs to commands such as `npm pack`.
const options = { stdio: ["ignore", process.stderr, process.stderr] };

/** Returns the time of the latest change in a file or a folder, or 0 if it is missing. */
function changedAt(path) {
  const status = statSync(path, { throwIfNoEntry: false });
  const names = status?.isDirectory() ? readdirSync(path) : [];
  return Math.max(status?.mtimeMs ?? 0, ...names.map((name) => changedAt(join(path, name))));
}

function compilerIn(folder) {
  return join(folder, "node_modules", COMPILER, "bin/tsc");
}

function isInstalled(folder) {
  const installedAt = changedAt(join(folder, "node_modules/.package-lock.json"));
  return changedAt(compilerIn(folder)) > 0 && installedAt >= changedAt("package-lock.json");
}

/** Returns the folder whose `node_modules` has the compiler, in the version of the lock file. */
function provideCompiler() {
  const folder = [".", COMPILER_FOLDER].find(isInstalled);
  if (folder) return folder;
  const { devDependencies } = JSON.parse(readFileSync("package.json", "utf8"));
  const manifest = { devDependencies: { [COMPILER]: devDependencies[COMPILER] } };
  mkdirSync(COMPILER_FOLDER, { recursive: true });
  writeFileSync(join(COMPILER_FOLDER, "package.json"), JSON.stringify(manifest));
  copyFileSync("package-lock.json", join(COMPILER_FOLDER, "package-lock.json"));
  execSync(INSTALL, { ...options, cwd: COMPILER_FOLDER });
  return COMPILER_FOLDER;
}

/**
 * Compiles the ES modules that bundlers take, because an ES module cannot `require` Node's modules.
 * Node itself loads the CommonJS files for both `import` and `require`, so it has each class once.
 */
function compileModules(words) {
  const format = ["--module", "es2022", "--moduleResolution", "bundler", "--declaration", "false"];
  execFileSync(process.execPath, [...words, ...format, "--outDir", MODULES], options);
  addExtensions(MODULES);
  writeFileSync(join(MODULES, "package.json"), JSON.stringify({ type: "module" }));
}

/** An ES module must name the files that it imports in full. */
function addExtensions(path) {
  if (statSync(path).isDirectory()) {
    for (const name of readdirSync(path)) addExtensions(join(path, name));
    return;
  }
  const source = readFileSync(path, "utf8");
  writeFileSync(path, source.replace(/ from "(\.[^"]*)";$/gm, ' from "$1.js";'));
}

if (process.argv.includes("--tools") && !isInstalled(".")) execSync(INSTALL, options);
if (Math.min(changedAt("dist"), changedAt(COMPILED)) <= Math.max(...SOURCES.map(changedAt))) {
  const folder = provideCompiler();
  rmSync(COMPILED, { force: true });
  rmSync("dist", { recursive: true, force: true });
  // `npm run lint` checks the types.
  const words = [compilerIn(folder), "--noCheck", "-p", "tsconfig.build.json"];
  execFileSync(process.execPath, words, options);
  compileModules(words);
  mkdirSync("build", { recursive: true });
  writeFileSync(COMPILED, "");
}
