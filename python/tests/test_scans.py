"""A scan of the package pinion_kv shows its transaction's writes as they were when it began."""

import asyncio
import itertools
import random
from collections.abc import Iterator

import pinion_kv as kv
import pytest
from cluster import PATIENT, Cluster
from pinion_kv._kv import scan as scan_module


@pytest.fixture
def client(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[kv.Client]:
    """A client whose pages have two pairs."""
    monkeypatch.setattr(scan_module, "_FIRST_PAGE_PAIRS", 2)
    monkeypatch.setattr(scan_module, "_PAGE_PAIRS_MAX", 2)
    with kv.Client(cluster.addresses, **PATIENT) as client:
        yield client


@pytest.mark.parametrize("pessimistic", [False, True])
def test_interleaved_scans_agree_with_copies_of_a_map(
    client: kv.Client, keys: list[bytes], pessimistic: bool
) -> None:
    names = [keys[0] + b"/%02d" % number for number in range(16)]
    stored = dict.fromkeys(names[::2], b"stored")
    client.atomic_write([kv.Put(*pair) for pair in stored.items()])

    def play(transaction: kv.Transaction) -> dict[bytes, bytes]:
        choose, model, scans = random.Random(1), dict(stored), []
        for step in range(600):
            key, value, action = choose.choice(names), b"%d" % step, choose.randrange(12)
            if action == 0:
                transaction.put(key, value)
                model[key] = value
            elif action == 1:
                transaction.delete(key)
                model.pop(key, None)
            elif action == 2:
                transaction.compute(kv.Append(key, value))
                model[key] = model.get(key, b"") + value
            elif action == 3:
                assert transaction.get(key) == model.get(key)
            elif action == 4 or not scans:
                reverse, keys_only = choose.random() < 0.5, choose.random() < 0.3
                options = {"limit": choose.choice([None, 1, 5]), "keys_only": keys_only}
                scan = transaction.scan(key, prefix=keys[0], reverse=reverse, **options)
                pairs = [(it, b"" if keys_only else model[it]) for it in model if it >= key]
                scans.append((scan, iter(sorted(pairs, reverse=reverse)[: options["limit"]])))
            else:
                scan, expected = both = choose.choice(scans)
                pair = next(scan, None)
                assert pair == next(expected, None), step
                if pair is None or choose.random() < 0.02:
                    scans.remove(both)
        return model

    model = client.transact(play, pessimistic=pessimistic)
    assert dict(client.txn_scan(prefix=keys[0])) == model


def test_a_loop_moves_each_entry_once(
    client: kv.Client, cluster: Cluster, keys: list[bytes]
) -> None:
    prefix = keys[0] + b"/"
    client.atomic_write([kv.Put(prefix + bytes([number]), "") for number in range(10)])

    async def move(transaction: kv.AsyncTransaction) -> None:
        async for key, _, _ in transaction.scan_versioned(prefix=prefix):
            transaction.delete(key)
            transaction.put(prefix + bytes([key[-1] + 100]), "")

    async def main() -> None:
        async with kv.AsyncClient(cluster.addresses, **PATIENT) as other:
            await other.transact(move)

    asyncio.run(main())
    assert [key[-1] for key, _ in client.txn_scan(prefix=prefix)] == list(range(100, 110))


def test_a_dropped_scan_leaves_no_replaced_value_at_the_store(
    client: kv.Client, keys: list[bytes]
) -> None:
    client.atomic_write([kv.Put(keys[0] + b"/%d" % number, "") for number in range(5)])

    def replace(transaction: kv.Transaction) -> None:
        # Together these values exceed a transaction's size.
        for _ in range(20):
            for _ in itertools.islice(transaction.scan(prefix=keys[0]), 1):
                transaction.put(keys[0] + b"/z", bytes(1 << 20))
                transaction.get(keys[1])

    client.transact(replace)
    assert client.txn_get([keys[0] + b"/z"]) == [bytes(1 << 20)]
