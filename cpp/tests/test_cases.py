"""Runs the cases of cases.cpp against a real store behind the scripted proxy.

OUT             the folder with the compiled `cases`.
PINION_SERVER   the pinion binary.
"""

import contextlib
import io
import os
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import wire
from cluster import PATIENCE_SECONDS, Cluster, output, wait_until
from proxy import Proxy
from schemas import FILES, RPC
from scripted import ScriptedStore

RAW = FILES["raw"].Raw.schema
WATCH = FILES["watch"].Watch.schema
TXN = FILES["txn"].Txn.schema
TRANSACTION = FILES["txn"].Transaction.schema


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

    def __init__(self, name, proxy, *addresses):
        self.script = proxy.script(f"app/1-{name}/".encode())
        self._proxy = proxy
        command = [f"{os.environ['OUT']}/cases", name, *(addresses or [proxy.address])]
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
        "crowded_lock",
        "dropped_reads",
        "estimate",
        "frames",
        "free_keys",
        "job_queue",
        "key_pauses",
        "large_commits",
        "large_values",
        "late_change",
        "locks",
        "outlived",
        "own_errors",
        "pages",
        "pause_bounds",
        "pending_read",
        "phantom",
        "small_window",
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


def test_steps_that_start_together_are_sent_before_any_answer(
    store: str, proxy: ScriptedStore
) -> None:
    with contextlib.closing(Proxy(store)) as slow, Case("together", proxy, slow.address) as case:
        with case.paused():
            slow.answering.clear()
        wait_until(lambda: b"together/last" in slow.requests)
        slow.answering.set()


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


def watch_waits(proxy):
    """The `waitMs` of each poll since the last pause."""
    return [
        message.call.params.content.as_struct(FILES["watch"].NextRequest).waitMs
        for message in messages(proxy)
        if message.which() == "call" and message.call.interfaceId == WATCH.node.id
    ]


def test_watches_that_take_turns_share_a_second(proxy):
    with Case("quiet_watches", proxy) as case:
        # The put is sent before the polls, and its answer ends the case.
        with case.paused():
            case.script.set("raw", "hold")
        wait_until(lambda: len(watch_waits(proxy)) >= 256)
        case.script.release()
    assert watch_waits(proxy)[:256] == [100] * 256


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


def test_only_a_retry_begins_with_an_age(proxy: ScriptedStore) -> None:
    test_a_function_that_wraps_the_loss_of_its_store_runs_again(proxy)
    assert ages(proxy)[-1] > 0
    with Case("busy_key", proxy) as case, case.paused():
        case.script.set("lock", "long-queue", "always")
    assert set(ages(proxy)) == {0}


def ages(proxy: Proxy) -> list[int]:
    """The `ageUs` of each `begin` since the last pause."""
    begin = (TXN.node.id, TXN.method_names.index("begin"))
    calls = (message.call for message in messages(proxy) if message.which() == "call")
    return [
        call.params.content.as_struct(FILES["txn"].BeginRequest).ageUs
        for call in calls
        if (call.interfaceId, call.methodId) == begin
    ]


def test_a_queue_that_is_too_long_ends_a_transaction_and_pauses_its_key(
    proxy: ScriptedStore,
) -> None:
    with Case("busy_key", proxy) as case, case.paused():
        case.script.set("lock", "long-queue", "always")
    assert 1 <= case.script.count == len(ages(proxy)) < 8


def test_a_get_passes_the_puts_that_wait_for_their_window(proxy: ScriptedStore) -> None:
    with Case("held_puts", proxy) as case:
        with case.paused():
            case.script.set("raw", "hold", "always")
        # Without an answer, the puts beyond the window pass as probes or after a stall.
        wait_until(lambda: case.script.count == 101)
        case.script.release()
    assert raw_calls(proxy).index("get") < 100


@pytest.mark.parametrize("name", ["gone_callers", "hasty_callers"])
def test_callers_that_give_up_early_leave_a_store_that_fails_batches(proxy, name):
    with Case(name, proxy) as case, case.paused():
        case.script.set("raw", "error", "timedOut", "always")
    stream, kinds = io.BytesIO(proxy.requests), set()
    while data := wire.read_message(stream):
        with RPC.Message.from_bytes(data) as message:
            kinds.add(str(message.which()))
    assert "bootstrap" in kinds


def messages(proxy: Proxy) -> Iterator:
    stream = io.BytesIO(proxy.requests)
    while data := wire.read_message(stream):
        with RPC.Message.from_bytes(data) as message:
            yield message


@pytest.fixture
def other(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path, stores=1) as cluster:
        yield cluster


def test_a_wrong_cluster_id_is_named_beside_the_right_one(other: Cluster) -> None:
    message = output(f"{os.environ['OUT']}/cases", "cluster_ids", other.addresses[0])
    assert other.id in message
    assert "00000000000000ab" in message


def test_earlier_given_addresses_are_preferred_after_learned_ones(store: str) -> None:
    output(f"{os.environ['OUT']}/cases", "preferred", store)


def test_a_callback_may_throw_and_call_and_destroy_the_client(proxy: ScriptedStore) -> None:
    with Case("notices", proxy) as case:
        for _ in range(2):
            with case.paused():
                case.script.set("raw", "lose")


def test_stores_without_a_leader_cause_few_connections(proxy: ScriptedStore) -> None:
    with Case("leaderless", proxy) as case, case.paused():
        began = time.monotonic()
        case.script.set("raw", "error", "notLeader", "always")
    connections = sum(message.which() == "bootstrap" for message in messages(proxy))
    assert 1 <= connections <= 10 + 2 * (time.monotonic() - began)


def test_a_write_gets_its_answer_after_a_failover(store: str, proxy: ScriptedStore) -> None:
    with contextlib.closing(Proxy(store)) as first, contextlib.closing(Proxy(store)) as second:
        second.answering.clear()
        with Case("late_write", proxy, first.address, second.address) as case:
            with case.paused():
                first.answering.clear()
                second.answering.set()
            with case.paused():
                first.answering.set()
        assert (first.requests + second.requests).count(b"a late value") == 1


@contextlib.contextmanager
def replacing(proxy: Proxy, other: Cluster) -> Iterator[Proxy]:
    """Closes a proxy, and leads its address to another cluster."""
    proxy.close()
    host, port = proxy.address.split(":")

    def is_free() -> bool:
        with contextlib.suppress(OSError), socket.create_server((host, int(port))):
            return True
        return False

    wait_until(is_free)
    with contextlib.closing(Proxy(other.addresses[0], (host, int(port)))) as successor:
        yield successor


def test_a_client_keeps_its_first_cluster(proxy: ScriptedStore, other: Cluster) -> None:
    with contextlib.ExitStack() as stack:
        # A socket that is bound and does not listen refuses connections.
        unused = stack.enter_context(socket.socket())
        unused.bind(("127.0.0.1", 0))
        addresses = proxy.address, f"127.0.0.1:{unused.getsockname()[1]}"
        with Case("kept_cluster", proxy, *addresses) as case, case.paused():
            successor = stack.enter_context(replacing(proxy, other))
    assert b"kept_cluster" not in successor.requests


def test_nothing_crosses_into_another_cluster(proxy: ScriptedStore, other: Cluster) -> None:
    with contextlib.ExitStack() as stack, Case("replaced", proxy) as case, case.paused():
        stack.enter_context(replacing(proxy, other))


def test_another_cluster_is_not_asked_for_an_outcome(proxy: ScriptedStore, other: Cluster) -> None:
    with contextlib.ExitStack() as stack, Case("lost_outcome", proxy) as case:
        with case.paused():
            case.script.set("commit", "hold")
        wait_until(lambda: case.script.count)
        successor = stack.enter_context(replacing(proxy, other))
    assert b"lost_outcome" not in successor.requests


def test_a_client_with_rare_calls_returns_and_passes_its_latest_commit(
    proxy: ScriptedStore, tmp_path: Path
) -> None:
    with Cluster(tmp_path, stores=2) as cluster:
        cluster.command("balance", "off")
        cluster.command("status", "--wait")
        with contextlib.closing(Proxy(cluster.addresses[0])) as first:
            first.answering.clear()
            addresses = first.address, cluster.addresses[1]
            with Case("rare_calls", proxy, *addresses) as case, case.paused():
                first.cut()
    commit = (TRANSACTION.node.id, TRANSACTION.method_names.index("commit"))
    parameters = TRANSACTION.methods["commit"].param_type
    calls = (message.call for message in messages(first) if message.which() == "call")
    commits = (call for call in calls if (call.interfaceId, call.methodId) == commit)
    assert next(commits).params.content.as_struct(parameters).observedTs > 0
