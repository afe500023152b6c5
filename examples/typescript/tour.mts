// Keys that expire, a watch, a scan and transactions: node tour.mjs HOST:PORT...
import { Client } from "pinion-kv";

const client = new Client(process.argv.slice(2), { timeoutMs: 30_000 });

const watch = await client.watch({ prefix: "session/" });
for (const key of ["session/0", "session/1", "session/2"]) {
  await client.put(key, "open", { ttlMs: 60_000 });
}

let changes = 0;
for await (const events of watch) {
  for (const event of events) console.log(`changed ${event.key.toString()}`);
  changes += events.length;
  if (changes >= 3) break;
}

for await (const { key, value } of client.scan({ prefix: "session/" })) {
  console.log(key.toString(), value.toString());
}

const accounts = ["account/alice", "account/bob"];
for (let count = 0; count < 100; count++) {
  await client.transact(async (transaction) => {
    const values = await transaction.batchGet(accounts);
    const [alice, bob] = values.map((value) => Number(value ?? 100)); // A new account has 100.
    transaction.put("account/alice", String(alice - 1));
    transaction.put("account/bob", String(bob + 1));
  });
}

const [alice, bob] = await client.txnGet(accounts);
console.log(`alice ${String(alice)}, bob ${String(bob)}`);
client.close();
