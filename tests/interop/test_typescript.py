"""The TypeScript example. Its library, capnp-es, releases no capability."""

import os
import shutil
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pinion_kv as kv
import pytest
from cluster import PATIENCE_SECONDS, PATIENT, committed
from suite import ROOT, SCHEMAS

EXAMPLE = ROOT / "examples/typescript"


@pytest.fixture(scope="module")
def transfer(tmp_path_factory):
    """Builds a copy of the example, and returns a function that runs it."""
    folder = tmp_path_factory.mktemp("typescript") / "example"
    built = shutil.ignore_patterns("dist", "generated", "node_modules")
    shutil.copytree(EXAMPLE, folder, ignore=built)
    env = {**os.environ, "PINION_SCHEMAS": str(SCHEMAS.resolve())}
    for command in ["ci", "--include=dev", "--ignore-scripts", "--no-audit"], ["run", "build"]:
        subprocess.run(["npm", "--no-update-notifier", *command], cwd=folder, env=env, check=True)

    def run(address, accounts, count=1):
        command = ["node", folder / "dist/transfer.js", address, *accounts, str(count)]
        timeout = 5 * PATIENCE_SECONDS
        return subprocess.run(command, capture_output=True, text=True, timeout=timeout, check=False)

    return run


def test_one_connection_runs_more_transactions_than_the_store_keeps(cluster, keys, transfer):
    store, accounts = cluster.addresses[0], [keys[0], keys[0] + b"/other"]
    with kv.Client(cluster.addresses, **PATIENT) as client:
        client.atomic_write([kv.Put(accounts[0], "22005")])
        done = transfer(store, accounts, 2200)
        assert (done.returncode, done.stdout) == (0, "moved 22000\n"), done.stderr
        refused = transfer(store, accounts)
        assert refused.returncode == 1
        assert f"Error: {accounts[0].decode()} has too little" in refused.stderr
        assert committed(client, accounts) == [b"5", b"22100"]


def test_concurrent_transfers_are_each_made_once(cluster, keys, transfer):
    with kv.Client(cluster.addresses, **PATIENT) as client, ThreadPoolExecutor() as pool:
        client.atomic_write([kv.Put(keys[0], "1500")])
        for done in pool.map(lambda store: transfer(store, keys[:2], 50), cluster.addresses):
            assert done.returncode == 0, done.stderr
        assert committed(client, keys[:2]) == [b"0", b"1600"]


def test_a_lost_connection_fails_the_calls(keys, transfer):
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        listener.settimeout(PATIENCE_SECONDS)
        running = pool.submit(transfer, f"127.0.0.1:{listener.getsockname()[1]}", keys[:2])
        with listener.accept()[0] as connection:
            connection.shutdown(socket.SHUT_WR)
            lost = running.result()
    assert lost.returncode == 1 and "Error: the store has closed the connection" in lost.stderr


def test_the_lock_file_names_no_registry():
    assert "://" not in (EXAMPLE / "package-lock.json").read_text()
