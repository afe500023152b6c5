from pinion_kv import Transaction
from pinion_kv import tuple as keys


def put_until(transaction: Transaction, key: bytes, value: bytes, deadline: int) -> None:
    transaction.put(key, keys.pack((deadline, value)))
    transaction.put(keys.pack(("expiry", deadline, key)), key)


def sweep(transaction: Transaction, now: int) -> int:
    due = transaction.lock_free(keys.pack(("expiry",)), keys.pack(("expiry", now)), limit=100)
    records = transaction.lock([key for _, key in due])
    for (entry, key), record in zip(due, records):
        transaction.delete(entry)
        if record and keys.unpack(record)[0] < now:
            transaction.delete(key)
    return len(due)
