"""What an operator and a client do with the stores."""

from __future__ import annotations

import contextlib
import itertools
import os
import re
import shlex
import shutil
import subprocess
import threading
import urllib.error
from collections.abc import Iterator
from pathlib import Path

from control_plane import WAIT_MAX, run, wait_for
from kubelet import Kubelet

ROOT = Path(__file__).resolve().parents[2]
MANIFEST = "packaging/kubernetes/pinion.yaml"
RELEASED_OVERLAY = "released/packaging/kubernetes-insecure"
PODS = ["pinion-0", "pinion-1", "pinion-2"]
STORES = ",".join(f"{pod}.pinion-stores:20160" for pod in PODS)
BUDGET = "/apis/policy/v1/namespaces/default/poddisruptionbudgets/pinion"
# `kubectl exec` needs a real kubelet, so each container leaves a script that enters it.
KUBECTL = """#!/bin/sh
[ "$1" = exec ] || exec "{real}" "$@"
script="{home}/exec-$2"
shift 2
if [ "$1" = --container ]; then
    script="$script-$2"
    shift 2
fi
shift
exec sh "$script" "$@"
"""


class Cluster:
    def __init__(self, kubelet: Kubelet) -> None:
        self.kubelet, self.api, self.home = kubelet, kubelet.api, kubelet.home
        (self.home / "packaging").symlink_to(ROOT / "packaging")
        kubelet.set_image("pinion:latest", os.environ["PINION_SERVER"])
        wrapper = self.home / "bin/kubectl"
        wrapper.parent.mkdir()
        wrapper.write_text(KUBECTL.format(real=shutil.which("kubectl"), home=self.home))
        wrapper.chmod(0o755)
        path = f"{wrapper.parent}:{kubelet.images['pinion:latest']}:{os.environ['PATH']}"
        self.environment = {**os.environ, "PATH": path, "PINION_TIMEOUT": "30s"}

    def run(self, line: str, **options: object) -> str:
        self.kubelet.note(f"$ {line}")
        return run(line, cwd=self.home, env=self.environment, timeout=2 * WAIT_MAX, **options)

    def follow_manual(self, heading: str, block: int = 0) -> None:
        """Runs a block of commands below a heading of the manual."""
        page = (ROOT / "docs/operating/kubernetes.md").read_text()
        blocks = re.findall(r"```\w*\n(.*?)```", page.split(f"# {heading}\n")[1], re.DOTALL)
        print(self.run(f"sh -ec {shlex.quote(blocks[block])}"))

    def start(self) -> None:
        self.follow_manual("Starting")
        self.use_certificates()
        self.wait_until_healthy()

    def use_certificates(self) -> None:
        self.environment["PINION_CERTS"] = str(self.home / "admin")

    def start_released(self) -> None:
        """Starts the last release with its own overlay, which has no TLS."""
        archive = f"git -C {ROOT} archive --prefix released/ {os.environ['PINION_RELEASED_COMMIT']}"
        self.run(f"sh -ec {shlex.quote(f'{archive} packaging | tar --extract --no-same-owner')}")
        self.kubelet.set_image("pinion:latest", os.environ["PINION_RELEASED"])
        self.run(f"kubectl apply --kustomize {RELEASED_OVERLAY}")
        wait_for("the first pod", (self.home / "exec-pinion-0-find-cluster").exists)
        manifest = (self.home / "released" / MANIFEST).read_text()
        self.run(re.search(r"kubectl exec .*", manifest)[0])
        self.wait_until_healthy()

    def wait_until_healthy(self) -> None:
        self.wait_for_traffic(PODS)
        self.run(f"pinion cluster status --wait --timeout {WAIT_MAX}s --connect {STORES}")
        wait_for("all to be evictable", lambda: self.evictable() == PODS)

    def traffic(self) -> list[str]:
        return sorted(self.kubelet.endpoints("pinion"))

    def wait_for_traffic(self, pods: list[str]) -> None:
        """Waits until the clients' Service leads to these pods, and the budget has seen that."""

        def is_so() -> bool:
            healthy = self.api.call("GET", BUDGET)["status"]["currentHealthy"]
            return self.traffic() == pods and healthy == len(pods)

        wait_for(f"traffic to {pods}", is_so)
        ips = self.kubelet.endpoints("pinion").values()
        hosts = Path("/etc/hosts")
        wait_for("DNS", lambda: not ips or any(f"{ip} pinion\n" in hosts.read_text() for ip in ips))

    def evictable(self) -> list[str]:
        def may_go(pod: str) -> bool:
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
            try:
                return bool(self.api.call("POST", f"pods/{pod}/eviction?dryRun=All", eviction))
            except urllib.error.HTTPError as error:
                assert error.code == 429, error.read()
                return False

        return list(filter(may_go, PODS))

    def uids(self) -> dict[str, str]:
        """The pods that are not being deleted."""
        pods = [pod["metadata"] for pod in self.api.list("pods")]
        return {pod["name"]: pod["uid"] for pod in pods if "deletionTimestamp" not in pod}

    def client(self, line: str) -> str:
        return self.run(f"pinion {line} --connect pinion:20160")

    def put(self, value: str, timeout: str = "30s") -> subprocess.CompletedProcess[str]:
        command = f"pinion raw put key - --connect {STORES} --timeout {timeout}".split()
        options = {"env": self.environment, "cwd": self.home, "capture_output": True}
        return subprocess.run(command, check=False, input=value, text=True, **options)

    @contextlib.contextmanager
    def always_serving(self) -> Iterator[None]:
        """Demands that each put succeeds, and that no two stores are stopped at a time."""
        ends, failures = threading.Event(), []

        def write() -> None:
            for count in itertools.count():
                if (done := self.put(str(count))).returncode != 0:
                    failures.append(done.stderr)
                if ends.wait(1):
                    return

        def watch() -> None:
            while not ends.wait(0.05):
                stopped = [pod for pod in PODS if self.kubelet.pods[pod].ends.is_set()]
                if len(stopped) > 1:
                    failures.append(f"{stopped} are stopped")

        threads = [threading.Thread(target=work) for work in (write, watch)]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            ends.set()
            for thread in threads:
                thread.join()
        assert not failures
