"""Keys that expire, a watch, a scan and transfers: python tour.py HOST:PORT..."""

import sys

from pinion_kv import Client, Transaction

ACCOUNTS = ["account/alice", "account/bob"]


def transfer(transaction: Transaction) -> None:
    alice, bob = (int(value or 100) for value in transaction.batch_get(ACCOUNTS))
    transaction.put("account/alice", str(alice - 1))
    transaction.put("account/bob", str(bob + 1))


with Client(sys.argv[1:]) as client:
    with client.watch(prefix="session/") as watch:
        for number in range(3):
            client.put(f"session/{number}", "open", ttl=60)
        events = (event for batch in watch for event in batch.events)
        for _ in range(3):
            print("changed", next(events).key.decode())
    for key, value in client.scan(prefix="session/"):
        print(key.decode(), value.decode())
    for _ in range(100):
        client.transact(transfer)
    alice, bob = (int(value or 100) for value in client.txn_get(ACCOUNTS))
    print(f"alice {alice}, bob {bob}")
