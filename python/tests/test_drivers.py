"""The package pinion_kv when the callers that drive its connections leave, fork or give up."""

import asyncio
import contextlib
import gc
import signal
import socket
import threading
import weakref
from concurrent.futures import ThreadPoolExecutor

import pinion_kv as kv
import pytest
from cluster import PATIENT, wait_until
from pinion_kv._calls import drivers
from pinion_kv._transport import pool as pool_module
from proxy import Proxy
from support import warm, warm_async


@pytest.fixture
def proxy(address):
    with contextlib.closing(Proxy(address)) as proxy:
        yield proxy


class ImpatientError(Exception):
    pass


def blocking_tries(client):
    """Returns a function that makes a get, and gives it up as `gevent.Timeout` would."""

    def give_up(*_):
        raise ImpatientError

    def attempt():
        main = threading.main_thread().ident
        timer = threading.Timer(0.1, signal.pthread_kill, (main, signal.SIGUSR1))
        before = signal.signal(signal.SIGUSR1, give_up)
        try:
            timer.start()
            return client.get("k") is None
        finally:
            signal.signal(signal.SIGUSR1, signal.SIG_IGN)
            timer.join()
            signal.signal(signal.SIGUSR1, before)

    warm(client)
    return attempt


def asyncio_tries(client):
    asyncio.run(warm_async(client))
    return lambda: asyncio.run(asyncio.wait_for(client.get("k"), 0.1)) is None


@pytest.mark.parametrize(
    ("kind", "tries"), [(kv.Client, blocking_tries), (kv.AsyncClient, asyncio_tries)]
)
def test_callers_that_give_up_early_leave_a_silent_store(address, proxy, kind, tries):
    client = kind([proxy.address, address], timeout=600, failover_after=1)
    attempt = tries(client)
    proxy.answering.clear()

    def is_answered():
        with contextlib.suppress(ImpatientError, asyncio.TimeoutError):
            return attempt()

    wait_until(is_answered)


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_loops_that_are_dropped_without_close_are_freed(address):
    client, loops = kv.AsyncClient(address, **PATIENT), weakref.WeakSet()
    for _ in range(40):
        loop = asyncio.new_event_loop()
        loop.run_until_complete(client.get("k"))
        loops.add(loop)
    gc.collect()
    assert len(loops) <= 2


def test_loops_that_take_turns_keep_their_connections(address):
    client = kv.AsyncClient(address, **PATIENT)
    with contextlib.ExitStack() as stack:
        loops = [stack.enter_context(contextlib.closing(asyncio.new_event_loop())) for _ in "abc"]

        async def has_pump():
            await client.get("k")
            return client._drivers.current()._pump

        for loop in loops:
            wait_until(lambda loop=loop: loop.run_until_complete(has_pump()))
        pumps = {loop: weakref.ref(loop.run_until_complete(has_pump())) for loop in loops}
        for loop in loops * 3:
            gc.collect()
            assert loop.run_until_complete(has_pump()) is pumps[loop]()


@pytest.mark.parametrize("is_raw", [True, False])
def test_more_threads_than_channels_all_share_one_connection(proxy, monkeypatch, is_raw):
    monkeypatch.setattr(pool_module, "_CHANNELS_MAX", 1)
    client = kv.Client(proxy.address, timeout=600, failover_after=600)
    warm(client)
    shared, run_blocking = [], drivers.run_blocking

    def counted(*arguments):
        shared.append(arguments)
        return run_blocking(*arguments)

    def read():
        return client.get("k") if is_raw else client.transact(lambda txn: txn.get("k"))

    monkeypatch.setattr(drivers, "run_blocking", counted)
    pool = client._inner._stores.pool
    with client, ThreadPoolExecutor(2) as threads:
        channel = pool.take()
        proxy.answering.clear()
        try:
            first = threads.submit(read)
            wait_until(lambda: len(shared) == 1)
            pool.put_back(channel)
            second = threads.submit(read)
            wait_until(lambda: len(shared) == 2 or not pool.has_idle())
            assert pool.has_idle()
        finally:
            proxy.answering.set()
        assert first.result() == second.result() == read()
        assert len(shared) == 2, "a lone thread has a connection of its own again"


def test_a_large_answer_takes_few_iterations_of_a_busy_loop(address, keys):
    async def test():
        client = await warm_async(kv.AsyncClient(address, **PATIENT))
        await client.put(keys[0], b"x" * (1 << 20))
        stream = client._drivers.current()._pump.channel.stream
        read = asyncio.create_task(client.get(keys[0]))
        await asyncio.sleep(0)
        wait_until(lambda: unread_bytes(stream.socket) > 40 << 10)
        waiting, sizes, receive = unread_bytes(stream.socket), [], stream.receive

        def counted():
            sizes.append(len(data) if (data := receive()) else 0)
            return data

        stream.receive = counted
        while not sizes:
            await asyncio.sleep(0)
        assert sum(sizes) >= waiting
        assert len(await read) == 1 << 20

    asyncio.run(test())


def unread_bytes(connected):
    with contextlib.suppress(BlockingIOError):
        return len(connected.recv(1 << 20, socket.MSG_PEEK))
    return 0


class Damaging(Proxy):
    """Changes the last byte of the answers while `is_damaging` is set."""

    is_damaging = False

    def serve(self, client, store):
        def copy(source, sink):
            with source, contextlib.suppress(OSError):
                while data := bytearray(source.recv(65536)):
                    data[-1] ^= self.is_damaging and source is store
                    sink.sendall(data)
                sink.shutdown(socket.SHUT_WR)

        for way in (client, store), (store, client):
            threading.Thread(target=copy, args=way, daemon=True).start()


def test_a_damaged_tls_record_ends_the_connection_at_once(secure, caplog):
    async def test(proxy):
        client = kv.AsyncClient(proxy.address, certs=secure / "app", **PATIENT)
        while not client._drivers.current()._pump:
            await client.get("app/damaged")
        proxy.is_damaging = True
        stream = client._drivers.current()._pump.channel.stream
        write = asyncio.create_task(client.put("app/damaged", "v"))
        while not stream.failure:
            await asyncio.sleep(0.01)
        proxy.is_damaging = False
        assert await client.get("app/damaged") == b"v"
        with pytest.raises(kv.UndeterminedError, match="was lost"):
            await write

    with contextlib.closing(Damaging(secure.addresses[0])) as proxy:
        asyncio.run(test(proxy))
    assert not caplog.records
