"""The package pinion_kv does what a call asks, or raises: batches, times to live and deletions."""

import itertools
import math
import os
import pickle

import pinion_kv as kv
import pytest
from cluster import PATIENCE_SECONDS, PATIENT, Cluster, output, wait_until
from pinion_kv._kv.batch import raise_failures


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    """A store whose keys these tests may delete."""
    with Cluster(tmp_path_factory.mktemp("requests"), stores=1) as cluster:
        cluster.command("split", "full/", "full0")
        yield cluster


@pytest.fixture
def client(store):
    with kv.Client(store.addresses, **PATIENT) as client:
        yield client


def test_a_batch_raises_for_a_refused_write(store, client):
    options = ["--connect", store.addresses[0], "--timeout", PATIENCE_SECONDS]
    output(store.program, "quota", "set", "full", "--prefix", "full/", "--size", "1K", *options)
    numbers = itertools.count()

    def is_full():
        puts = [kv.Put("a", "old"), kv.Put(f"full/{next(numbers)}", os.urandom(4000))]
        return client.batch(puts, return_errors=True)[1]

    wait_until(is_full)
    with pytest.raises(kv.BatchError, match="2 of 4 operations") as raised:
        client.batch([kv.Put("a", "new"), kv.Put("full/a", "v"), kv.Get("full/a"), kv.Get("a")])
    error = pickle.loads(pickle.dumps(raised.value))
    assert (error.kind, error.quota, error.retryable) == ("diskFull", "full", False)
    assert not isinstance(error, kv.UndeterminedError)
    done, refused, refused_get, value = error.results
    assert (done, refused.quota, refused_get.quota, value) == (None, "full", "full", b"new")
    with pytest.raises(kv.BatchError, match="quota") as raised:
        client.batch_put({"a": "v", "full/a": "v"}, per_region=True)
    done, refused = raised.value.results
    assert (done, refused.quota, raised.value.retryable) == (None, "full", False)
    assert client.batch_get(["a", "full/a"]) == [b"v", None]


def test_a_deletion_per_region_says_which_keys_are_deleted(tmp_path):
    with Cluster(tmp_path, stores=2, flags_of=lambda n: ["--labels", f"rack={n}"]) as cluster:
        # The second store gets the only replica of one region, and dies.
        cluster.command("balance", "off")
        keys = ["--raw", "--prefix", "z"]
        cluster.command("rules", "set", "lost", *keys, "--replicas", 1, "--on", "rack=2")

        def has_moved():
            return any([peer["store"] for peer in it["peers"]] == [2] for it in cluster.regions())

        wait_until(has_moved)
        with kv.Client(cluster.addresses[0], **PATIENT) as client:

            def is_partly_deleted():
                client.batch_put({"a": "v", "z": "v"}, per_region=True)
                cluster.servers[1].kill()
                cluster.servers[1].wait()
                # The call fails as a whole if it is slow, or the store has no route to a region.
                with pytest.raises(kv.PinionError) as raised:
                    client.batch_delete(["a", "z"], per_region=True, timeout=2)
                if isinstance(raised.value, kv.BatchError) and raised.value.results[0] is None:
                    return True
                cluster.restart(2)
                return False

            wait_until(is_partly_deleted)
            assert client.get("a") is None


def test_a_batch_error_says_whether_a_write_may_be_done():
    put, get = {"key": b"k", "put": b"v"}, {"key": b"k", "get": None}
    busy, doubt = kv.UnavailableError("busy"), kv.UndeterminedError("lost")
    busy.code = "rateLimited"
    for operations, results, is_undetermined, retryable in [
        ([put, put], [busy, doubt], True, False),
        ([put, put], [busy, None], False, False),
        ([put, get], [busy, None], False, True),
    ]:
        with pytest.raises(kv.BatchError) as raised:
            raise_failures(operations, results)
        error = raised.value
        assert isinstance(error, kv.UndeterminedError) == is_undetermined
        assert (error.code, error.retryable, error.results) == ("rateLimited", retryable, results)


@pytest.mark.parametrize("ttl", [0, -1, 0.00099, math.nan, math.inf])
def test_each_call_refuses_a_time_to_live_below_a_millisecond(client, ttl):
    client.put("k", "old")
    for call in [
        lambda: client.put("k", "v", ttl=ttl),
        lambda: client.compare_and_swap("k", "old", "v", ttl=ttl),
        lambda: client.batch([kv.Put("k", "v")], ttl=ttl),
        lambda: client.batch_put({"k": "v"}, ttl=ttl),
        lambda: client.batch_put({"k": "v"}, per_region=True, ttl=ttl),
        lambda: client.bulk_load({"k": "v"}, ttl=ttl),
        lambda: client.grant_lease(ttl),
        lambda: client.lock("k", ttl=ttl),
    ]:
        with pytest.raises(kv.InvalidArgumentError, match="ttl"):
            call()
    assert client.get("k") == b"old"


@pytest.mark.parametrize(
    "call",
    [
        lambda client: client.batch_put(("x1", "y1")),
        lambda client: client.batch_put(("x1", "y1"), per_region=True),
        lambda client: client.bulk_load(("x1", "y1")),
        lambda client: client.atomic_write([kv.Add("x", None)]),
    ],
)
def test_a_malformed_write_is_not_taken_for_another(client, call):
    with pytest.raises(TypeError):
        call(client)
    assert (client.get("x"), client.txn_get(["x"])) == (None, [None])


@pytest.mark.parametrize("kind", ["", "txn_"])
def test_all_keys_are_deleted_only_on_request(client, kind):
    names = "delete_range", "delete_prefix", "delete_all", "scan"
    delete_range, delete_prefix, delete_all, scan = (getattr(client, kind + it) for it in names)
    delete_all()
    keys = [b"a", b"a\xff", b"a\xff\xff1", b"b", b"\xff", b"\xff1"]
    (client.atomic_write if kind else client.batch)([kv.Put(key, "v") for key in keys])
    for call in [
        lambda: delete_prefix(""),
        lambda: delete_prefix(None),
        lambda: delete_range(None, None),
        lambda: delete_range("a", None),
    ]:
        with pytest.raises(kv.InvalidArgumentError, match=f"`{kind}delete_all`"):
            call()
    delete_prefix(b"a\xff")
    delete_prefix(b"\xff")
    assert [key for key, _ in scan()] == [b"a", b"b"]
    delete_all()
    assert list(scan()) == []


def test_deleting_all_keys_leaves_the_other_families(store, client):
    with kv.Client(store.addresses, family="lock", **PATIENT) as other:
        client.put("k", "v")
        other.put("k", "v")
        other.delete_all()
        assert (client.get("k"), other.get("k")) == (b"v", None)
