// Moves 10 from one account to another, COUNT times. A new account has 100.
import type { Transaction$Client } from "./generated/txn.js";
import { bytes, connect, text } from "./store.js";

/** One try. Returns the store's error, or nothing if the transfer is committed. */
async function transfer(transaction: Transaction$Client, keys: string[]) {
  const read = await transaction.get((request) => {
    const list = request._initKeys(keys.length);
    keys.forEach((key, index) => list.set(index, bytes(key)));
  }).promise(); // First round trip: begin and get.
  if (read._isError) return read.error;
  const [from, to] = read.results.map((got) => (got._isValue ? BigInt(text(got.value)) : 100n));
  if (from < 10n) throw new Error(`${keys[0]} has too little`);

  transaction.write((request) => {
    request._initMutations(2).forEach((mutation, index) => {
      mutation.key = bytes(keys[index]);
      mutation.put = bytes(String(index === 0 ? from - 10n : to + 10n));
    });
  }); // If this fails, so does the commit.
  const commit = await transaction.commit().promise(); // Second round trip.
  return commit._isError ? commit.error : undefined;
}

const [address, from, to, count = "1"] = process.argv.slice(2);
if (!to || from === to || !/^\d+$/.test(count)) {
  throw new Error("usage: transfer.js HOST:PORT FROM TO [COUNT]");
}
const store = connect(address);
const txn = store.pinion.txn().getTxn();
for (let done = 0; done < Number(count); done++) {
  const transaction = txn.begin((request) => (request.timeoutMs = 60_000)).getTransaction();
  try {
    for (let tries = 1, error; (error = await transfer(transaction, [from, to])); tries++) {
      // After `undetermined` the money may have moved.
      if (!error.retryable || tries === 100) throw new Error(error.message);
      transaction.restart();
    }
  } catch (error) {
    transaction.rollback(); // capnp-es never releases a transaction, so it would stay open.
    throw error;
  }
}
store.close();
console.log(`moved ${10 * Number(count)}`);
