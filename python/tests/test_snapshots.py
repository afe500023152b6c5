"""The snapshots of the package pinion_kv, and the ends of their holds."""

import json

import pinion_kv as kv
import pytest
from cluster import PATIENT, Cluster, output, wait_until


def holds(cluster: Cluster) -> int:
    command = ["txn", "safe-point", "--connect", cluster.addresses[0], "--output", "json"]
    return sum(it["holds"] for it in json.loads(output(cluster.program, *command))["holders"])


@pytest.mark.parametrize("method", ["snapshot", "hold_snapshot"])
def test_a_snapshot_reads_like_a_transaction(cluster: Cluster, keys: list[bytes], method) -> None:
    names = [keys[0] + b"/%03d" % number for number in range(300)]

    def read(reader: kv.Reader):
        pairs = list(reader.scan_versioned(prefix=keys[0], reverse=True, limit=2))
        return reader.get(names[0]), reader.batch_get(names), reader.get_versioned(names), pairs

    with kv.Client(cluster.addresses, **PATIENT) as client:
        put = client.atomic_write([kv.Put(name, name) for name in names])
        expected = client.transact(read)
        assert expected[1] == names
        take = getattr(client, method)
        with take() as now:
            client.atomic_write([kv.Delete(names[0]), kv.Delete(names[-1])])
            assert read(now) == expected
        with take(at=put, from_replicas=True) as past:
            assert (past.timestamp, read(past)) == (put, expected)
        with pytest.raises(kv.StoreError, match="future"):
            take(at=2**63)


def test_a_hold_ends_with_its_block_or_with_the_last_of_its_scans(cluster: Cluster) -> None:
    with kv.Client(cluster.addresses, **PATIENT) as client:
        with client.hold_snapshot():
            assert holds(cluster) == 1
        assert holds(cluster) == 0
        pairs = client.hold_snapshot().scan()
        assert holds(cluster) == 1
        del pairs
        wait_until(lambda: holds(cluster) == 0)
