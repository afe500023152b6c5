/** Installs the package as a user does, from the files that a fresh checkout has. */

import assert from "node:assert/strict";
import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { test } from "node:test";

import { PACKAGE, run, scratch } from "./support";

const PRODUCTS = ["build", "dist", "node_modules"];
const TOOLS = join(PACKAGE, "node_modules");
const PROGRAM = `
  import { Client, PinionError, tuple } from "pinion-kv";
  import required = require("pinion-kv");

  const client = new Client("127.0.0.1:20160");
  client.close();
  const value: Promise<Buffer | null> = client.get(tuple.pack(["key", 1n]));
  // @ts-expect-error A number is no key.
  client.get(1).catch(() => undefined);
  value.catch((error) => {
    console.log(error instanceof PinionError, error instanceof required.ClosedError);
  });
`;

// The options of the npm that runs the tests must not apply.
const env = Object.fromEntries(
  Object.entries(process.env).filter(([name]) => !/^npm_(?!config_(registry|cache)$)/.test(name)),
);

function npm(folder: string, ...words: string[]): Promise<string> {
  return run("npm", [...words, "--no-audit", "--no-fund", "--no-update-notifier"], folder, env);
}

/** Runs the manual's commands, up to its first `npm install`. */
async function followManual(project: string, checkout: string): Promise<void> {
  const page = readFileSync(join(PACKAGE, "../docs/clients/typescript.md"), "utf8");
  const lines = /```sh\n(.*?npm install[^\n]*)/s.exec(page)?.[1].split("\n");
  assert.ok(lines);
  for (const line of lines) {
    const [program, ...words] = line.replace(/ *#.*/, "").split(" ");
    assert.equal(program, "npm");
    const filled = words.map((word) => (word === "/path/to/pinion/typescript" ? checkout : word));
    // npm 12 runs no script of a dependency. With this flag, npm 11 does the same.
    await npm(project, ...filled, "--ignore-scripts");
  }
}

/** Compiles a program. An error in it or in the package's declarations fails the test. */
async function compile(project: string, main: string): Promise<void> {
  // A user's project may have an older target than the package has.
  const flags = "--strict --module node16 --target es2022 --lib es2022 --types node --listFiles";
  const words = [...flags.split(" "), "--typeRoots", join(TOOLS, "@types"), main];
  const files = await run(join(TOOLS, ".bin/tsc"), words, project);
  assert.match(files, /pinion-kv\/dist\/client\.d\.ts$/m);
}

test("it installs from a checkout and from a packed file, for import and require", async () => {
  const home = scratch();
  const [checkout, linked, packed] = ["checkout", "linked", "packed"].map((it) => join(home, it));
  const filter = (file: string): boolean => !PRODUCTS.includes(basename(file));
  cpSync(PACKAGE, checkout, { recursive: true, filter });
  for (const project of [linked, packed]) {
    mkdirSync(project);
    writeFileSync(join(project, "package.json"), "{}");
  }
  await followManual(linked, checkout);
  await run(process.execPath, ["-e", "require('pinion-kv')"], linked);
  // Where npm runs `prepare` itself, no other command is needed.
  rmSync(join(checkout, "dist"), { recursive: true });
  const file = await npm(checkout, "pack", "--silent", "--ignore-scripts=false");
  await npm(packed, "install", join(checkout, file.trim()));
  const installed = readdirSync(join(packed, "node_modules")).filter((it) => !it.startsWith("."));
  assert.deepEqual(installed, ["pinion-kv"]);

  writeFileSync(join(packed, "main.mts"), PROGRAM);
  await compile(packed, "main.mts");
  cpSync(join(packed, "main.mjs"), join(linked, "main.mjs"));
  for (const project of [linked, packed]) {
    assert.equal(await run(process.execPath, ["main.mjs"], project), "true true\n");
  }
});

test("the package has Pinion's version, and its lock file names no registry", () => {
  const read = (name: string): string => readFileSync(join(PACKAGE, name), "utf8");
  const { version } = JSON.parse(read("package.json")) as { version: string };
  assert.equal(version, /^version = "(.*)"/m.exec(read("../Cargo.toml"))?.[1]);
  assert.doesNotMatch(read("package-lock.json"), /"resolved"/);
});
