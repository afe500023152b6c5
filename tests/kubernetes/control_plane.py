"""The real etcd, API server, controller manager and scheduler, on loopback."""

from __future__ import annotations

import json
import os
import secrets
import shlex
import ssl
import subprocess
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")
Object = dict[str, Any]

SERVER = "https://127.0.0.1:6443"
WAIT_MAX = 240
# The controller of nodes is left out, because no kubelet sends heartbeats.
CONTROLLERS = (
    "statefulset,disruption,endpointslice,garbagecollector,serviceaccount,job,cronjob,"
    "persistentvolume-binder,pvc-protection"
)


def wait_for(what: str, find: Callable[[], T]) -> T:
    deadline = time.monotonic() + WAIT_MAX
    while not (found := find()):
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        time.sleep(0.5)
    return found


def run(line: str, **options: Any) -> str:
    done = subprocess.run(shlex.split(line), check=False, capture_output=True, text=True, **options)
    assert done.returncode == 0, f"{line}: {done.stdout}{done.stderr}"
    return done.stdout


class ControlPlane:
    def __init__(self, home: Path) -> None:
        self.home, self.token = home, secrets.token_hex(16)
        self.processes: list[subprocess.Popen[bytes]] = []
        self.authority = home / "certs/apiserver.crt"
        (home / "tokens").write_text(f"{self.token},test,test,system:masters\n")
        run("openssl genrsa -out accounts.key 2048", cwd=home)
        self.write_kubeconfig()
        self.start(
            "etcd --data-dir etcd --unsafe-no-fsync --listen-peer-urls http://127.0.0.1:2380"
            " --listen-client-urls http://127.0.0.1:2379"
            " --advertise-client-urls http://127.0.0.1:2379"
        )
        self.start(
            "kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1"
            " --advertise-address 127.0.0.1 --endpoint-reconciler-type none --cert-dir certs"
            " --token-auth-file tokens --authorization-mode RBAC"
            " --service-cluster-ip-range 10.96.0.0/24 --service-account-issuer test"
            " --service-account-key-file accounts.key"
            " --service-account-signing-key-file accounts.key"
            " --disable-admission-plugins TaintNodesByCondition"
        )
        wait_for("the API server", self.is_up)
        alone = "--kubeconfig kubeconfig --leader-elect=false --secure-port 0"
        self.start(f"kube-controller-manager {alone} --controllers {CONTROLLERS}")
        self.start(f"kube-scheduler {alone}")
        wait_for("the controllers", lambda: self.list("serviceaccounts"))

    def write_kubeconfig(self) -> None:
        cluster = {"server": SERVER, "certificate-authority": str(self.authority)}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        (self.home / "kubeconfig").write_text(json.dumps(config))
        os.environ.update(KUBECONFIG=str(self.home / "kubeconfig"), HOME=str(self.home))

    def start(self, line: str) -> None:
        words = line.split()
        with (self.home / f"{words[0]}.log").open("w") as log:
            self.processes.append(subprocess.Popen(words, cwd=self.home, stdout=log, stderr=log))

    def stop(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()

    def is_up(self) -> bool:
        assert all(process.poll() is None for process in self.processes), f"see {self.home}"
        try:
            self.tls = ssl.create_default_context(cafile=self.authority)
            return bool(self.call("GET", "/api/v1/namespaces/default"))
        except OSError:
            return False

    def call(self, method: str, path: str, body: Object | None = None) -> Object:
        """A path that is not absolute is in the namespace `default`."""
        path = path if path.startswith("/") else f"/api/v1/namespaces/default/{path}"
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(SERVER + path, data, headers, method=method)
        with urllib.request.urlopen(request, context=self.tls, timeout=WAIT_MAX) as answer:
            return json.load(answer)

    def list(self, path: str) -> list[Object]:
        return self.call("GET", path)["items"]
