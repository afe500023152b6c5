"""Clients of earlier releases in Python, Go, TypeScript and C++, against a store of today."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import builds
import pytest
from program import PATIENCE_SECONDS, RELEASES, ROOT, SCHEMAS, Store, printed, run, wait_for
from sessions import secure_store

each_library = pytest.mark.parametrize("library", ["released", "current"])


def each_client(name):
    clients = sorted(RELEASES.glob(f"*/{name}"))
    assert clients
    return pytest.mark.parametrize("client", clients, ids=lambda client: client.parent.name)


def assert_runs(*command):
    assert subprocess.check_output(command, text=True, timeout=PATIENCE_SECONDS) == "done\n"


@each_client("client.py")
@pytest.mark.parametrize("schemas", ["released", "current"])
def test_python_client_runs(client, schemas, tmp_path):
    folder = SCHEMAS if schemas == "current" else client.parent / "schema"
    with Store(tmp_path / "store") as store:
        assert_runs(sys.executable, client, store.address, folder)


@each_client("package_client.py")
@pytest.mark.parametrize("package", ["released", "current"])
def test_client_of_the_python_package_runs(client, package, tmp_path, monkeypatch):
    tree = ROOT if package == "current" else client.parent
    monkeypatch.setenv("PYTHONPATH", str(tree / "python"))
    with secure_store(tmp_path) as store:
        admin = ["--connect", store.address, "--certs", tmp_path / "admin"]
        printed("user", "add", "app", "--write", "app/", *admin)
        printed("token", "create", "app", "--out", tmp_path / "app", *admin)
        assert_runs(sys.executable, client, store.address, tmp_path / "admin", tmp_path / "app")


@each_client("client.cpp")
def test_cpp_client_compiles_with_the_current_schemas_and_runs(client, tmp_path):
    schemas = sorted(path.name for path in SCHEMAS.glob("*.capnp"))
    generate = ["capnp", "compile", "--no-standard-import", "-Iinclude", f"-oc++:{tmp_path}"]
    subprocess.run(generate + schemas, cwd=SCHEMAS, check=True)
    # A single translation unit compiles fastest, and shows every name that is defined twice.
    sources = [client, *(f"{schema}.c++" for schema in schemas)]
    (tmp_path / "all.cpp").write_text("".join(f'#include "{source}"\n' for source in sources))
    build = ["g++", "-std=c++17", "-O0", "-I.", "all.cpp", "-o", "client", "-pthread"]
    libraries = ["-lcapnp-rpc", "-lcapnp", "-lkj-async", "-lkj"]
    subprocess.run(build + libraries, cwd=tmp_path, check=True)
    with Store(tmp_path / "store") as store:
        assert_runs(tmp_path / "client", store.address)


@pytest.fixture
def arguments(tmp_path: Path) -> Iterator[list[str]]:
    """ADDRESS ADMIN_CERTS APP_CERTS of a secure store.

    The user `app` has a token and a limit, and may write the prefix `app/`. The quota `full` of the
    prefix `full/` is exceeded.
    """
    with secure_store(tmp_path) as store:
        admin = ["--connect", store.address, "--certs", tmp_path / "admin"]
        printed("raw", "put", "full/key", "value", *admin)
        printed("quota", "set", "full", "--prefix", "full/", "--size", "1", *admin)
        printed("user", "add", "app", "--write", "app/", *admin)
        printed("user", "limit", "app", "--calls", "1k", *admin)
        printed("token", "create", "app", "--out", tmp_path / "app", *admin)
        wait_for("the quota", lambda: run("raw", "put", "full/key", "value", *admin).returncode)
        yield [store.address, str(tmp_path / "admin"), str(tmp_path / "app")]


def tree_of(library: str, client: Path) -> Path:
    return ROOT if library == "current" else client.parent


@each_client("python_client.py")
@each_library
def test_python_client_of_the_library_runs(
    client: Path, library: str, arguments: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYTHONPATH", str(tree_of(library, client) / "python"))
    assert_runs(sys.executable, client, *arguments)


@each_client("go_client")
@each_library
def test_go_client_compiles_and_runs(
    client: Path, library: str, arguments: list[str], tmp_path: Path
) -> None:
    assert_runs(builds.go(client, tree_of(library, client), tmp_path / "project"), *arguments)


@each_client("typescript_client.mts")
@each_library
def test_typescript_client_compiles_and_runs(
    client: Path, library: str, arguments: list[str], tmp_path: Path
) -> None:
    script = builds.typescript(client, tree_of(library, client), tmp_path / "project")
    assert_runs("node", script, *arguments)


@each_client("cpp_client.cpp")
@each_library
def test_cpp_client_of_the_library_compiles_and_runs(
    client: Path, library: str, arguments: list[str]
) -> None:
    assert_runs(builds.cpp(client, tree_of(library, client)), *arguments)
