"""The files of packaging/docker, as an old engine or one without root applies them."""

import contextlib
import errno
import json
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pyseccomp
import pytest
import yaml
from cluster import Cluster, output
from confinement import conditions
from suite import ROOT

FOLDER = ROOT / "packaging/docker"
GROUPS = json.loads((FOLDER / "seccomp.json").read_text())["syscalls"]
# The numbers on x86-64 of the calls that came after Linux 3.2, the oldest that glibc supports, up
# to Linux 6.13. runc itself answers ENOSYS to a number above all those in a profile.
NEWER_CALLS = [*range(312, 335), *range(424, 467)]


def confine_as_docker_20() -> None:
    """Loads the profile into this thread. The engine ignores `defaultErrnoRet`."""
    rules = pyseccomp.SyscallFilter(pyseccomp.ERRNO(errno.EPERM))
    for group in GROUPS:
        is_allowed = group["action"] == "SCMP_ACT_ALLOW"
        action = pyseccomp.ALLOW if is_allowed else pyseccomp.ERRNO(group["errnoRet"])
        for name in group["names"]:
            # An engine skips the names that its libseccomp does not know.
            if pyseccomp.resolve_syscall(pyseccomp.Arch.NATIVE, name) >= 0:
                rules.add_rule(action, name, *conditions(group))
    rules.load()


@pytest.mark.parametrize("io", ["auto", "portable"])
def test_a_store_serves_under_the_profile_on_docker_20(io: str, tmp_path: Path) -> None:
    def run_job() -> str:
        with Cluster(tmp_path, stores=1, flags=["--io", io]) as cluster:
            lock = ["lock", "job", "--connect", cluster.addresses[0]]
            return output(os.environ["PINION_SERVER"], *lock, "--", "echo", "done")

    with ThreadPoolExecutor(1, initializer=confine_as_docker_20) as thread:
        assert thread.submit(run_job).result() == "done\n"


def test_each_newer_call_is_either_allowed_or_fails_with_enosys() -> None:
    names = []
    for number in NEWER_CALLS:
        with contextlib.suppress(ValueError):
            names.append(pyseccomp.resolve_syscall(pyseccomp.Arch.X86_64, number).decode())
    assert "clone3" in names
    for name in names:
        rules = [(it["action"], it.get("errnoRet")) for it in GROUPS if name in it["names"]]
        assert rules in ([("SCMP_ACT_ALLOW", None)], [("SCMP_ACT_ERRNO", errno.ENOSYS)]), name


def test_only_the_compose_file_is_insecure_and_it_publishes_on_loopback() -> None:
    assert "PINION_INSECURE" not in (FOLDER / "Dockerfile").read_text()
    for service in yaml.safe_load((FOLDER / "compose.yaml").read_text())["services"].values():
        assert service["environment"]["PINION_INSECURE"] == "true"
        assert all(port.startswith("127.0.0.1:") for port in service["ports"])


def test_the_compose_file_raises_no_limit_and_the_manual_waits_for_all_its_stores() -> None:
    services = yaml.safe_load((FOLDER / "compose.yaml").read_text())["services"]
    assert not [name for name, service in services.items() if "ulimits" in service]
    assert f"status --wait --stores {len(services)}\n" in (ROOT / "docs/install.md").read_text()
