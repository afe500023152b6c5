from pinion_kv import Transaction


def append(transaction: Transaction, entry: bytes) -> None:
    number = int(transaction.lock(["log/end"])[0] or 0)
    transaction.put(f"log/entries/{number:020}", entry)
    transaction.put("log/end", str(number + 1))


def consume(transaction: Transaction, consumer: str) -> list[bytes]:
    cursor = f"log/cursors/{consumer}"
    number = int(transaction.get(cursor) or 0)
    pairs = list(transaction.scan(f"log/entries/{number:020}", "log/entries0", limit=100))
    if pairs:
        transaction.put(cursor, str(number + len(pairs)))
    return [entry for _, entry in pairs]
