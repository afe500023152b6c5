"""The package pinion_kv returns the versions of keys, and estimates the sizes of ranges."""

import os
from collections.abc import Iterator

import pinion_kv as kv
import pytest
from cluster import PATIENT, Cluster
from secure import Home


@pytest.fixture
def client(cluster: Cluster) -> Iterator[kv.Client]:
    with kv.Client(cluster.addresses, **PATIENT) as client:
        yield client


def test_a_version_guards_a_later_write(client: kv.Client, keys: list[bytes]) -> None:
    put = client.atomic_write([kv.Put(keys[0], ""), kv.Put(keys[1], "")])
    deleted = client.atomic_write([kv.Delete(keys[1])])
    read = client.txn_get_versioned(keys[:3])
    assert read == [(b"", put), (None, deleted), (None, 0)]
    for key, found in zip(keys[:3], read, strict=True):
        update = [kv.Put(key, "new", kv.UnchangedSince(found.version))]
        client.atomic_write(update)
        with pytest.raises(kv.ConditionFailedError):
            client.atomic_write(update)
    past = client.txn_scan_versioned(prefix=keys[1], at=put)
    assert list(past) == [(keys[1], b"", put)]


@pytest.mark.parametrize("pessimistic", [False, True])
def test_a_transaction_returns_versions(
    client: kv.Client, keys: list[bytes], pessimistic: bool
) -> None:
    kept, replaced, deleted = names = [keys[0] + end for end in (b"/a", b"/b", b"/c")]
    put = client.atomic_write([kv.Put(name, "old") for name in names])

    def function(transaction: kv.Transaction) -> None:
        transaction.put(replaced, "own")
        transaction.delete(deleted)
        assert transaction.get_versioned(names) == [(b"old", put), (b"own", 0), (None, 0)]
        scanned = transaction.scan_versioned(prefix=keys[0])
        assert list(scanned) == [(kept, b"old", put), (replaced, b"own", 0)]

    client.transact(function, pessimistic=pessimistic)


def test_an_estimate_counts_raw_and_transactional_keys(
    client: kv.Client, keys: list[bytes]
) -> None:
    pairs = {keys[0] + b"/%d" % number: os.urandom(10_000) for number in range(50)}
    client.batch_put(pairs)
    client.atomic_write(kv.Put(*pair) for pair in pairs.items())
    usage = client.estimate(prefix=keys[0])
    assert usage.is_complete
    assert usage.keys > 0
    assert 750_000 < usage.bytes < 2_000_000
    assert client.estimate("a", "a") == kv.Usage(0, 0, is_complete=True)
    with pytest.raises(kv.InvalidArgumentError):
        client.estimate("b", "a")


def test_a_user_estimates_only_what_it_may_read(secure: Home) -> None:
    with kv.Client(secure.addresses, certs=secure / "reader", **PATIENT) as reader:
        assert reader.estimate(prefix="app/").is_complete
        with pytest.raises(kv.PermissionDeniedError):
            reader.estimate()
