"""The package pinion_kv watches keys through any store."""

import pinion_kv as kv
import pytest
from cluster import PATIENCE_SECONDS


@pytest.fixture
def client(cluster):
    patient = {"timeout": PATIENCE_SECONDS, "failover_after": PATIENCE_SECONDS}
    with kv.Client(cluster.addresses, **patient) as client:
        yield client


def events_of(watch, count):
    events = []
    while len(events) < count:
        events += next(watch).events
    return events


def test_raw_changes_come_in_order_and_again_from_a_position(client, keys):
    watch = client.watch(keys[0])
    position = watch.position
    client.put(keys[0], "", ttl=3600)
    client.put(keys[1], "other")
    assert not client.compare_and_swap(keys[0], "wrong", "never")
    client.delete(keys[0])
    client.delete_range(keys[0], keys[0] + b"\0")
    events = events_of(watch, 3)
    assert [(event.kind, event.key, event.value) for event in events] == [
        ("put", keys[0], b""),
        ("delete", keys[0], None),
        ("delete_range", keys[0], None),
    ]
    assert events[0].expiry_ms
    assert events_of(client.watch(keys[0], position=position), 3) == events
    with pytest.raises(kv.InvalidArgumentError, match="other keys"):
        client.watch(keys[1], position=position).poll()


def test_transactions_come_whole_and_again_after_a_mark(client, keys):
    watch = client.txn_watch()
    mark = watch.mark
    first = client.atomic_write([kv.Put(key, "1") for key in keys])
    second = client.atomic_write([kv.Delete(keys[0])])
    events = events_of(watch, len(keys) + 1)
    assert [(event.commit_ts, event.key, event.value) for event in events] == [
        *((first, key, b"1") for key in sorted(keys)),
        (second, keys[0], None),
    ]
    assert watch.mark >= second
    assert events_of(client.txn_watch(after=mark), len(events)) == events
