"""Moves money between two accounts: python transfer.py HOST:PORT..."""

import sys

from pinion_kv import Client, Transaction


def transfer(transaction: Transaction) -> str:
    values = transaction.batch_get(["account/alice", "account/bob"])
    alice, bob = (int(value or 100) for value in values)  # A new account has 100.
    if alice < 10:
        return "alice has too little"
    transaction.put("account/alice", str(alice - 10))
    transaction.put("account/bob", str(bob + 10))
    return f"alice has {alice - 10}, bob has {bob + 10}"


with Client(sys.argv[1:]) as client:
    print(client.transact(transfer))
