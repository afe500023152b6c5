"""Finds users by their city: python secondary_index.py HOST:PORT..."""

import sys

from pinion_kv import Client, Transaction


def move(user: str, city: str) -> None:
    def update(transaction: Transaction) -> None:
        if (old := transaction.get(f"users/{user}")) is not None:
            transaction.delete(f"by-city/{old.decode()}\0{user}")
        transaction.put(f"users/{user}", city)
        transaction.put(f"by-city/{city}\0{user}", user)

    client.transact(update)


def residents(city: str) -> list[str]:
    def find(transaction: Transaction) -> list[str]:
        return [user.decode() for _, user in transaction.scan(prefix=f"by-city/{city}\0")]

    return client.transact(find)


with Client(sys.argv[1:]) as client:
    move("alice", "Oslo")
    move("bob", "Oslo")
    move("alice", "Lima")
    print(residents("Oslo"), residents("Lima"))
