from pinion_kv import Add, Client, Transaction


def prefix(transaction: Transaction) -> str:
    generation = int(transaction.get("cache/generation") or 0)
    transaction.check("cache/generation")
    return f"cache/{generation:020}/"


def drop(client: Client) -> None:
    client.atomic_write([Add("cache/generation", 1)])
    generation = int(client.txn_get(["cache/generation"])[0] or 0)
    client.txn_delete_range("cache/0", f"cache/{generation:020}")
