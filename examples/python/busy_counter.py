import random

from pinion_kv import Add, Client, Transaction


def count(transaction: Transaction) -> None:
    transaction.compute(Add(f"visits/{random.randrange(16):02}", 1))


def total(client: Client) -> int:
    return sum(int(part) for _, part in client.txn_scan(prefix="visits/"))
