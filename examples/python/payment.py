"""Makes a payment once, even if the program dies and runs again: python payment.py HOST:PORT..."""

import sqlite3
import sys

from pinion_kv import Add, Client, Transaction

ORDER = 17
journal = sqlite3.connect("payments.db", isolation_level=None)
journal.execute("CREATE TABLE IF NOT EXISTS tries (id PRIMARY KEY, name)")


def pay(transaction: Transaction) -> None:
    transaction.compute(Add("balance/alice", -10, min=-100))
    transaction.compute(Add("balance/shop", 10))
    # The name is durable before the commit is sent. Each try has its own.
    journal.execute("REPLACE INTO tries VALUES (?, ?)", (ORDER, str(transaction.name())))


with Client(sys.argv[1:]) as client:
    earlier = journal.execute("SELECT name FROM tries WHERE id = ?", (ORDER,)).fetchone()
    if earlier and client.outcome(earlier[0]) is not None:
        print("paid before")
    else:
        client.transact(pay, timeout=30)
        print("paid")
