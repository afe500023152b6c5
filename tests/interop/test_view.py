"""The live view of real stores: the page in a browser, and `pinion top` on a terminal."""

import concurrent.futures
import contextlib
import json
import os
import pathlib
import pty
import re
import select
import signal
import socket
import subprocess
import termios
import threading
import urllib.request

import pytest
from cluster import output
from test_report import Tables, open_page
from test_status import page, running, samples_of, until

MARKUP = "<img src=x onerror=alert(1)>\x1b]0;title\x07"
ESCAPED = r"<img src=x onerror=alert(1)>\x1b]0;title\x07"
MICROSECONDS = {"µs": 1, "ms": 1e3, "s": 1e6}


def command(store, mode, *words):
    return [os.environ["PINION_SERVER"], mode, "--connect", store.address, *words]


def view_of(store):
    return json.loads(page(f"{store.status}/view.json"))


@pytest.fixture(scope="module")
def stores(tmp_path_factory):
    """Two stores of a cluster. Only the second shows keys."""
    with contextlib.ExitStack() as stack:
        first = stack.enter_context(running(tmp_path_factory.mktemp("first")))
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("PINION_STATUS_KEYS", "true")
            second = stack.enter_context(running(tmp_path_factory.mktemp("second"), first.address))
        output(*command(first, "cluster", "balance", "off"))
        output(*command(first, "cluster", "--timeout", "60", "status", "--wait"))
        output(*command(first, "cluster", "split", MARKUP, "secret"))
        output(*command(first, "cluster", "labels", "1", "rack=<u>7"))
        yield first, second


@contextlib.contextmanager
def watched(store):
    """Keeps a viewer on the store, so that its history has no gap."""
    done = threading.Event()

    def watch():
        while not done.wait(0.5):
            view_of(store)

    view_of(store)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        pool.submit(watch)
        try:
            yield
        finally:
            done.set()


def histogram(metrics, call):
    """The ends of the buckets in microseconds, each with the calls up to there on all stores."""
    name = ("pinion_call_seconds_bucket", ("call", call))
    series = [key for key in metrics[0] if key[:2] == name]
    return [(1e6 * float(key[2][1]), sum(store[key] for store in metrics)) for key in series]


def quantile(buckets, share):
    rank = share * buckets[-1][1]
    pairs = zip([(0, 0), *buckets], buckets)
    (start, below), (end, count) = next(pair for pair in pairs if pair[1][1] >= rank)
    return start + (end - start) * (rank - below) / (count - below)


def page_if_tiles_agree(stores, profile):
    elements, said = open_page(f"{stores[1].status}/", profile)
    assert said == []
    *tiles, leaderless = map(int, re.findall(r'aria-label="(\d+) regions?"', elements))
    metrics = [samples_of(page(f"{store.status}/metrics")) for store in stores]
    led = [store["pinion_regions_led", ("core", core)] for store in metrics for core in "01"]
    return tiles == led and not leaderless and elements


def test_the_page_agrees_with_the_metrics_and_shows_markup_as_text(stores, tmp_path):
    first, second = stores
    with watched(second):
        for words in [["put", "secret", "value"]] * 7 + [["get", "secret"]] * 4:
            output(*command(first, "raw", *words))
        metrics = [samples_of(page(f"{store.status}/metrics")) for store in stores]
        gets = histogram(metrics, "raw_get")[-1][1]

        def totals():
            return {kind["name"]: kind["total"] for kind in view_of(second)["kinds"]}

        until(lambda: totals()["raw_get"] == gets >= 4)
        # A region may change its core between the page and the metrics.
        elements = until(lambda: page_if_tiles_agree(stores, tmp_path))
    regions, calls, *_ = Tables(elements).tables
    rows = {name: figures for name, *figures in calls}
    for call in ["raw_get", "raw_write"]:
        buckets, (_, p50, p99, total) = histogram(metrics, call), rows[call]
        assert int(total) == buckets[-1][1]
        for share, (number, unit) in [(0.5, p50.split()), (0.99, p99.split())]:
            shown = float(number) * MICROSECONDS[unit]
            assert shown == pytest.approx(quantile(buckets, share), rel=0.01)
    assert "2 of 2" in elements
    assert f"raw:{ESCAPED}" in [row[1] for row in regions]
    assert "rack=&lt;u&gt;7" in elements and "onerror=alert(1)>" not in elements


def test_viewers_share_one_thread_and_see_no_keys_by_default(stores):
    first, second = stores
    tasks = pathlib.Path(f"/proc/{first.process.pid}/task")

    def threads():
        return subprocess.getoutput(f"cat {tasks}/*/comm").split().count("view")

    assert threads() == 0
    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        texts = list(pool.map(page, [f"{first.status}/view.json"] * 16))
    assert threads() == 1
    assert not re.search("secret|onerror|raw:", "".join(texts))
    assert "raw:secret" in json.dumps(view_of(second))
    with urllib.request.urlopen(first.status) as answer:
        assert "default-src 'self';" in answer.headers["Content-Security-Policy"]


def test_the_page_needs_no_way_to_the_advertised_address(tmp_path, monkeypatch):
    monkeypatch.setenv("PINION_ADVERTISE", "127.0.0.2")
    with running(tmp_path) as store:
        port = int(store.address.rsplit(":", 1)[1])
        with socket.create_server(("127.0.0.2", port)) as silent:
            assert view_of(store)["regions"]
            assert not select.select([silent], [], [], 0)[0]


def test_top_prints_one_view_into_a_pipe(stores):
    text = output(*command(stores[0], "top"))
    assert ESCAPED in text and "rack=<u>7" in text and "\x1b" not in text
    assert len(json.loads(output(*command(stores[0], "top", "--output", "json")))["regions"]) == 5


@pytest.mark.parametrize("key", [b"q", None])
def test_top_restores_the_terminal_after_a_key_or_a_signal(stores, key):
    ours, its = pty.openpty()
    termios.tcsetwinsize(its, (50, 200))
    mode, shown = termios.tcgetattr(its), bytearray()

    def shows(text):
        while select.select([ours], [], [], 0)[0]:
            shown.extend(os.read(ours, 1 << 16))
        return text in shown

    env = os.environ | {"TERM": "xterm"}
    with subprocess.Popen(command(stores[0], "top"), stdin=its, stdout=its, env=env) as top:
        try:
            until(lambda: shows(b"quit"))
            assert termios.tcgetattr(its) != mode
            os.write(ours, key) if key else top.terminate()
            until(lambda: shows(b"\x1b[?1049l"))
            assert top.wait(60) == 0
        finally:
            top.kill()
    assert termios.tcgetattr(its) == mode and shows(b"\x1b[?25h")
    assert rb"\x1b]0;title" in shown and b"\x1b]" not in shown
    os.close(ours)
    os.close(its)


def test_a_lost_store_and_scheduler_are_named_and_their_keys_are_not(tmp_path_factory, monkeypatch):
    settings = tmp_path_factory.mktemp("settings") / "pinion.toml"
    settings.write_text("replicas = 0")
    monkeypatch.setenv("PINION_CONFIG", str(settings))
    with (
        running(tmp_path_factory.mktemp("lost")) as lost,
        running(tmp_path_factory.mktemp("left"), lost.address) as left,
    ):
        made = output(*command(lost, "cluster", "--output", "json", "split", "secret"))
        output(*command(lost, "cluster", "add-peer", json.loads(made.split()[-1])["id"], 2))
        until(lambda: [store["state"] for store in view_of(left)["stores"]] == ["up", "up"])
        lost.process.kill()
        until(lambda: view_of(left)["scheduler"] is None and len(view_of(left)["regions"]) == 1)
        view = view_of(left)
    assert not view["is_well"] and len(view["notices"]) == 2
    gone = view["stores"][0]
    assert (gone["state"], gone["rate"], gone["cores"]) == ("down", None, [{"busy": None}] * 2)
    assert "has the keys from (hidden)" in "".join(view["status"])
    assert "secret" not in json.dumps(view)


def test_the_demo_names_its_page_and_loads_both_zones():
    words = [os.environ["PINION_SERVER"], "demo", "--load", "--cores", "1", "--port", "0"]
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as demo:
        try:
            address = next(line.split()[-1] for line in demo.stdout if "http://" in line)

            def loaded_zones():
                view = json.loads(page(f"{address}view.json"))
                cells = zip(view["heat"]["rows"], *view["heat"]["columns"])
                return view["rate"] and {row["zone"] for row, *rates in cells if any(rates)}

            until(lambda: loaded_zones() == {"raw", "txn"})
        finally:
            demo.send_signal(signal.SIGINT)
        assert demo.wait(60) == 0
