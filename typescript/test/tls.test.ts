import assert from "node:assert/strict";
import { once } from "node:events";
import { copyFileSync, mkdirSync, mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { createServer } from "node:tls";
import { inspect } from "node:util";

import * as kv from "pinion-kv";

import { PATIENT, runScript, Store } from "./support";

const store = new Store();
const path = (...parts: string[]): string => join(store.home, ...parts);

before(async () => {
  await store.start("--secure --certs admin");
  await store.command("user add app --write app/", "admin");
  await store.command("token create app --out token", "admin");
});

after(() => store.kill());

/** Returns a folder with these files of the administrator's. */
function folderOf(...names: string[]): string {
  const folder = mkdtempSync(path("certs-"));
  for (const name of names) copyFileSync(path("admin", name), join(folder, name));
  return folder;
}

const whole = (): string => folderOf("ca.crt", "tls.crt", "tls.key");
const token = (): string => readFileSync(path("token/token"), "utf8").trim();

test("the variables name the folder and the token, and the process ends by itself", async () => {
  const env = { PINION_CERTS: folderOf("ca.crt"), PINION_TOKEN: token() };
  const script = `
    const client = new kv.Client("${store.address}", { timeoutMs: 60000 });
    await client.put("app/large", Buffer.alloc(3 << 20));
    console.log((await client.get("app/large")).length);
    console.log(await client.get("other").catch((error) => error.name));
  `;
  assert.equal(await runScript(script, env), `${3 << 20}\nPermissionDeniedError\n`);
});

test("a user estimates, locks and observes within its prefix", async () => {
  const client = new kv.Client(store.address, { ...PATIENT, certs: path("token") });
  assert.ok((await client.estimate({ prefix: "app/" })).isComplete);
  await assert.rejects(client.estimate({}), kv.PermissionDeniedError);
  await assert.rejects(client.lock("other"), kv.PermissionDeniedError);
  const election = client.election("app/leader");
  const lock = await election.campaign("first");
  await lock.proclaim("second");
  assert.deepEqual(await election.leader(), { value: Buffer.from("second"), fence: lock.fence });
  await lock.release();
  client.close();
});

test("each missing or damaged file is named", () => {
  const damages: [string, (file: string) => void][] = [
    ["ca.crt", (file) => writeFileSync(file, "")],
    ["ca.crt", (file) => writeFileSync(file, "-----BEGIN CERTIFICATE-----\nAA", { flag: "a" })],
    ["tls.crt", (file) => writeFileSync(file, Buffer.alloc(2 << 20))],
    ["tls.key", (file) => writeFileSync(file, "no key")],
    ["token", (file) => writeFileSync(file, "two words")],
    ["token", (file) => mkdirSync(file)],
  ];
  for (const [name, damage] of damages) {
    const certs = whole();
    damage(join(certs, name));
    const error = { name: "TlsError", message: new RegExp(`/${name} `) };
    assert.throws(() => new kv.Client(store.address, { certs }), error);
  }
  const certs = folderOf("ca.crt", "tls.crt");
  assert.throws(() => new kv.Client(store.address, { certs }), /tls.key is missing/);
});

test("a folder that is damaged later leaves the earlier certificates", async () => {
  const certs = whole();
  const client = new kv.Client(store.address, { ...PATIENT, certs });
  writeFileSync(join(certs, "tls.key"), "");
  const warned = once(process, "warning");
  assert.equal(await client.get("absent"), null);
  assert.match(String((await warned)[0]), /earlier certificates stay/);
  client.close();
});

test("a token is neither shown nor sent without TLS", () => {
  const client = new kv.Client(store.address, { certs: folderOf("ca.crt"), token: token() });
  assert.ok(!inspect(client, { depth: null, showHidden: true }).includes(token()));
  assert.throws(() => new kv.Client(store.address, { token: token() }), /only over TLS/);
});

test("a server with a user's certificate gets no token", async () => {
  const [cert, key] = ["tls.crt", "tls.key"].map((name) => readFileSync(path("admin", name)));
  let receivedBytes = 0;
  const server = createServer({ cert, key }, (socket) => {
    socket.on("data", (data: Buffer) => (receivedBytes += data.length));
    socket.on("error", () => undefined);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const client = new kv.Client(address, { ...PATIENT, certs: path("token") });
  await assert.rejects(client.get("app/key"), kv.TlsError);
  await once(server.close(), "close");
  assert.equal(receivedBytes, 0);
});

test("a store without TLS is used only if the folder allows that", async () => {
  const plain = new Store();
  await plain.start();
  try {
    const certs = whole();
    const client = new kv.Client(plain.address, { timeoutMs: 1000, certs });
    await assert.rejects(client.get("key"), /speaks no TLS/);
    writeFileSync(join(certs, "allow-plain"), "");
    assert.equal(await client.get("key", PATIENT), null);
    client.close();
  } finally {
    await plain.kill();
  }
});
