"""The examples of the manual at a secure cluster. Only their environment changes."""

import json
import subprocess
import sys

import pytest
from cluster import PATIENCE_SECONDS, output
from suite import ROOT


@pytest.fixture(scope="module", autouse=True)
def user(secure):
    secure.add_user(
        "guest", "--read= --write greeting/ --write account/ --write counter --write user"
    )


def test_python(secure):
    def example(name, certs):
        env = {"PYTHONPATH": ROOT / "python", "PINION_CERTS": secure / certs}
        script = ROOT / "examples/python" / name
        return output(sys.executable, "-B", script, *secure.addresses, env=env)

    assert example("greeting.py", "guest").endswith("greeting/fr salut\n")
    assert example("transfer.py", "guest-token") == "alice has 90, bob has 110\n"
    assert json.loads(example("counter.py", "guest")) == list(range(1, 11))


@pytest.mark.parametrize("way", ["certificate", "file", "variable"])
def test_cpp(secure, cpp, tmp_path, way):
    env = {"PINION_CERTS": secure / ("guest-token" if way == "file" else "guest")}
    if way == "variable":
        # While an authority is replaced, the one that has signed the store may not be the first.
        secure.run(f"cert authority {tmp_path}/new", certs=None)
        both = [(folder / "ca.crt").read_text() for folder in (tmp_path / "new", secure / "guest")]
        (tmp_path / "ca.crt").write_text("".join(both))
        env = {"PINION_CERTS": tmp_path, "PINION_TOKEN": secure.token("guest")}
    store, key = secure.addresses[1], f"greeting/cpp/{way}"
    assert f"{key} hi\n" in output(cpp / "greeting", store, "hi", key, env=env)
    secure.run(f"raw delete {key}")
    output(cpp / "transfer", store, f"account/{way}/1", f"account/{way}/2", env=env)
    assert secure.run(f"txn get account/{way}/2").strip() == "110"
    load = json.loads(output(cpp / "load", store, "put", 2, 200_000, 2, 0.01, env=env))
    assert load["operations"] > 0
    secure.run("raw delete-range user uses")


def test_cpp_says_why_it_is_refused(secure, cpp):
    def refusal(**env):
        command = [cpp / "load", secure.addresses[0], "put", "1", "1", "1", "1"]
        options = {"capture_output": True, "text": True, "timeout": PATIENCE_SECONDS}
        ended = subprocess.run(command, env=env, check=False, **options)
        assert ended.returncode == 1
        assert secure.token("guest") not in ended.stderr
        return ended.stderr

    assert "takes only TLS" in refusal()
    assert "only over TLS" in refusal(PINION_TOKEN=secure.token("guest"))
    assert "ca.crt" in refusal(PINION_CERTS=secure / "absent")
    assert "permission denied: user app may not" in refusal(PINION_CERTS=secure / "app")
