"""Orders with an index by customer: python keys.py HOST:PORT..."""

import sys

from pinion_kv import Client, Transaction
from pinion_kv import tuple as keys


def place(order: int, customer: str, day: int) -> None:
    def write(transaction: Transaction) -> None:
        record = keys.pack(("shop", "orders", order))
        if (old := transaction.get(record)) is not None:
            transaction.delete(keys.pack(("shop", "by-customer", *keys.unpack(old), order)))
        transaction.put(record, keys.pack((customer, day)))
        transaction.put(keys.pack(("shop", "by-customer", customer, day, order)), b"")

    client.transact(write)


def newest_orders(customer: str, count: int) -> list[int]:
    def read(transaction: Transaction) -> list[int]:
        start, end = keys.range(("shop", "by-customer", customer))
        entries = transaction.scan(start, end, reverse=True, limit=count)
        return [keys.unpack(key)[-1] for key, _ in entries]

    return client.transact(read)


with Client(sys.argv[1:]) as client:
    place(1, "ada", day=9)
    place(2, "ada", day=10)
    place(3, "ada", day=11)
    place(3, "adam", day=11)
    print(newest_orders("ada", 5), newest_orders("adam", 5))  # [2, 1] [3]
