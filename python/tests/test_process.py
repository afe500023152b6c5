"""The package pinion_kv in finalizers and signal handlers, at exit, after a fork, under gevent."""

import subprocess
import sys
import textwrap

import pytest
from cluster import PATIENCE_SECONDS, PATIENT
from suite import ROOT

GEVENT = "import gevent.monkey; gevent.monkey.patch_all()"
plain_and_tls = pytest.mark.parametrize("tls", [False, True], ids=["plain", "tls"])


@pytest.fixture
def play(request):
    """Runs a program that must end without a complaint, and returns the words that it prints."""

    def play(program, first="", tls=False):
        if tls:
            secure = request.getfixturevalue("secure")
            address, options = secure.addresses[0], {**PATIENT, "certs": str(secure / "app")}
        else:
            address, options = request.getfixturevalue("address"), PATIENT
        beginning = f"""
            {first}
            import asyncio, atexit, gc, os, signal, sys, threading, time
            import pinion_kv as kv
            KEY = "app/{request.node.name}"
            def connect(kind=kv.Client):
                return kind("{address.replace("127.0.0.1", "localhost")}", **{options})
        """
        source = textwrap.dedent(beginning) + textwrap.dedent(program)
        done = subprocess.run(
            [sys.executable, "-W", "ignore::DeprecationWarning", "-c", source],
            cwd=ROOT / "python",
            capture_output=True,
            text=True,
            timeout=PATIENCE_SECONDS,
            check=False,
        )
        assert (done.returncode, done.stderr) == (0, "")
        return done.stdout.split()

    return play


OWNER = """
        class Owner:
            def __init__(self):
                self.client, self.cycle = connect(), self
                self.client.get(KEY)
            def __del__(self):
                try:
                    self.client.put(KEY, "v")
                except kv.PinionError as error:
                    print(type(error).__name__)
                self.client.close()
                print("closed")
"""


def test_a_finalizer_at_shutdown_gets_an_error_and_can_close(play):
    assert play(OWNER + "        owner = Owner()") == ["ClosedError", "closed"]


def test_a_finalizer_on_the_io_thread_gets_an_error_and_can_close(play):
    program = """
        gc.disable()
        Owner()
        kv._runtime.thread.call_soon(gc.collect)
        print(connect().get(KEY))
    """
    assert play(OWNER + program) == ["PinionError", "closed", "None"]


def test_another_thread_can_free_the_errors_of_finalizers_on_the_io_thread(play):
    program = """
        client, errors = connect(), []
        client.get(KEY)
        def finalizer(frame, event, _):
            if event == "call" and frame.f_code.co_name in ("spawn", "call_soon"):
                try:
                    client.get(KEY)
                except kv.PinionError as error:
                    errors.append(error)
        kv._runtime.thread.call_soon(lambda: sys.setprofile(finalizer))
        client.transact(lambda each: each.get(KEY))
        kv._runtime.thread.call_soon(lambda: sys.setprofile(None))
        client.get(KEY)
        print(bool(errors))
        errors.clear()
        gc.collect()
    """
    assert play(program) == ["True"]


def test_a_client_can_outlive_the_module_sys(play):
    assert play("sys.client = connect(); print(sys.client.get(KEY))") == ["None"]


def test_calls_end_while_a_finalizer_blocks_the_io_thread(play):
    program = """
        client, lock = connect(), threading.Lock()
        client.get(KEY)
        kv._runtime.thread._BLOCKED_SECONDS_MAX = 0.1
        with lock:
            kv._runtime.thread.call_soon(lock.acquire)
            for call in (
                lambda: client.put(KEY, "v", timeout=0.1),
                lambda: asyncio.run(connect(kv.AsyncClient).get(KEY, timeout=0.1)),
            ):
                try:
                    call()
                except kv.PinionError as error:
                    print(type(error).__name__)
        print(client.get(KEY))
    """
    assert play(program) == ["UndeterminedError", "TimedOutError", "None"]


def test_a_signal_handler_can_make_a_call_at_every_line_of_another(play):
    program = """
        client, got = connect(), set()
        signal.signal(signal.SIGUSR1, lambda *_: got.add(client.get(KEY)))
        def trace(*_):
            signal.raise_signal(signal.SIGUSR1)
            return trace
        sys.settrace(trace)
        client.put(KEY, "v")
        sys.settrace(None)
        print(got == {None, b"v"})
    """
    assert play(program) == ["True"]


@plain_and_tls
@pytest.mark.parametrize(
    "start",
    [
        "atexit.register(last)",
        "threading.Thread(target=lambda: (threading.main_thread().join(), last())).start()",
    ],
    ids=["atexit", "thread"],
)
def test_the_first_call_works_after_the_main_thread_has_ended(play, start, tls):
    program = f"""
        def last():
            connect().put(KEY, "v")
            print(asyncio.run(connect(kv.AsyncClient).get(KEY)))
        {start}
    """
    assert play(program, tls=tls) == ["b'v'"]


def test_a_rollback_works_in_the_last_exit_handler(play):
    program = """
        client = connect()
        owner = client.begin(timeout=600)
        owner.lock([KEY])
        def last():
            owner.rollback()
            print(client.begin().lock([KEY]))
    """
    assert play(program, first="import atexit; atexit.register(lambda: last())") == ["[None]"]


def test_a_program_ends_while_daemon_threads_make_calls(play):
    program = """
        client, busy = connect(), threading.Semaphore(0)
        def work():
            while True:
                client.get(KEY)
                busy.release()
        for _ in range(16):
            threading.Thread(target=work, daemon=True).start()
        for _ in range(100):
            busy.acquire()
    """
    for _ in range(10):
        play(program)


@plain_and_tls
def test_a_child_does_not_keep_the_locks_of_its_dead_parent(play, tls):
    program = """
        client = connect()
        owner = client.begin(timeout=600)
        owner.lock([KEY])
        if os.fork():
            os._exit(0)
        print(client.begin().lock([KEY]))
    """
    assert play(program, tls=tls) == ["[None]"]


@plain_and_tls
@pytest.mark.parametrize("first", ["", GEVENT], ids=["threads", "gevent"])
def test_a_child_makes_calls_and_leaves_the_parents_transactions_alone(play, first, tls):
    program = """
        client = connect()
        begun, unsent = client.begin(), client.begin()
        begun.lock([KEY])
        for each in begun, unsent:
            each.compute(kv.Append(KEY, "v"))
        if (child := os.fork()) == 0:
            print(client.get(KEY))
            for each in begun, unsent:
                try:
                    each.commit()
                except kv.ClosedError:
                    each.rollback()
            client.close()
        else:
            print(os.waitpid(child, 0)[1])
            begun.commit(), unsent.commit()
            print(client.txn_get([KEY]))
    """
    assert play(program, first, tls) == ["None", "0", "[b'vv']"]


WARM = """
        client = connect()
        while not client._inner._stores.pool._idle:
            client.get(KEY)
"""


@plain_and_tls
def test_a_child_does_not_use_the_connection_of_its_parents_caller(play, tls):
    program = """
        child = os.fork()
        for number in range(300):
            client.put(KEY + str(child), str(number))
            assert client.get(KEY + str(child)) == b"%d" % number
        if child:
            print(os.waitpid(child, 0)[1])
    """
    assert play(WARM + program, tls=tls) == ["0"]


def test_a_greenlet_lets_others_run_while_it_drives_a_connection(play):
    program = """
        other = gevent.spawn(print, "other")
        client.put(KEY, "v" * 4_000_000)
        print("put")
        readers = [gevent.spawn(client.get, KEY) for _ in range(20)]
        print({len(each.get()) for each in readers})
    """
    assert play(WARM + program, GEVENT) == ["other", "put", "{4000000}"]


def test_the_package_runs_without_pycapnp_and_leaves_no_warning(play):
    first = "import sys, warnings; sys.modules['capnp'] = None; warnings.simplefilter('error')"
    program = """
        awaited = connect(kv.AsyncClient)
        while not awaited._stores.pool._channels:
            asyncio.run(awaited.get(KEY))
        print(asyncio.run(awaited.get(KEY)), client.get(KEY))
    """
    assert play(WARM + program, first) == ["None", "None"]


def test_a_waiting_greenlet_lets_others_run_and_the_hub_can_make_calls(play):
    program = """
        client = connect()
        with client.begin() as owner:
            owner.lock([KEY])
            waiter = gevent.spawn(client.transact, lambda each: each.lock([KEY]))
            gevent.get_hub().loop.run_callback(lambda: print(client.get(KEY)))
            gevent.sleep(0)
            owner.put(KEY, "v")
        print(waiter.get())
    """
    assert play(program, GEVENT) == ["None", "[b'v']"]


def test_a_forked_child_neither_keeps_nor_revokes_the_leases_of_its_parent(play):
    program = """
        client = connect()
        with client.lock(KEY, ttl=600) as lock:
            if os.fork() == 0:
                print(lock.lease.wait_lost())
                try:
                    lock.release()
                except kv.ClosedError:
                    print("refused")
                with client.hold_lease(600) as own:
                    client.describe_lease(own)
                    print([held.id for held in client._inner._renewals._held] == [own.id])
                sys.exit()
            print(os.wait()[1], lock.lease.is_lost(), len(client.describe_lease(lock.lease).keys))
    """
    assert play(program) == ["True", "refused", "True", "0", "False", "1"]


@pytest.mark.parametrize("kind", ["Client", "AsyncClient"])
def test_a_child_of_a_fork_in_c_does_not_share_its_parents_connection(play, kind):
    """uWSGI forks so, without the handlers of `os.register_at_fork`."""
    program = f"""
        import ctypes
        client, loop = connect(kv.{kind}), asyncio.new_event_loop()
        def get(**options):
            value = client.get(KEY, **options)
            return loop.run_until_complete(value) if asyncio.iscoroutine(value) else value
        while not getattr(client, "_inner", client)._stores.pool._channels:
            get()
        get()
        kv._runtime.thread._BLOCKED_SECONDS_MAX = 0.1
        # The child would wait for ever to hand the GIL to a thread that has asked for it.
        sys.setswitchinterval(600)
        time.sleep(0.05)
        if ctypes.PyDLL(None).fork() == 0:
            try:
                print(get(timeout=0.2), flush=True)
            except kv.TimedOutError as error:
                print("forked" in str(error), flush=True)
            os._exit(0)
        os.wait()
        print(get())
        loop.close()
    """
    assert play(program) == ["True", "None"]


def test_a_daemon_can_use_the_loop_on_which_its_parent_made_calls(play):
    program = """
        import socket
        client, loop = connect(kv.AsyncClient), asyncio.new_event_loop()
        while not client._stores.pool._channels:
            loop.run_until_complete(client.get(KEY))
        loop.run_until_complete(client.get(KEY))
        if os.fork():
            os._exit(0)
        async def main():
            # One of these would get the number of the parent's socket.
            for left, right in [socket.socketpair() for _ in range(8)]:
                for source, sink in (left, right), (right, left):
                    sink.setblocking(False)
                    loop.call_later(0.001, source.send, b"x")
                    await asyncio.wait_for(loop.sock_recv(sink, 1), 10)
            print(await client.get(KEY))
        loop.run_until_complete(main())
        loop.close()
    """
    assert play(program) == ["None"]
