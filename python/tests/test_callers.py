"""The package pinion_kv on the connections that callers drive themselves."""

import asyncio
import contextlib
import gc
import sys
import time
import tracemalloc
from concurrent.futures import ThreadPoolExecutor

import pinion_kv as kv
import pytest
from cluster import PATIENT, wait_until
from pinion_kv._calls import drivers
from pinion_kv._runtime import thread as thread_module
from proxy import Proxy
from support import warm, warm_async


class Counting(Proxy):
    def connections(self):
        return len(self._sockets) // 2


@pytest.fixture
def proxy(address):
    with contextlib.closing(Counting(address)) as proxy:
        yield proxy


@pytest.fixture
def jobs(monkeypatch):
    """Gets an element for each coroutine that the I/O thread runs for a caller."""
    started, start = [], thread_module._Job.start
    monkeypatch.setattr(thread_module._Job, "start", lambda job: (started.append(1), start(job)))
    return started


def test_raw_calls_do_without_the_io_thread(address, keys, jobs):
    async def test():
        client = await warm_async(kv.AsyncClient(address, **PATIENT))
        jobs.clear()
        await asyncio.gather(*(client.put(key, key) for key in keys))
        assert await client.batch_get(keys) == keys
        assert not jobs

    asyncio.run(test())
    client = warm(kv.Client(address, **PATIENT))
    jobs.clear()
    assert [client.get(key) for key in keys] == keys
    assert not jobs


def test_the_calls_of_one_turn_share_a_write(address):
    async def test():
        client = await warm_async(kv.AsyncClient(address, **PATIENT))
        questions = client._drivers.current()._pump.channel.questions
        before = questions.batch
        await asyncio.gather(*(client.get(f"turn/{number}") for number in range(200)))
        # The first call does not wait for the others, and a ping may add a write.
        assert questions.batch - before <= 3

    asyncio.run(test())


def test_one_call_takes_one_connection_and_many_loops_share_a_second(proxy, keys):
    client = kv.AsyncClient(proxy.address, **PATIENT)
    asyncio.run(client.put(keys[0], "v"))
    assert proxy.connections() == 1
    asyncio.run(warm_async(client))
    for _ in range(30):
        assert asyncio.run(client.get(keys[0])) == b"v"
    assert proxy.connections() == 2


def test_more_threads_and_loops_than_connections_get_their_own_answers(proxy, keys):
    blocking, awaited = (
        kv.Client(proxy.address, **PATIENT),
        kv.AsyncClient(proxy.address, **PATIENT),
    )

    async def call(key):
        await awaited.put(key, key)
        assert await awaited.get(key) == blocking.get(key) == key

    async def calls(thread):
        for turn in range(5):
            await asyncio.gather(
                *(call(keys[0] + b"%d/%d/%d" % (thread, turn, n)) for n in range(4))
            )

    with ThreadPoolExecutor(40) as pool:
        list(pool.map(lambda thread: asyncio.run(calls(thread)), range(40)))
    assert proxy.connections() <= 2 * 17


def test_a_loop_that_cannot_watch_sockets_uses_the_io_thread(address, keys):
    class LikeWindows(asyncio.SelectorEventLoop):
        def add_reader(self, *_):
            raise NotImplementedError

    with contextlib.closing(LikeWindows()) as loop:
        client = loop.run_until_complete(warm_async(kv.AsyncClient(address, **PATIENT)))
        loop.run_until_complete(client.put(keys[0], "v"))
        assert loop.run_until_complete(client.get(keys[0])) == b"v"


def test_a_write_is_not_sent_on_a_connection_that_ended_while_nobody_looked(proxy, keys):
    blocking = warm(kv.Client(proxy.address, **PATIENT))
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        awaited = loop.run_until_complete(warm_async(kv.AsyncClient(proxy.address, **PATIENT)))
        proxy.cut()
        for client in blocking._inner, awaited:
            wait_until(lambda client=client: not client._stores._current.is_usable())
            wait_until(lambda c=client: all(it.stream.wait(0) for it in c._stores.pool._channels))
        assert blocking.compare_and_swap(keys[0], None, "v")
        assert loop.run_until_complete(awaited.compare_and_swap(keys[1], None, "v"))


def test_a_blocked_loop_keeps_its_locks_and_gets_its_answers(address, keys):
    async def test():
        client = await warm_async(kv.AsyncClient(address, timeout=60, failover_after=0.4))
        async with client.begin() as owner:
            await owner.lock(keys[:1])
            writes = [asyncio.create_task(client.put(key, "v", timeout=2)) for key in keys]
            await asyncio.sleep(0)
            # The store frees the locks of a connection after 3 s without a message.
            with pytest.raises(kv.PinionError):
                kv.Client(address).begin(timeout=4.5).lock(keys[:1])
            owner.put(keys[0], "mine")
        await asyncio.gather(*writes)
        assert await client.txn_get(keys[:1]) == [b"mine"]

    asyncio.run(test())


def test_closing_ends_the_calls_of_other_threads_and_loops(proxy, keys):
    blocking = warm(kv.Client(proxy.address, **PATIENT))
    awaited = kv.AsyncClient(proxy.address, **PATIENT)
    asyncio.run(warm_async(awaited))
    proxy.answering.clear()
    with ThreadPoolExecutor() as pool:
        read = pool.submit(blocking.get, keys[0])
        write = pool.submit(asyncio.run, awaited.put(keys[1], "v"))
        wait_until(lambda: keys[0] in proxy.requests and keys[1] in proxy.requests)
        blocking.close()
        asyncio.run(awaited.close())
        assert isinstance(read.exception(), kv.ClosedError)
        assert isinstance(write.exception(), kv.UndeterminedError)


@contextlib.contextmanager
def at_line(number, action):
    """Runs `action` before that line of the package. The result says whether it has."""
    count, reached = 0, []

    def trace(frame, event, _):
        nonlocal count
        if "pinion_kv" not in frame.f_code.co_filename or frame.f_code.co_name == "__del__":
            return None
        count += event == "line"
        if count == number and not reached:
            reached.append(True)
            action()
        return trace

    sys.settrace(trace)
    try:
        yield reached
    finally:
        sys.settrace(None)


def interrupt():
    raise KeyboardInterrupt


def each_line(action, call):
    """Makes a call once for each of its lines, and yields after each."""
    for number in range(1, 10_000):
        with at_line(number, action) as reached, contextlib.suppress(KeyboardInterrupt):
            call()
        if not reached:
            assert number > 100
            return
        yield


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("handler", ["interrupts", "calls"])
def test_a_signal_at_any_line_leaves_the_blocking_client_usable(address, keys, handler, request):
    gc.disable()
    request.addfinalizer(gc.enable)
    client = warm(kv.Client(address, **PATIENT))
    client.batch_put({key: key for key in keys}, per_region=True)

    def check():
        assert client.get(keys[1]) == keys[1]

    with client.begin(timeout=600) as owner:
        owner.lock(keys[:1])
        for _ in each_line(check if handler == "calls" else interrupt, lambda: client.get(keys[0])):
            warm(client)
            assert client.get(keys[2]) == keys[2]
        owner.put(keys[0], "v")


def test_an_interrupted_wait_keeps_the_connection_and_drops_its_answer(proxy, keys):
    client = warm(kv.Client(proxy.address, **PATIENT))
    client.batch_put({key: key for key in keys}, per_region=True)
    [channel] = client._inner._stores.pool._channels
    wait, channel.stream.wait = channel.stream.wait, lambda *_: interrupt()
    with pytest.raises(KeyboardInterrupt):
        client.get(keys[0])
    channel.stream.wait = wait
    assert client.get(keys[1]) == keys[1]
    assert channel.is_usable() and proxy.connections() == 2


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_an_interrupt_at_any_line_leaves_the_asyncio_client_usable(address, keys):
    client = kv.AsyncClient(address, timeout=PATIENT["timeout"], failover_after=1)
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        loop.set_exception_handler(lambda *_: None)
        run = loop.run_until_complete
        run(client.batch_put({key: key for key in keys}, per_region=True))

        async def get(keys):
            return await asyncio.gather(*map(client.get, keys))

        run(warm_async(client))
        for _ in each_line(interrupt, lambda: run(get(keys[:2]))):
            drain(loop)
            run(warm_async(client))
            assert run(get(keys[2:])) == keys[2:]


def drain(loop):
    """Lets the tasks of an interrupted run end. One of them raises the interrupt again."""
    while tasks := asyncio.all_tasks(loop):
        with contextlib.suppress(KeyboardInterrupt):
            loop.run_until_complete(asyncio.wait(tasks))


def test_waiting_puts_are_not_encoded_and_time_out_unsent(proxy, keys, monkeypatch):
    monkeypatch.setattr(drivers, "_CALLS_MAX", 8)
    value = "v" * 100_000

    async def test():
        client = await warm_async(kv.AsyncClient(proxy.address, **PATIENT))
        proxy.answering.clear()
        tracemalloc.start()
        sent = [asyncio.create_task(client.put(keys[0], value)) for _ in range(8)]
        late = [client.put(keys[1], value, timeout=0.2) for _ in range(1000)]
        errors = await asyncio.gather(*late, return_exceptions=True)
        _, peak = tracemalloc.get_traced_memory()
        tracemalloc.stop()
        assert {type(error) for error in errors} == {kv.TimedOutError}
        assert peak < 100 * len(value)
        last = asyncio.create_task(client.get(keys[1]))
        proxy.answering.set()
        assert await asyncio.gather(*sent, last) == [None] * 9
        assert not client._drivers.current().gate._calls

    asyncio.run(test())


def test_a_cancelled_call_gives_its_answer_to_no_other(address, keys):
    async def test():
        client = await warm_async(kv.AsyncClient(address, **PATIENT))
        await client.batch_put({key: key for key in keys}, per_region=True)
        end = time.monotonic() + 0.3
        while time.monotonic() < end:
            cancelled = [asyncio.create_task(client.get(keys[0])) for _ in range(20)]
            await asyncio.sleep(0)
            for task in cancelled:
                task.cancel()
            assert await asyncio.gather(*map(client.get, keys[1:] * 7)) == keys[1:] * 7

    asyncio.run(test())
