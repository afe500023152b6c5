"""Moves money with pycapnp and the schemas alone: python transfer.py HOST:PORT [SCHEMA_DIR]"""
import asyncio
import sys

import capnp

async def transfer(txn, amount, keys=(b"account/alice", b"account/bob")):
    for attempt in range(100):
        transaction = txn.begin().transaction
        answer = await transaction.get(keys)  # First round trip: begin and get.
        if answer.which() == "results":
            old = [int(got.value) if got.which() == "value" else 100 for got in answer.results]
            if old[0] < amount:
                return None
            new = [old[0] - amount, old[1] + amount]
            puts = [{"key": key, "put": b"%d" % balance} for key, balance in zip(keys, new)]
            _, answer = await asyncio.gather(transaction.write(puts), transaction.commit())
            if answer.which() == "committedTs":
                return new
        if not answer.error.retryable:  # After `undetermined` the money may have moved.
            break
        await asyncio.sleep(0.002 * attempt)
    raise RuntimeError(answer.error)

async def main(address, schemas=f"{sys.path[0]}/../../capnp/schema"):
    pinion = capnp.load(f"{schemas}/pinion.capnp", imports=[f"{schemas}/include"])
    stream = await capnp.AsyncIoStream.create_connection(*address.rsplit(":", 1))
    store = capnp.TwoPartyClient(stream).bootstrap().cast_as(pinion.Pinion)
    balances = await transfer(store.txn().txn, 10)
    print("alice has {}, bob has {}".format(*balances) if balances else "alice has too little")

if __name__ == "__main__":
    asyncio.run(capnp.run(main(*sys.argv[1:])))
