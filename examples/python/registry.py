"""A service is listed while it lives: python registry.py HOST:PORT..."""

import sys

from pinion_kv import Client, Put

with Client(sys.argv[1:]) as client:
    # The service registers itself.
    lease = client.hold_lease(ttl=10)
    client.atomic_write([Put("services/web/1", "web-1:8080", lease=lease)])

    # A caller lists the services, and watches from the timestamp of that list.
    snapshot = client.begin()
    services = dict(snapshot.scan(prefix="services/web/"))
    watch = client.txn_watch(prefix="services/web/", after=snapshot.commit())
    print(services)

    # The service stops. After a crash, its lease would end by itself.
    lease.revoke()

    while services:
        for event in watch.poll().events:
            if event.value is None:
                services.pop(event.key, None)
            else:
                services[event.key] = event.value
    print(services)
