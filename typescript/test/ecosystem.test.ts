/** The package under fake timers, and in a bundle. */

import assert from "node:assert/strict";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";

import { build } from "esbuild";

import { PACKAGE, PATIENCE_MS, run, scratch, Store } from "./support";

const store = new Store();

before(() => store.start());
after(() => store.kill());

/** Each source installs fake timers that never advance. */
const FAKES: Record<string, string> = {
  "replaced globals": `
    const timer = { ref: () => timer, unref: () => timer };
    for (const name of ["setTimeout", "setInterval", "setImmediate"]) global[name] = () => timer;`,
  // Jest and Vitest use this library. Node's sockets need the real `nextTick`.
  "Sinon's fake timers": `
    const library = require("@sinonjs/fake-timers");
    library.install({ toFake: Object.keys(library.timers).filter((it) => it !== "nextTick") });`,
  "the mock timers of node:test": `require("node:test").mock.timers.enable();`,
};

/** It needs a turn of the loop, a deadline, and the timer that renews a lease. */
function program(key: string): string {
  return `
    async function main() {
      const client = new kv.Client("${store.address}", { timeoutMs: ${PATIENCE_MS} });
      await client.transact((transaction) => transaction.put("${key}", "value"));
      const [value] = await client.txnGet(["${key}"]);
      const owner = new kv.Client("${store.address}");
      // On a loaded machine, such a short lease may end before it is revoked.
      const revokeOne = async () => {
        const lease = await owner.lease(1000, { timeoutMs: ${PATIENCE_MS} });
        await client.revokeLease(lease.id);
        return lease;
      };
      const again = (error) => (error instanceof kv.LeaseError ? undefined : Promise.reject(error));
      let lease;
      while (!lease) lease = await revokeOne().catch(again);
      while (!lease.signal.aborted) await client.get("${key}");
      const waiting = client.transact(async (holder) => {
        await holder.lock(["${key}"]);
        const late = { timeoutMs: 100 };
        return client.transact((other) => other.lock(["${key}"]), late).catch((it) => it);
      });
      console.log(String(value), (await waiting) instanceof kv.PinionError);
    }
    main();`;
}

describe("calls and timers work", { concurrency: true }, () => {
  const load = `const kv = require("pinion-kv");`;
  for (const [name, fake] of Object.entries(FAKES)) {
    const orders = { before: fake + load, after: load + fake };
    for (const [order, head] of Object.entries(orders)) {
      test(`with ${name} ${order} the import`, async () => {
        const source = head + program(`${name} ${order}`);
        assert.equal(await run(process.execPath, ["-e", source], PACKAGE), "value true\n");
      });
    }
  }

  for (const format of ["esm", "cjs"] as const) {
    test(`in a bundle of the format ${format}`, async () => {
      const home = scratch();
      const outfile = join(home, format === "esm" ? "bundle.mjs" : "bundle.cjs");
      const contents = `
        import * as kv from "pinion-kv";
        if (require("pinion-kv").Client !== kv.Client) throw new Error("two copies");
        ${program(format)}`;
      const stdin = { contents, resolveDir: PACKAGE };
      // The paths of tsconfig.json would lead to the sources, which users do not have.
      const settings = { bundle: true, minify: true, tsconfigRaw: {} };
      await build({ ...settings, stdin, outfile, format, platform: "node" });
      assert.equal(await run(process.execPath, [outfile], home), "value true\n");
    });
  }
});
