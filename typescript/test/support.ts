/** Real stores, programs that use the package, and seeded randomness. */

import assert from "node:assert/strict";
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

export const PACKAGE = dirname(require.resolve("pinion-kv/package.json"));
/** Only a test that fails waits so long. */
export const PATIENCE_MS = 60_000;
export const PATIENT = { timeoutMs: PATIENCE_MS };
/** For a crowd of calls, of which the last waits for all others. */
export const CROWDED = { timeoutMs: 5 * PATIENCE_MS };

// These would make every client use TLS.
delete process.env.PINION_CERTS;
delete process.env.PINION_TOKEN;

/** Returns a folder that is removed at the end of the process. */
export function scratch(): string {
  const folder = mkdtempSync(join(tmpdir(), "pinion-typescript-"));
  process.on("exit", () => rmSync(folder, { recursive: true, force: true }));
  return folder;
}

/** A store of one core in a folder of its own. */
export class Store {
  readonly home = scratch();
  address = "127.0.0.1:0";
  private child: ChildProcess | undefined;

  /** With `founder`, it joins that store's cluster. */
  constructor(private readonly founder?: Store) {}

  /** After `kill`, this starts it with the same data and address. */
  async start(initFlags = ""): Promise<void> {
    const isNew = !existsSync(join(this.home, "data"));
    if (isNew && !this.founder) await this.command(`init --data-dir data ${initFlags}`.trim());
    const flags = `--listen ${this.address} --status 127.0.0.1:0 --cores 1 --cpus none --memory 1G`;
    const words = ["server", "--data-dir", "data", ...flags.split(" ")];
    if (this.founder) words.push("--join", this.founder.address);
    const child = spawn(program(), words, { cwd: this.home, stdio: ["ignore", "pipe", "ignore"] });
    this.child = child;
    process.prependListener("exit", () => child.kill("SIGKILL"));
    for await (const line of createInterface({ input: child.stdout })) {
      this.address = /listen=(\S+)/.exec(line)?.[1] ?? assert.fail(line);
      return;
    }
    assert.fail("the store did not start");
  }

  get pid(): number {
    return this.child?.pid ?? assert.fail("the store does not run");
  }

  signal(name: "SIGSTOP" | "SIGCONT"): void {
    this.child?.kill(name);
  }

  async kill(): Promise<void> {
    const { child } = this;
    this.child = undefined;
    if (child?.kill("SIGKILL")) await once(child, "exit");
  }

  /** Runs a command of `pinion` in the store's folder. */
  command(line: string, certs?: string): Promise<string> {
    const env = { PINION_CONNECT: this.address, PINION_TIMEOUT: "60s", PINION_CERTS: certs };
    return run(program(), line.split(" "), this.home, env);
  }
}

/** Returns the output of a program, which must succeed. */
export async function run(
  file: string,
  words: string[],
  cwd: string,
  env = process.env,
): Promise<string> {
  const options = { cwd, env, timeout: 5 * PATIENCE_MS };
  return (await promisify(execFile)(file, words, options)).stdout;
}

/** Runs a module in which `kv` is the package, and returns its output when it ends by itself. */
export function runScript(source: string, env = process.env): Promise<string> {
  const script = `import * as kv from "pinion-kv"; ${source}`;
  return run(process.execPath, ["--expose-gc", "--input-type=module", "-e", script], PACKAGE, env);
}

export async function until(condition: () => boolean | Promise<boolean>): Promise<void> {
  const end = Date.now() + PATIENCE_MS;
  while (!(await condition())) {
    assert.ok(Date.now() < end, "the condition has not come true");
    await sleep(10);
  }
}

export async function keysOf(pairs: AsyncIterable<{ key: Buffer }>): Promise<string[]> {
  const keys = [];
  for await (const { key } of pairs) keys.push(key.toString("latin1"));
  return keys;
}

export function texts(values: unknown[]): (string | null)[] {
  return values.map((value) => (value === null ? null : (value as Buffer).toString()));
}

/** Returns a function that gives whole numbers below its argument (xorshift32). */
export function seeded(seed: number): (end: number) => number {
  return (end) => {
    seed ^= seed << 13;
    seed ^= seed >>> 17;
    seed ^= seed << 5;
    return (seed >>> 0) % end;
  };
}

function program(): string {
  return resolve(process.env.PINION_SERVER ?? assert.fail("PINION_SERVER must name `pinion`"));
}
