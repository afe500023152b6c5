"""Writes, reads and scans raw keys: python greeting.py HOST:PORT..."""

import sys

from pinion_kv import Client

with Client(sys.argv[1:]) as client:
    client.put("greeting/en", "hello")
    print(client.get("greeting/en"))
    client.batch_put({"greeting/de": "hallo", "greeting/fr": "salut"}, per_region=True)
    for key, value in client.scan(prefix="greeting/"):
        print(key.decode(), value.decode())
