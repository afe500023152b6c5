"""Moves money between two accounts, with pycapnp and the schemas alone: no client library.

    pip install pycapnp
    python transfer.py 127.0.0.1:20160 path/to/capnp/schema

Two reads and one conditional write: the write changes both accounts if neither was changed since it
was read, and nothing otherwise. Both accounts must be in one region, as keys of a small store are.
With several stores, ask the one that an answer `notLeader` names.
"""

import asyncio
import pathlib
import sys

import capnp

ACCOUNTS = [b"account/alice", b"account/bob"]
# Errors after which nothing was changed, and the same store can be asked again.
PASSING = ("conditionFailed", "locked", "serverBusy", "staleCommand", "epochNotMatch")


async def pause_after(error):
    """Waits a moment if another try may succeed, and raises the error otherwise."""
    kind = error.store.which() if error.which() == "store" else error.which()
    if kind not in PASSING:
        raise RuntimeError(f"the store refused: {error}")
    await asyncio.sleep(0.01)


async def transfer(txn, amount):
    """Moves `amount` from the first account to the second. The new balances, or None if the first
    account has too little."""
    # The store waits so long for transactions that are changing the accounts.
    patient = {"lockWaitMs": 100}
    while True:
        found = await txn.get(header=patient, keys=ACCOUNTS)
        if found.which() == "error":
            await pause_after(found.error)
            continue
        accounts = found.results
        balances = [int(there.value) if there.which() == "value" else 100 for there in accounts]
        if balances[0] < amount:
            return None
        balances = [balances[0] - amount, balances[1] + amount]
        answer = await txn.atomicWrite(
            header=patient,
            mutations=[
                {
                    "key": key,
                    "put": str(balance).encode(),
                    "condition": {"unchangedSince": account.commitTs},
                }
                for key, balance, account in zip(ACCOUNTS, balances, found.results)
            ]
        )
        if answer.which() == "committedTs":
            return balances
        await pause_after(answer.error)


async def main(address, schemas):
    pinion = capnp.load(f"{schemas}/pinion.capnp", imports=[f"{schemas}/include"])
    host, port = address.rsplit(":", 1)
    stream = await capnp.AsyncIoStream.create_connection(host=host, port=int(port))
    store = capnp.TwoPartyClient(stream).bootstrap().cast_as(pinion.Pinion)
    balances = await transfer(store.txnKv().txnKv, 10)
    print("alice has {}, bob has {}".format(*balances) if balances else "alice has too little")


if __name__ == "__main__":
    own_schemas = pathlib.Path(__file__).parent / "../../capnp/schema"
    schemas = sys.argv[2] if len(sys.argv) > 2 else own_schemas
    asyncio.run(capnp.run(main(sys.argv[1], schemas)))
