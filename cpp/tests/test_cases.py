"""Runs the cases of cases.cpp against a real store behind the scripted proxy.

OUT             the folder with the compiled `cases`.
PINION_SERVER   the pinion binary.
"""

import contextlib
import io
import os
import subprocess
import time

import pytest
import wire
from cluster import PATIENCE_SECONDS, Cluster, output, wait_until
from schemas import FILES, RPC
from scripted import ScriptedStore

RAW = FILES["raw"].Raw.schema
WATCH = FILES["watch"].Watch.schema


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("store"), stores=1) as cluster:
        yield cluster.addresses[0]


@pytest.fixture
def proxy(store):
    with contextlib.closing(ScriptedStore(store, ("127.0.0.1", 0))) as proxy:
        yield proxy


class Case(contextlib.AbstractContextManager):
    """A running case, which must succeed by the end of a `with` block."""

    def __init__(self, name, proxy):
        self.script = proxy.script(f"app/1-{name}/".encode())
        self._proxy = proxy
        command = [f"{os.environ['OUT']}/cases", name, proxy.address]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def __exit__(self, error, *_):
        with self._process:
            try:
                assert error or self._process.wait(2 * PATIENCE_SECONDS) == 0
            finally:
                self._process.kill()

    @contextlib.contextmanager
    def paused(self):
        assert self._process.stdout.readline() == b"paused\n"
        self._proxy.requests.clear()
        yield
        self._process.stdin.write(b"\n")
        self._process.stdin.flush()


def raw_calls(proxy):
    """The calls since the last pause: a method's name, or a batch's size and its time."""
    stream, calls = io.BytesIO(proxy.requests), []
    while data := wire.read_message(stream):
        with RPC.Message.from_bytes(data) as message:
            if message.which() != "call" or message.call.interfaceId != RAW.node.id:
                continue
            call = RAW.method_names[message.call.methodId]
            if call == "batch":
                batch = message.call.params.content.as_struct(FILES["raw"].BatchRequest)
                call = (len(batch.operations), batch.timeoutMs)
            calls.append(call)
    return calls


@pytest.mark.parametrize(
    "name",
    [
        "arguments",
        "commits",
        "conditions",
        "estimate",
        "frames",
        "large_commits",
        "large_values",
        "outlived",
        "own_errors",
        "pages",
        "pending_read",
        "phantom",
        "snapshot_scans",
        "swallowed_error",
        "transaction_scans",
        "transactions",
        "versions",
    ],
)
def test_a_case_that_checks_itself(store, name):
    command = [f"{os.environ['OUT']}/cases", name, store]
    assert subprocess.run(command, timeout=2 * PATIENCE_SECONDS, check=False).returncode == 0


def test_a_client_gives_its_name_and_its_priority(store, proxy):
    command = [os.environ["PINION_SERVER"], "cluster", "--connect", store, "clients"]
    with Case("described", proxy) as case, case.paused():
        assert "low priority" in output(*command, "--name", "c++ importer")


def test_an_exceeded_quota_is_named(store):
    quota = ["quota", "set", "small", "--prefix", "app/1-quota/", "--size", "1"]
    subprocess.run([os.environ["PINION_SERVER"], *quota, "--connect", store], check=True)
    test_a_case_that_checks_itself(store, "quota")


def test_the_gets_of_one_turn_go_in_batches_that_wait_briefly(proxy):
    with Case("combined", proxy) as case, case.paused():
        pass
    assert raw_calls(proxy)[:2] == [(256, 100), (44, 100)]


@pytest.mark.parametrize(
    "answer",
    [
        "error timedOut",
        "error serverBusy",
        "error tooLarge",
        "exception denied",
        "list too-few",
        "lose",
    ],
)
def test_the_gets_of_a_failed_batch_go_alone(proxy, answer):
    with Case("combined", proxy) as case, case.paused():
        case.script.set("raw", *answer.split())
    calls = raw_calls(proxy)
    assert calls[0] == (256, 100)
    assert calls.count("get") >= 256


def test_watches_that_take_turns_share_a_second(proxy):
    with Case("quiet_watches", proxy) as case, case.paused():
        pass
    stream, waits = io.BytesIO(proxy.requests), []
    while data := wire.read_message(stream):
        with RPC.Message.from_bytes(data) as message:
            if message.which() == "call" and message.call.interfaceId == WATCH.node.id:
                request = message.call.params.content.as_struct(FILES["watch"].NextRequest)
                waits.append(request.waitMs)
    assert waits[:256] == [100] * 256


def test_dropped_calls_harm_no_other(proxy):
    with Case("dropped", proxy) as case:
        with case.paused():
            case.script.set("raw", "hold")
        wait_until(lambda: b"release" in proxy.requests)
        case.script.release()
    assert raw_calls(proxy)[:2] == [(3, 100), "put"]
    assert raw_calls(proxy).count("put") == 1


def test_a_destroyed_client_ends_its_calls(proxy):
    with Case("destroyed", proxy) as case, case.paused():
        case.script.set("raw", "hold")
    wait_until(lambda: raw_calls(proxy))
    assert raw_calls(proxy) == ["put"]


def test_a_put_avoids_a_connection_that_ended_while_the_program_was_busy(proxy):
    with Case("idle", proxy) as case, case.paused():
        proxy.cut()
        # The client looks at its sockets first if it has not done so for 10 ms.
        time.sleep(0.05)
    assert raw_calls(proxy) == ["put"]


def test_each_get_of_a_batch_has_its_own_deadline(proxy):
    with Case("own_timeout", proxy) as case:
        with case.paused():
            case.script.set("raw", "hold")
        with case.paused():
            case.script.release()
    assert case.script.fault is None


def test_a_function_that_wraps_the_loss_of_its_store_runs_again(proxy):
    with Case("wrapped_error", proxy) as case, case.paused():
        proxy.cut()


@pytest.mark.parametrize("name", ["gone_callers", "hasty_callers"])
def test_callers_that_give_up_early_leave_a_store_that_fails_batches(proxy, name):
    with Case(name, proxy) as case, case.paused():
        case.script.set("raw", "error", "timedOut", "always")
    stream, kinds = io.BytesIO(proxy.requests), set()
    while data := wire.read_message(stream):
        with RPC.Message.from_bytes(data) as message:
            kinds.add(str(message.which()))
    assert "bootstrap" in kinds
