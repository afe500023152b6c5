"""Runs the pods of packaging/kubernetes/pinion.yaml as processes of this machine.

Commands, variables and probes come from the manifest. A loopback address stands for each pod's name
and for its wildcard address, and folders for its volumes.
"""

from __future__ import annotations

import os
import random
import re
import shlex
import shutil
import signal
import ssl
import subprocess
import urllib.request
from pathlib import Path
from typing import Any

import yaml

PACKAGING = Path(__file__).resolve().parents[2] / "packaging"
MANIFEST = (PACKAGING / "kubernetes/pinion.yaml").read_text()
OBJECTS = list(yaml.safe_load_all(MANIFEST))
BY_KIND = {each["kind"]: each for each in OBJECTS}
SET = BY_KIND["StatefulSet"]["spec"]
TEMPLATE = SET["template"]["spec"]
(INIT,), (STORE,) = TEMPLATE["initContainers"], TEMPLATE["containers"]
PORTS = {port["name"]: port["containerPort"] for port in STORE["ports"]}
# Another run of this test has the same ports.
NETWORK = f"127.{random.randint(1, 254)}.{random.randint(1, 254)}"


def pinion(*words: str | Path) -> str:
    command = [os.environ["PINION_SERVER"], *words]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


class Pod:
    """`home` must have the authority's folder `admin`."""

    def __init__(self, home: Path, ordinal: int, zone: str) -> None:
        name = f"pinion-{ordinal}"
        self.ip = f"{NETWORK}.1{ordinal}"
        self.volume, self.log = home / name, home / f"{name}.log"
        self.fields = {
            "metadata.name": name,
            "metadata.namespace": "default",
            "metadata.labels['topology.kubernetes.io/zone']": zone,
        }
        self.process: subprocess.Popen | None = None
        self.admin, self.secrets = home / "admin", home / f"{name}-secrets"
        self.sign(store=ordinal + 1)

    def sign(self, store: int) -> None:
        """Replaces the pod's secret."""
        shutil.rmtree(self.secrets, ignore_errors=True)
        self.secrets.mkdir()
        folders = ["--out", self.secrets / self.fields["metadata.name"], "--certs", self.admin]
        pinion("cert", "store", str(store), "--host", self.ip, *folders)

    def start(self) -> None:
        self.volume.mkdir(exist_ok=True)
        script = f"{self.command_line(INIT)} && exec {self.command_line(STORE)}"
        path = f"{Path(os.environ['PINION_SERVER']).resolve().parent}:{os.defpath}"
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                ["sh", "-c", script],
                env={"PATH": path},
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def stop(self) -> None:
        self.process.terminate()
        assert self.process.wait(TEMPLATE["terminationGracePeriodSeconds"]) == 0

    def kill(self) -> None:
        if self.process and self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()

    def ask_to_found(self) -> None:
        command = re.search(rf"kubectl exec pinion-0 --container {INIT['name']} -- (.*)", MANIFEST)
        subprocess.run([self.local(word) for word in command[1].split()], check=True)

    def passes(self, probe: str, path: str = "") -> bool:
        request = STORE[probe]["httpGet"]
        origin = f"{request['scheme'].lower()}://{self.ip}:{PORTS[request['port']]}"
        url = origin + (path or request["path"])
        # A kubelet does not verify certificates.
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        https = urllib.request.HTTPSHandler(context=tls)
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}), https)
        try:
            direct.open(url, timeout=STORE[probe]["timeoutSeconds"]).close()
        except OSError:
            return False
        return True

    def is_ready(self) -> bool:
        assert self.process.poll() is None, self.log.read_text()
        return self.passes("readinessProbe")

    def has_said(self, text: str) -> bool:
        return text in self.log.read_text()

    def pinion(self, line: str) -> str:
        connection = ["--connect", f"{self.ip}:{PORTS['rpc']}", "--certs", self.admin]
        return pinion(*line.split(), "--timeout", "60s", *connection)

    def command_line(self, container: dict[str, Any]) -> str:
        settings = BY_KIND["ConfigMap"]
        assert container["envFrom"] == [{"configMapRef": settings["metadata"]}]
        # These stand for the container's quota.
        variables = {**settings["data"], "PINION_CORES": "1", "PINION_CPUS": "none"}
        for variable in container["env"]:
            if "value" in variable:
                variables[variable["name"]] = variable["value"].replace("$(POD)", variables["POD"])
                continue
            (source,) = variable["valueFrom"].values()
            (field,) = source.values()
            variables[variable["name"]] = self.fields[field]
        words = [f"{name}={value}" for name, value in variables.items()] + container["command"]
        assert not re.search(r"\$[($]", " ".join(words)), "Kubernetes would expand that"
        return shlex.join(["env", *map(self.local, words)])

    def local(self, text: str) -> str:
        service = SET["serviceName"]
        text = text.replace("0.0.0.0", self.ip).replace(f"$POD.{service}.$NAMESPACE.svc", self.ip)
        text = re.sub(rf"pinion-(\d)\.{service}", rf"{NETWORK}.1\1", text)
        mounts = {mount["name"]: mount["mountPath"] for mount in STORE["volumeMounts"]}
        text = text.replace(mounts["certs"], str(self.secrets))
        return text.replace(mounts["data"], str(self.volume))
