"""A running store for the tests, and the schemas: all that a client in another language has.

PINION_SERVER   the pinion binary; a store of it is started for the tests.
PINION_CONNECT  or the address of a store that runs already, which must be empty.
PINION_SCHEMAS  the folder of the .capnp files.
CAPNP_PREFIX    the installation of Cap'n Proto for the C++ examples; by default the system's.
"""

import asyncio
import os
import pathlib
import signal
import subprocess

import capnp
import pytest
from cluster import Cluster
from launcher import Server
from secure import Home, found_cluster

ROOT = pathlib.Path(__file__).resolve().parents[2]
SCHEMAS = pathlib.Path(os.environ.get("PINION_SCHEMAS", ROOT / "capnp" / "schema"))
READY_SECONDS = 30

capnp.remove_import_hook()
IMPORTS = [str(SCHEMAS / "include")]
PINION = capnp.load(str(SCHEMAS / "pinion.capnp"), imports=IMPORTS)


@pytest.fixture(scope="session")
def address(tmp_path_factory):
    """HOST:PORT of a running store."""
    if "PINION_CONNECT" in os.environ:
        yield os.environ["PINION_CONNECT"]
        return
    directory = tmp_path_factory.mktemp("store")
    program, data = os.environ["PINION_SERVER"], directory / "data"
    subprocess.run([program, "init", "--data-dir", data], check=True)
    with Server(program, data, directory / "log") as server:
        yield server.address
        server.send_signal(signal.SIGTERM)
        assert server.wait(timeout=READY_SECONDS) == 0


class Store:
    """A connection: the bootstrap object and the capabilities that it hands out."""

    def __init__(self, pinion):
        self.pinion = pinion
        self.raw = pinion.raw().raw
        self.admin = pinion.admin().admin
        self.txn = pinion.txnKv().txnKv


@pytest.fixture
def run(address):
    """Runs a coroutine function with a new connection."""

    def runner(test):
        async def connected():
            host, port = address.rsplit(":", 1)
            stream = await capnp.AsyncIoStream.create_connection(host=host, port=int(port))
            client = capnp.TwoPartyClient(stream)
            store = Store(client.bootstrap().cast_as(PINION.Pinion))
            await asyncio.wait_for(test(store), timeout=60)

        asyncio.run(capnp.run(connected()))

    return runner


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    """Three stores that tests share, and must leave running."""
    with Cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


@pytest.fixture
def keys(request):
    """Four keys of this test alone, in order, each in another region of `cluster`."""
    return [f"{letter}/{request.node.name}".encode() for letter in "aiqy"]


@pytest.fixture(scope="session")
def cpp(tmp_path_factory):
    """The folder of the compiled C++ examples."""
    out = tmp_path_factory.mktemp("cpp")
    make = ["make", "-j2", f"OUT={out}", f"SCHEMAS={SCHEMAS}", "CXXFLAGS=-O0", "stock"]
    subprocess.run(make, cwd=ROOT / "examples" / "cpp", check=True)
    return out


def pytest_itemcollected(item):
    if "cpp" in item.fixturenames:
        item.add_marker("cpp")


@pytest.fixture(scope="session")
def secure(tmp_path_factory):
    """Three stores with TLS that tests share. `app` writes the prefix app/, `reader` reads it."""
    with Home(tmp_path_factory.mktemp("secure"), os.environ["PINION_SERVER"]) as home:
        found_cluster(home)
        yield home


@pytest.fixture
def home(tmp_path):
    """An empty folder for the stores of one test."""
    with Home(tmp_path, os.environ["PINION_SERVER"]) as home:
        yield home
