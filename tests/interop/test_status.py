"""The status pages, as Prometheus and its tools see them."""

import concurrent.futures
import contextlib
import ctypes
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import time
import types
import urllib.error
import urllib.request

import pytest
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.cog.plugins import register_default_plugins
from grafana_foundation_sdk.models.dashboard import Dashboard
from prometheus_client.parser import text_string_to_metric_families

MONITORING = pathlib.Path(__file__).resolve().parents[2] / "docs" / "monitoring"


@contextlib.contextmanager
def running(directory, join=None):
    """A store with two cores: its process, and where its calls and its status pages are."""
    data = ["--data-dir", str(directory / "data")]
    if not join:
        subprocess.run([os.environ["PINION_SERVER"], "init", *data], check=True)
    command = [os.environ["PINION_SERVER"], "server", *data, "--cores", "2", "--cpus", "none"]
    command += ["--listen", "127.0.0.1:0", *(["--join", join] if join else [])]
    log = directory / "log"
    with open(log, "w") as stderr:
        server = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=stderr, text=True)
    try:
        ready = server.stdout.readline()
        status = until(lambda: re.search(r"http://([0-9.:]+)/metrics", log.read_text())).group(1)
        address = ready.split("listen=")[1].split(",")[0]
        yield types.SimpleNamespace(process=server, address=address, status=f"http://{status}")
    finally:
        server.kill()
        server.wait()


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with running(tmp_path_factory.mktemp("watched")) as server:
        yield server
        server.process.send_signal(signal.SIGTERM)
        assert server.process.wait(timeout=30) == 0


@pytest.fixture
def store(server):
    return server.address, server.status


def until(condition):
    deadline = time.monotonic() + 60
    while not (found := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.05)
    return found


def page(address):
    with urllib.request.urlopen(address, timeout=10) as answer:
        return answer.read().decode()


def samples_of(text):
    return {
        (sample.name, *sorted(sample.labels.items())): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


def promtool(*arguments, **options):
    program = shutil.which("promtool")
    assert program, "promtool is missing: install Debian's package prometheus"
    done = subprocess.run([program, *arguments], capture_output=True, text=True, **options)
    assert done.returncode == 0, done.stdout + done.stderr


def test_metrics_count_what_was_done(store):
    address, status = store
    before = samples_of(page(f"{status}/metrics"))
    raw = [os.environ["PINION_SERVER"], "raw", "--connect", address]
    for number in range(5):
        subprocess.run([*raw, "put", f"key{number}", "value"], check=True)
    text = page(f"{status}/metrics")
    after = samples_of(text)
    grown = lambda *sample: after[sample] - before[sample]
    assert grown("pinion_call_seconds_count", ("call", "raw_write")) == 5
    assert 0 < grown("pinion_call_seconds_sum", ("call", "raw_write")) < 60
    for stage in ["queue", "log_write", "apply"]:
        assert after["pinion_stage_seconds_count", ("stage", stage)] > 0, stage
    for core in "01":
        assert after["pinion_core_up", ("core", core)] == 1
    promtool("check", "metrics", input=text)


def test_rules_and_dashboard_ask_for_metrics_that_exist(store, secure):
    _, status = store
    promtool("check", "rules", str(MONITORING / "alerts.yml"))
    there = page(f"{status}/metrics")
    # Only a store with certificates has their metrics.
    address, context = f"https://{secure.status_address('1')}/metrics", secure.context("admin")
    with urllib.request.urlopen(address, context=context, timeout=30) as answer:
        there += answer.read().decode()
    dashboard = json.loads((MONITORING / "grafana.json").read_text())
    expressions = [
        target["expr"] for panel in dashboard["panels"] for target in panel.get("targets", [])
    ]
    assert len(expressions) > 10
    texts = [*expressions, (MONITORING / "alerts.yml").read_text()]
    for name in set(re.findall(r"\bpinion_[a-z_]+", " ".join(texts))):
        family = re.sub(r"_(bucket|count|sum)$", "", name)
        assert f"# TYPE {family} " in there, name


def test_grafana_knows_everything_in_the_dashboard():
    register_default_plugins()
    written = json.loads((MONITORING / "grafana.json").read_text())
    read = json.loads(json.dumps(Dashboard.from_json(written), cls=JSONEncoder))

    def check(ours, theirs, where):
        if isinstance(ours, dict):
            for name, value in ours.items():
                assert name in theirs, f"{where}/{name} has no meaning"
                check(value, theirs[name], f"{where}/{name}")
        elif isinstance(ours, list):
            assert len(ours) == len(theirs), where
            for place, (mine, other) in enumerate(zip(ours, theirs)):
                check(mine, other, f"{where}/{place}")
        else:
            assert ours == theirs, where

    check(written, read, "")


def test_health_and_readiness(store):
    _, status = store
    assert page(f"{status}/healthz") == page(f"{status}/readyz") == "ok\n"
    with pytest.raises(urllib.error.HTTPError) as refused:
        page(f"{status}/nothing")
    assert refused.value.code == 404


def test_every_alert_fires_when_it_should():
    tests = pathlib.Path(__file__).with_name("alerts_test.yml")
    promtool("test", "rules", str(tests))
    alerts = re.findall(r"alert: (\w+)", (MONITORING / "alerts.yml").read_text())
    assert set(alerts) == set(re.findall(r'alertname="(\w+)"', tests.read_text()))


def connect(server):
    host, port = server.status.removeprefix("http://").split(":")
    return socket.create_connection((host, int(port)), timeout=30)


def response(connection):
    """The status, head and body of everything that the store sends until it closes."""
    with connection.makefile("rb") as stream:
        head, body = stream.read().decode().split("\r\n\r\n", 1)
    return int(head.split()[1]), head, body


def ask(server, target, method="GET", body=""):
    with connect(server) as connection:
        request = f"{method} {target} HTTP/1.1\r\nContent-Length: {len(body)}\r\n\r\n{body}"
        connection.sendall(request.encode())
        return response(connection)


def scrape(server):
    return samples_of(page(f"{server.status}/metrics"))


def test_head_gets_the_headers_of_get_and_no_body(server):
    for target in ["/healthz", "/readyz?verbose=1", "/nothing"]:
        status, head, _ = ask(server, target)
        assert ask(server, target, "HEAD") == (status, head, "")
    assert ask(server, "/metrics", "HEAD")[::2] == (200, "")


def test_a_post_is_refused_with_the_methods_that_are_allowed(server):
    status, head, _ = ask(server, "/metrics", "POST", "x" * 100_000)
    assert status == 405 and "Allow: GET, HEAD" in head


@pytest.mark.parametrize("sent", [b"", b"GET /hea", b"GET /metrics HTTP/1.1\r\n\r\n"])
def test_clients_that_neither_go_on_nor_close_lock_no_probe_out(server, sent):
    with contextlib.ExitStack() as stack:
        for _ in range(300):
            stack.enter_context(connect(server)).sendall(sent)
        slow = stack.enter_context(connect(server))
        for piece in [b"GET /rea", b"dyz HTTP/1.0\r\n", b"\r\n"]:
            assert ask(server, "/healthz")[0] == 200
            slow.sendall(piece)
        assert response(slow)[0] == 200


@contextlib.contextmanager
def stalled(server, core):
    """Holds the thread of a core, as a debugger does."""
    seize, interrupt, detach, wait_for_threads = 0x4206, 0x4207, 17, 0x40000000
    names = pathlib.Path(f"/proc/{server.process.pid}/task").glob("*/comm")
    # The core's helper thread has the same name, and is listed after it.
    thread = next(int(name.parent.name) for name in names if name.read_text() == f"core-{core}\n")
    ptrace = ctypes.CDLL(None, use_errno=True).ptrace
    for request in [seize, interrupt]:
        assert ptrace(request, thread, None, None) == 0, os.strerror(ctypes.get_errno())
    os.waitpid(thread, wait_for_threads)
    try:
        yield
    finally:
        ptrace(detach, thread, None, None)


def assert_nothing_is_lost(before, after):
    assert before.keys() == after.keys()
    for series, value in before.items():
        if series[0].endswith(("_total", "_bucket", "_count", "_sum")):
            assert after[series] >= value, series


@pytest.mark.parametrize("core", "01")
def test_a_stalled_core_is_visible_and_keeps_its_counters(server, core):
    put = [os.environ["PINION_SERVER"], "raw", "--connect", server.address, "put", "key", "value"]
    subprocess.run(put, check=True)
    before = scrape(server)
    with stalled(server, core), concurrent.futures.ThreadPoolExecutor(5) as pool:
        health = pool.submit(ask, server, "/healthz")
        scrapes = list(pool.map(scrape, [server] * 4))
    assert health.result()[::2] == (503, f"core {core} does not answer\n")
    until(lambda: ask(server, "/readyz?cluster")[0] == 200)
    after, label = scrape(server), ("core", core)
    assert after["pinion_core_up", label] == 1
    for during in scrapes:
        assert_nothing_is_lost(before, during)
        assert_nothing_is_lost(during, after)
        assert during["pinion_core_up", label] == during["pinion_regions_led", label] == 0
        assert during[("pinion_regions_without_leader",)] == before["pinion_regions", label]


def test_a_store_without_a_quorum_says_so(tmp_path_factory):
    def shows(**gauges):
        samples = scrape(first)
        return all(samples[(f"pinion_{name}",)] == value for name, value in gauges.items())

    with (
        running(tmp_path_factory.mktemp("first")) as first,
        running(tmp_path_factory.mktemp("second"), first.address) as second,
        running(tmp_path_factory.mktemp("third"), first.address) as third,
    ):
        until(lambda: shows(stores=3, stores_that_may_be_lost=1, regions_with_few_voters=0))
        until(lambda: ask(first, "/readyz?cluster")[0] == 200)
        before = scrape(first)
        second.process.send_signal(signal.SIGSTOP)
        third.process.kill()
        until(lambda: shows(stores_down=2, regions_without_leader=3, scheduler_running=0))
        assert ask(first, "/readyz?cluster")[0] == 503
        assert ask(first, "/readyz")[0] == ask(first, "/healthz")[0] == 200
        second.process.send_signal(signal.SIGCONT)
        until(lambda: shows(stores_down=1, regions_without_leader=0, regions_with_missing_voters=3))
        until(lambda: ask(first, "/readyz?cluster")[0] == 200)
        assert_nothing_is_lost(before, scrape(first))
