"""The first try of `transact` in the package pinion_kv, which runs on the caller's connection."""

import asyncio
import contextlib
import itertools
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pinion_kv as kv
import pytest
from cluster import PATIENT, wait_until
from pinion_kv._calls import drivers
from pinion_kv._rpc.questions import Questions
from pinion_kv._runtime import thread
from pinion_kv._transport import pool as pool_module
from proxy import Proxy
from support import warm, warm_async


class Seen:
    """Counts the calls of transactions by their names, and the hops to the I/O thread."""

    def __init__(self, monkeypatch):
        self.calls = Counter()
        self.hops = 0
        ask = Questions.ask
        start = thread._Job.start

        def count_call(questions, call, target, name, request):
            if target.lower().startswith(("txn", "transaction")) and name != "reserve":
                self.calls[f"{target.split()[0]}.{name}"] += 1
            return ask(questions, call, target, name, request)

        def count_hop(job):
            self.hops += 1
            start(job)

        monkeypatch.setattr(Questions, "ask", count_call)
        monkeypatch.setattr(thread._Job, "start", count_hop)

    def clear(self):
        self.calls.clear()
        self.hops = 0


@pytest.fixture
def seen(monkeypatch):
    return Seen(monkeypatch)


@pytest.fixture
def proxy(cluster):
    with contextlib.closing(Proxy(cluster.addresses[0])) as proxy:
        yield proxy


@pytest.fixture
def witness(cluster):
    with kv.Client(cluster.addresses[2], **PATIENT) as client:
        yield client


@pytest.fixture
def client(proxy, cluster, seen):
    """A client with a connection for its caller, through the proxy."""
    with kv.Client([proxy.address, cluster.addresses[1]], **PATIENT) as client:
        warm(client)
        seen.clear()
        yield client


def increment(transaction, keys):
    for key, value in zip(keys, transaction.batch_get(keys), strict=True):
        transaction.put(key, str(int(value or 0) + 1))


async def increment_async(transaction, keys):
    for key, value in zip(keys, await transaction.batch_get(keys), strict=True):
        transaction.put(key, str(int(value or 0) + 1))


@pytest.mark.parametrize("option", [None, "strict", "serializable", "from_replicas"])
def test_a_blocking_transfer_takes_two_calls_and_no_hop(client, seen, keys, option, monkeypatch):
    loop = thread._threads[-1].loop()
    woken = []
    wake = loop.call_soon_threadsafe
    monkeypatch.setattr(loop, "call_soon_threadsafe", lambda *it: (woken.append(it), wake(*it)))
    client.transact(lambda each: increment(each, keys), **({option: True} if option else {}))
    assert (seen.calls, seen.hops, woken) == ({"txn.get": 1, "txn.commit": 1}, 0, [])
    assert client.transact(lambda each: each.batch_get(keys)) == [b"1"] * 4
    assert (seen.calls, seen.hops, woken) == ({"txn.get": 2, "txn.commit": 1}, 0, [])


def test_concurrent_reads_on_a_loop_share_one_snapshot(cluster, witness, seen, keys):
    async def read(transaction):
        await asyncio.gather(*map(transaction.get, keys[:3]))
        await client.put(keys[0], "a raw call shares the connection")
        transaction.put(keys[0], "v")
        return await transaction.name(), await transaction.commit()

    async def test():
        await warm_async(client)
        seen.clear()
        return await client.transact(read)

    client = kv.AsyncClient(cluster.addresses, **PATIENT)
    name, commit_ts = asyncio.run(test())
    assert (seen.calls, seen.hops) == ({"txn.get": 1, "txn.commit": 1}, 0)
    assert witness.outcome(name) == commit_ts


def test_reads_of_several_threads_share_one_snapshot(client, witness, keys):
    def read(transaction):
        return set(pool.map(transaction.get, keys))

    with ThreadPoolExecutor(5) as pool:
        writes = pool.submit(
            lambda: [witness.atomic_write([kv.Add(key, 1) for key in keys]) for _ in range(50)]
        )
        while not writes.done():
            assert len(client.transact(read)) == 1
        writes.result()


def test_transactions_alone_get_a_connection_for_their_caller(cluster, seen, keys):
    def hops():
        seen.clear()
        client.transact(lambda each: increment(each, keys[:1]))
        return seen.hops

    with kv.Client(cluster.addresses, **PATIENT) as client:
        wait_until(lambda: hops() == 0)


def test_a_caller_without_a_connection_makes_the_same_calls(cluster, seen, keys, monkeypatch):
    monkeypatch.setattr(pool_module, "_CHANNELS_MAX", 0)
    with kv.Client(cluster.addresses, **PATIENT) as client:
        client.transact(lambda each: increment(each, keys))
        assert (seen.calls, seen.hops) == ({"txn.get": 1, "txn.commit": 1}, 2)


def test_reads_see_own_writes_and_one_snapshot(client, witness, seen, keys):
    def function(transaction):
        transaction.put(keys[0], "mine")
        assert transaction.get(keys[0]) == b"mine"
        witness.atomic_write([kv.Put(keys[3], "later")])
        seen.clear()
        transaction.check(keys[0])
        transaction.delete(keys[1])
        transaction.check(keys[2])
        assert transaction.batch_get(keys) == [b"mine", None, b"old", b"old"]
        transaction.compute(kv.Append(keys[1], "lost"))
        transaction.put(keys[1], "")
        assert transaction.batch_get([keys[1], keys[0], keys[1]]) == [b"", b"mine", b""]

    witness.atomic_write([kv.Put(key, "old") for key in keys])
    client.transact(function)
    assert (seen.calls, seen.hops) == ({"txn.get": 1, "txn.commit": 1}, 0)
    assert witness.txn_get(keys) == [b"mine", b"", b"old", b"later"]


def test_thousands_of_small_writes_commit_in_one_call(client, seen, keys):
    def function(transaction):
        transaction.get(keys[0])
        for number in range(2000):
            transaction.put(b"%s/%d" % (keys[number % 4], number), "")

    client.transact(function)
    assert seen.calls == {"txn.get": 1, "txn.commit": 1}
    assert len(list(client.txn_scan(prefix=keys[3]))) == 500


def test_each_commit_names_the_latest_one_of_any_connection(client, keys, monkeypatch):
    ask = Questions.ask
    observed = []

    def record(questions, call, target, name, request):
        if name in ("commit", "atomicWrite"):
            observed.append(request.get("header", request)["observedTs"])
        return ask(questions, call, target, name, request)

    def function(transaction):
        increment(transaction, keys[:1])
        return transaction.commit()

    monkeypatch.setattr(Questions, "ask", record)
    commits = [
        client.transact(function),
        function(client.begin()),
        client.atomic_write([kv.Put(keys[1], "v")]),
        client.transact(function),
    ]
    assert observed == [0, *commits[:-1]]
    assert commits == sorted(set(commits))


def read_computed(transaction, key):
    transaction.compute(kv.Append(key, "+"))
    assert transaction.get(key) == b"+"


HANDOVERS = {
    "lock": lambda each, key: each.lock([key]),
    "lock_free": lambda each, key: each.lock_free(prefix=key),
    "scan": lambda each, key: list(each.scan(prefix=key)),
    "many_reads": lambda each, key: each.batch_get(key + b"%d" % n for n in range(256)),
    "large_write": lambda each, key: each.put(key, bytes(1 << 20)),
    "computed_read": read_computed,
}


@pytest.mark.parametrize("step", HANDOVERS)
def test_a_handover_keeps_the_snapshot_and_the_name(client, witness, seen, keys, step):
    names = []

    def function(transaction):
        increment(transaction, keys[:1])
        names.append(transaction.name())
        assert not seen.hops
        witness.atomic_write([kv.Put(keys[1], "later")])
        HANDOVERS[step](transaction, keys[2])
        # A lock may move the snapshot.
        assert step.startswith("lock") or transaction.get(keys[1]) is None
        assert transaction.batch_get(keys[:1]) == [b"1"]
        names.append(transaction.name())
        return transaction.commit()

    commit_ts = client.transact(function)
    assert (seen.calls["txn.begin"], seen.calls["txn.commit"]) == (1, 0)
    assert names == [names[0]] * 2
    assert witness.outcome(names[0]) == commit_ts


@pytest.mark.parametrize("step", [None, *HANDOVERS])
@pytest.mark.parametrize("serializable", [False, True])
def test_the_store_knows_the_earlier_reads(client, witness, keys, step, serializable):
    values = []

    def function(transaction):
        values.append(transaction.get(keys[0]))
        if len(values) == 1:
            witness.atomic_write([kv.Put(keys[0], "other")])
        if step:
            HANDOVERS[step](transaction, keys[2])
        transaction.put(keys[1] if serializable else keys[0], "mine")

    client.transact(function, serializable=serializable)
    assert values == [None, b"other"]


def test_a_handover_repeats_reads_whose_values_fit_no_answer(client, keys):
    large = [keys[0] + b"/%d" % number for number in range(20)]
    runs = []

    def function(transaction):
        runs.append(sum(len(transaction.get(key)) for key in large))
        transaction.lock(keys[1:2])

    for key in large:
        client.atomic_write([kv.Put(key, bytes(4 << 20))])
    client.transact(function)
    assert runs == [80 << 20]


def test_a_read_in_flight_follows_a_handover(cluster, keys):
    async def function(transaction):
        [value, _] = await asyncio.gather(transaction.get(keys[0]), transaction.lock(keys[1:2]))
        values.append(value)
        if len(values) == 1:
            await client.atomic_write([kv.Put(keys[0], "other")])
        transaction.put(keys[0], "mine")

    async def test():
        await (await warm_async(client)).transact(function)

    values = []
    client = kv.AsyncClient(cluster.addresses, **PATIENT)
    asyncio.run(test())
    assert values == [None, b"other"]


def test_a_handover_finds_its_store_after_an_idle_connection_has_ended(client, keys):
    runs = []

    def function(transaction):
        runs.append(transaction.get(keys[0]))
        connection = client._inner._stores._current
        thread.call_soon(connection.close)
        wait_until(lambda: not connection.is_usable())
        transaction.lock(keys[1:2])

    client.transact(function)
    assert len(runs) == 1


def test_a_connection_that_ended_while_idle_costs_no_run(client, proxy, keys):
    runs = []
    proxy.cut()
    client.transact(lambda each: (runs.append(1), increment(each, keys)))
    assert (len(runs), client.txn_get(keys)) == (1, [b"1"] * 4)


def test_a_name_before_any_read_causes_no_conflict(client, witness, seen, keys):
    def function(transaction):
        transaction.put(keys[0], "last")
        name = transaction.name()
        witness.atomic_write([kv.Put(keys[0], "first")])
        return name

    assert witness.outcome(client.transact(function))
    assert (seen.calls["txn.begin"], witness.txn_get(keys[:1])) == (0, [b"last"])


@pytest.mark.parametrize(("lost", "runs"), [("answering", 1), ("calling", 2)])
def test_a_lost_commit_is_asked_for_and_done_once(client, proxy, witness, seen, keys, lost, runs):
    names = []

    def function(transaction):
        increment(transaction, keys[:1])
        names.append(transaction.name())
        if len(names) == 1:
            getattr(proxy, lost).clear()

    with ThreadPoolExecutor() as pool:
        done = pool.submit(client.transact, function)
        wait_until(lambda: proxy.requests.count(keys[0]) > 1)
        wait_until(lambda: lost == "calling" or witness.txn_get(keys)[0])
        proxy.cut()
        done.result()
    assert (seen.calls["txn.commit"], len(names)) == (1, runs)
    assert seen.calls["txn.outcome"]
    assert [bool(witness.outcome(name)) for name in names] == [False, True][-runs:]
    assert witness.txn_get(keys)[0] == b"1"


def test_an_undetermined_commit_has_its_name(client, proxy, witness, seen, keys):
    def function(transaction):
        increment(transaction, keys[:1])
        proxy.answering.clear()

    with ThreadPoolExecutor() as pool:
        done = pool.submit(client.transact, function)
        wait_until(lambda: witness.txn_get(keys)[0])
        client.close()
        assert isinstance(done.exception(), kv.UndeterminedError)
    assert seen.calls["txn.commit"] == 1
    assert witness.outcome(done.exception().name)


def is_locked(client, key, **options):
    try:
        with client.begin(**options) as other:
            other.get(key)
            other.put(key, "other")
    except kv.ConflictError as error:
        return error.kind == "locked"
    return False


@pytest.mark.parametrize("serializable", [False, True])
def test_a_second_try_holds_the_keys_of_the_first(client, witness, seen, keys, serializable):
    locked = []

    def function(transaction):
        transaction.batch_get(keys[:3])
        locked.append([is_locked(witness, key) for key in keys])
        transaction.put(keys[0], "mine")
        transaction.check(keys[1])

    client.transact(function, serializable=serializable)
    assert locked == [[False] * 4, [True, True, serializable, False]]
    assert (seen.calls["txn.commit"], seen.calls["Transaction.restart"]) == (1, 1)


def test_a_user_with_prefixes_waits_in_line_too(secure, seen):
    secure.add_user("liner", "--write app/line/ --read app/")
    certs = secure / "liner"
    locked = []

    def function(transaction):
        transaction.batch_get(["app/line/a", "app/read", "app/checked"])
        locked.append(is_locked(client, "app/line/a"))
        transaction.put("app/line/a", "mine")
        transaction.check("app/checked")

    with kv.Client(secure.addresses, certs=certs, **PATIENT) as client:
        client.transact(function)
    assert (locked, seen.calls["txn.commit"]) == ([False, True], 1)


def test_a_slow_function_commits_in_its_first_try(client, witness, seen, keys):
    def function(transaction):
        increment(transaction, keys[:1])
        # This outlasts the locks of a silent client, and the age of a spare timestamp.
        with witness.begin() as owner:
            owner.lock(keys[1:2])
            with pytest.raises((kv.ConflictError, kv.TimedOutError)):
                witness.begin(timeout=6).lock(keys[1:2])
        seen.clear()

    client.transact(function, timeout=600)
    assert (seen.calls, seen.hops) == ({"txn.commit": 1}, 0)


def test_no_commit_is_sent_after_the_deadline(client, seen, keys):
    def function(transaction):
        increment(transaction, keys[:1])
        wait_until(lambda: transaction._inner._session.deadline.seconds_left() < 0)

    with pytest.raises(kv.TimedOutError):
        client.transact(function, timeout=1)
    assert seen.calls == {"txn.get": 1}
    assert client.txn_get(keys[:1]) == [None]


def test_as_many_as_a_loop_allows_commit_in_their_first_tries(address, seen, keys):
    count = drivers._TRANSACTIONS_MAX
    has_read = itertools.count(1)

    async def test():
        async def function(transaction, key):
            await increment_async(transaction, [key])
            if next(has_read) == count:
                all_have_read.set()
            await all_have_read.wait()

        all_have_read = asyncio.Event()
        client = await warm_async(kv.AsyncClient(address, timeout=600, failover_after=600))
        seen.clear()
        names = (keys[0] + b"/%d" % number for number in range(count))
        await asyncio.gather(*(client.transact(lambda it, k=key: function(it, k)) for key in names))
        assert (seen.calls, seen.hops) == ({"txn.get": count, "txn.commit": count}, 0)
        assert [value async for _, value in client.txn_scan(prefix=keys[0])] == [b"1"] * count

    asyncio.run(test())


def test_commits_that_wait_for_a_key_leave_room_for_other_calls(address, seen, keys):
    count = drivers._CALLS_MAX + 100

    async def add(transaction):
        await transaction.get(keys[1])
        transaction.compute(kv.Add(keys[0], 1))
        runs.append(1)

    async def test():
        client = await warm_async(kv.AsyncClient(address, **PATIENT))
        async with client.begin() as owner:
            await owner.lock(keys[:1])
            burst = asyncio.gather(*(client.transact(add) for _ in range(count)))
            await asyncio.to_thread(wait_until, lambda: len(runs) >= count)
            await client.transact(lambda each: increment_async(each, keys[2:3]))
            assert seen.calls["txn.commit"] < drivers._CALLS_MAX
        await burst
        assert await client.txn_get(keys[:1]) == [b"%d" % count]

    runs = []
    asyncio.run(test())


@pytest.mark.parametrize("call", ["get", "commit"])
def test_a_cancelled_transaction_is_not_run_again(proxy, witness, seen, keys, call):
    async def function(transaction):
        await increment_async(transaction, keys[:1])
        proxy.answering.clear()

    async def test():
        client = await warm_async(kv.AsyncClient(proxy.address, **PATIENT))
        seen.clear()
        if call == "get":
            proxy.answering.clear()
        task = asyncio.create_task(client.transact(function))
        await asyncio.to_thread(wait_until, lambda: seen.calls[f"txn.{call}"])
        task.cancel()
        proxy.answering.set()
        with pytest.raises(asyncio.CancelledError):
            await task
        await client.transact(lambda each: increment_async(each, keys[1:2]))
        assert (seen.calls, seen.hops) == ({"txn.get": 2, "txn.commit": 1 + (call != "get")}, 0)
        driver = client._drivers.current()
        assert [it._calls for it in (driver.gate, driver.first_reads, driver.transactions)] == [
            0
        ] * 3

    asyncio.run(test())
    expected = [None if call == "get" else b"1", b"1"]
    wait_until(lambda: witness.txn_get(keys[:2]) == expected)


@pytest.mark.parametrize("end", ["commit", "scan"])
def test_a_try_runs_again_if_the_client_has_changed_its_store(client, keys, end):
    runs = []

    def function(transaction):
        runs.append(increment(transaction, keys[:1]))
        if len(runs) == 1:
            client._inner._stores.store_state().is_retired = True
        if end == "scan":
            list(transaction.scan(prefix=keys[1]))

    client.transact(function)
    assert (len(runs), client.txn_get(keys[:1])) == (2, [b"1"])
