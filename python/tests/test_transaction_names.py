"""The package pinion_kv names a transaction, and finds out whether it is committed."""

import contextlib
import itertools
import os
from concurrent.futures import ThreadPoolExecutor

import pinion_kv as kv
import pytest
from cluster import PATIENT, wait_until
from pinion_kv._txn import session, spare_timestamps
from proxy import Proxy
from secure import Home


@pytest.fixture
def proxy(cluster):
    with contextlib.closing(Proxy(cluster.addresses[0])) as proxy:
        yield proxy


@pytest.fixture
def client(proxy, cluster, monkeypatch):
    """A client that is connected through the proxy, and has a spare timestamp."""
    with kv.Client([proxy.address, cluster.addresses[1]], **PATIENT) as client:
        wait_for_spare(client, monkeypatch)
        yield client


@pytest.fixture
def witness(cluster):
    with kv.Client(cluster.addresses[2], **PATIENT) as client:
        yield client


def wait_for_spare(client, monkeypatch):
    monkeypatch.setattr(spare_timestamps, "_AGE_SECONDS_MAX", 600)
    client.txn_get(["k"])
    wait_until(lambda: client._inner._stores._current.spare_timestamps._ready)


CHANGES = {
    "put": lambda each, key: each.put(key, "v"),
    "delete": lambda each, key: each.delete(key),
    "max_without_effect": lambda each, key: each.compute(kv.Max(key, 0)),
    "put_and_check": lambda each, key: (each.put(key, "v"), each.check(key)),
    "read_and_put": lambda each, key: (each.get(key), each.put(key, "v")),
    "lock_and_put": lambda each, key: (each.lock([key]), each.put(key, "v")),
}


@pytest.mark.parametrize("change", CHANGES)
def test_any_store_tells_the_outcome_and_none_is_final(client, witness, keys, change):
    def prepare():
        transaction = client.begin()
        CHANGES[change](transaction, keys[2])
        transaction.compute(kv.Add(keys[0], 1))
        return transaction, transaction.name()

    witness.atomic_write([kv.Put(keys[2], "5")])
    transaction, name = prepare()
    assert kv.TransactionName.parse(str(name)) == name
    assert transaction.commit() == witness.outcome(str(name))
    transaction, name = prepare()
    assert witness.outcome(name) is None
    with pytest.raises(kv.ConflictError):
        transaction.commit()
    assert witness.outcome(name) is None
    assert witness.txn_get(keys[:1]) == [b"1"]


@pytest.mark.parametrize("pessimistic", [False, True])
@pytest.mark.parametrize("age_max", [0, 600])
def test_a_name_is_not_a_read(client, witness, keys, monkeypatch, age_max, pessimistic):
    monkeypatch.setattr(spare_timestamps, "_AGE_SECONDS_MAX", age_max)
    connected = witness.begin().commit()
    transaction = client.begin(pessimistic=pessimistic)
    transaction.put(keys[0], "last")
    name = transaction.name()
    assert (name.start_ts < connected) == bool(age_max)
    witness.atomic_write([kv.Put(keys[0], "first")])
    assert transaction.commit() == witness.outcome(name)
    assert witness.txn_get(keys[:1]) == [b"last"]


def test_each_try_has_its_own_name(client, witness, keys):
    names = []

    def write(transaction):
        transaction.put(keys[0], "v")
        names.append(transaction.name())
        if len(names) == 1:
            witness.outcome(names[0])

    client.transact(write)
    assert [bool(witness.outcome(name)) for name in names] == [False, True]


@pytest.mark.parametrize("reads", [False, True])
@pytest.mark.parametrize(("lost", "runs"), [("answering", 1), ("calling", 2)])
def test_transact_commits_once_after_a_loss(proxy, client, witness, keys, lost, runs, reads):
    tries = []

    def pay(transaction):
        if reads:
            transaction.get(keys[1])
        transaction.compute(kv.Add(keys[0], 1))
        if not tries:
            getattr(proxy, lost).clear()
        tries.append(transaction._inner._session)
        return len(tries)

    with ThreadPoolExecutor() as pool:
        paid = pool.submit(client.transact, pay)
        wait_until(lambda: tries and tries[0].may_be_committed)
        wait_until(lambda: lost == "calling" or witness.txn_get(keys)[0])
        proxy.cut()
        assert paid.result() == runs
    assert witness.txn_get(keys)[0] == b"1"


def test_transact_asks_others_if_a_store_has_used_all_the_time(proxy, client, keys, monkeypatch):
    monkeypatch.setattr(session, "_ASK_SECONDS_MIN", 4)
    proxy.calling.clear()
    with pytest.raises(kv.TimedOutError, match="changed nothing"):
        client.transact(lambda each: each.put(keys[0], "v"), timeout=0.5)
    proxy.calling.set()
    assert client.txn_get(keys)[0] is None


def test_a_transaction_of_checks_runs_again(proxy, client, keys):
    proxy.answering.clear()
    with ThreadPoolExecutor() as pool:
        done = pool.submit(client.transact, lambda each: each.check(keys[0], kv.Absent()))
        wait_until(lambda: keys[0] in proxy.requests)
        proxy.cut()
        done.result()


@pytest.mark.parametrize("way", ["begin", "transact"])
def test_an_undetermined_commit_has_its_name(proxy, client, witness, keys, way):
    def write():
        if way == "transact":
            return client.transact(lambda each: each.put(keys[0], "v"))
        with client.begin() as transaction:
            transaction.put(keys[0], "v")

    proxy.answering.clear()
    with ThreadPoolExecutor() as pool:
        done = pool.submit(write)
        wait_until(lambda: witness.txn_get(keys)[0])
        client.close()
        assert isinstance(done.exception(), kv.UndeterminedError)
    assert witness.outcome(done.exception().name)


def test_bad_names(witness, keys):
    transaction = witness.begin()
    transaction.check(keys[0])
    with pytest.raises(kv.InvalidArgumentError, match="no name"):
        transaction.name()
    for text in "", "6b", str(kv.TransactionName(77, b"k"))[:-1], "6b@" + "9" * 20:
        with pytest.raises(kv.InvalidArgumentError):
            witness.outcome(text)
    with pytest.raises(kv.StoreError) as raised:
        witness.outcome(kv.TransactionName(2**63, keys[0]))
    assert raised.value.kind == "fromFuture"


def test_a_question_takes_the_right_to_write(secure):
    app, reader = (
        kv.Client(secure.addresses, certs=secure / user, **PATIENT) for user in ("app", "reader")
    )
    transaction = app.begin()
    transaction.put("app/named", "v")
    name = transaction.name()
    with pytest.raises(kv.PermissionDeniedError):
        reader.outcome(name)
    with pytest.raises(kv.PermissionDeniedError):
        app.outcome(kv.TransactionName(name.start_ts, b"elsewhere"))
    assert transaction.commit() == app.outcome(name)


@pytest.fixture(scope="module", autouse=True)
def aging(tmp_path_factory):
    """A client, and a commit that outlives the shortest retention while the other tests run."""
    with Home(tmp_path_factory.mktemp("aging"), os.environ["PINION_SERVER"]) as home:
        (home / "short.toml").write_text("[txn]\nretention_seconds = 10\n")
        home.run("init --data-dir 1", certs=None)
        home.start("1", "--config", "short.toml")
        with kv.Client(home.addresses, **PATIENT) as client:
            with client.begin() as transaction:
                transaction.put("k", "old")
                name = transaction.name()
            client.atomic_write([kv.Put("k", "new")])
            yield client, name


def test_a_transaction_beyond_the_retention_is_too_old(aging):
    client, name = aging
    unknown = (kv.TransactionName(name.start_ts, b"%d" % key) for key in itertools.count())
    with pytest.raises(kv.TooOldError):
        wait_until(lambda: client.outcome(next(unknown)))
    with contextlib.suppress(kv.TooOldError):
        assert client.outcome(name)
