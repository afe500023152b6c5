"""What an operator sees of transactions, old versions, backups, leases and watches."""

import json
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pinion_kv as kv
import pytest
from cluster import PATIENCE_SECONDS, output
from test_report import Tables, open_page
from test_status import page, promtool, running, scrape, until
from test_view import ESCAPED, MARKUP, command, view_of


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    settings = tmp_path_factory.mktemp("settings") / "pinion.toml"
    settings.write_text("[txn]\nretention_seconds = 10")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PINION_CONFIG", str(settings))
        with running(tmp_path_factory.mktemp("store")) as store:
            yield store


@pytest.fixture
def client(store):
    patient = {"timeout": PATIENCE_SECONDS, "failover_after": PATIENCE_SECONDS}
    with kv.Client([store.address], **patient) as client:
        yield client


def total(store, name):
    """The sum of a metric over its cores and labels."""
    return sum(value for series, value in scrape(store).items() if series[0] == f"pinion_{name}")


def test_a_retry_counts_once_and_its_time_includes_the_first_try(store, client):
    names = ["txn_commits_total", "txn_aborts_total", "txn_retries_total", "txn_seconds_sum"]
    before = [total(store, name) for name in names]
    tries = []

    def lose_once(transaction):
        tries.append(transaction.get("key"))
        if len(tries) == 1:
            client.transact(lambda winner: winner.put("key", "winner"))
            threading.Event().wait(0.3)
        transaction.put("key", "loser")

    client.transact(lose_once)
    *counts, seconds = [total(store, name) - earlier for name, earlier in zip(names, before)]
    assert counts == [2, len(tries) - 1, len(tries) - 1] and len(tries) >= 2
    assert seconds >= 0.3


def test_a_shared_key_shows_in_the_view_and_only_monitors_get_its_name(store, client, tmp_path):
    done = threading.Event()

    def append(transaction):
        transaction.put(MARKUP, (transaction.get(MARKUP) or b"")[-8:] + b"+")

    def work():
        while not done.is_set():
            client.transact(append)

    def busy_view():
        view = view_of(store)
        rates = view["transactions"]
        return rates and rates["conflicts"] and rates["commits"] and view

    with ThreadPoolExecutor(4) as pool:
        workers = [pool.submit(work) for _ in range(4)]
        try:
            view = until(busy_view)
        finally:
            done.set()
    for worker in workers:
        worker.result()
    assert view["forwarded"] > 0 and view["transactions"]["latency_us"]["p50"] > 0
    assert "onerror" not in json.dumps(view) + page(f"{store.status}/metrics")
    elements, said = open_page(f"{store.status}/", tmp_path)
    assert said == [] and Tables(elements).tables[0][1][0] == "hidden"

    contention = command(store, "cluster", "contention", "--limit", "1")
    first = json.loads(output(*contention, "--output", "json"))
    assert first["key"] == f"txn:{ESCAPED}" and first["conflicts"] + first["lock_waits"] > 0
    for text in [output(*contention), output(*command(store, "top"))]:
        assert "onerror" in text and "\x1b" not in text


def test_the_status_and_the_metrics_name_a_barrier_that_holds_for_long(store):
    owner = 'nightly "dump"\n\x1b[2J'
    output(*command(store, "txn", "safe-point", "--hold", owner, "--for", "1h"))
    line = r'the barrier nightly "dump"\x0a\x1b[2J has held garbage collection for'
    until(lambda: line in output(*command(store, "cluster", "status", "--wait")))
    assert total(store, "gc_holder_age_seconds") > 20
    promtool("check", "metrics", input=page(f"{store.status}/metrics"))
    output(*command(store, "txn", "safe-point", "--release", owner))
    assert "barrier" not in output(*command(store, "cluster", "status", "--wait"))
    assert total(store, "gc_holder_age_seconds") == 0


def test_backups_leases_and_watches_have_gauges(store, client, tmp_path):
    assert [total(store, name) for name in ["backup_age_seconds", "leases", "watches"]] == [0] * 3
    output(*command(store, "backup", "create", tmp_path / "backups"))
    until(lambda: 0 < total(store, "backup_age_seconds") < 10 * PATIENCE_SECONDS)
    lease = client.grant_lease(3600)
    assert total(store, "leases") == 1
    client.revoke_lease(lease)
    assert total(store, "leases") == 0
    with subprocess.Popen(command(store, "watch", "--prefix", "config/")) as watch:
        try:
            until(lambda: total(store, "watches") == 1)
        finally:
            watch.kill()
    until(lambda: total(store, "watches") == 0)
