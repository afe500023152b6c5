"""The suites in Python give their stores' disk space back."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

SAMPLE = """
def test_passes(tmp_path, tmp_path_factory):
    (tmp_path / "passed.data").touch()
    (tmp_path_factory.mktemp("shared") / "shared.data").touch()

def test_fails(tmp_path):
    (tmp_path / "failed.data").touch()
    assert False
"""


@pytest.mark.parametrize("suite", ["interop", "released"])
def test_only_the_last_failed_run_leaves_files(suite, tmp_path):
    (tmp_path / "test_sample.py").write_text(SAMPLE)
    settings = Path(__file__).resolve().parents[1] / suite / "pytest.ini"

    def run(tests):
        command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "-c", settings, tests]
        environment = {**os.environ, "TMPDIR": str(tmp_path)}
        status = subprocess.run(command, cwd=tmp_path, env=environment, check=False).returncode
        return status, sorted(path.stem for path in tmp_path.rglob("*.data"))

    assert run("test_sample.py::test_passes") == (0, [])
    for _ in range(2):
        assert run("test_sample.py") == (1, ["failed", "shared"])
