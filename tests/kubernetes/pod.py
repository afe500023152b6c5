"""Runs one pod by its spec: its containers are processes, in a network namespace of the pod.

Limits on memory and security contexts are not applied. `limits.cpu` restricts the processors.
"""

from __future__ import annotations

import base64
import contextlib
import math
import os
import re
import shlex
import signal
import ssl
import subprocess
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path
from typing import TYPE_CHECKING

from control_plane import Object, run

if TYPE_CHECKING:
    from kubelet import Kubelet


def processors(container: Object) -> float:
    limit = container["resources"].get("limits", {}).get("cpu", "1")
    return int(limit[:-1]) / 1000 if limit.endswith("m") else int(limit)


class Pod(threading.Thread):
    def __init__(self, kubelet: Kubelet, pod: Object, number: int) -> None:
        super().__init__(name=pod["metadata"]["name"], daemon=True)
        self.kubelet, self.api = kubelet, kubelet.api
        self.metadata, self.spec = pod["metadata"], pod["spec"]
        (self.container,) = self.spec["containers"]
        assert not {"lifecycle", "startupProbe"} & self.container.keys(), "these are not played"
        self.home = kubelet.home / f"{number}-{self.name}"
        self.home.mkdir()
        self.log = self.home / "log"
        self.ip, self.link = f"10.77.{number // 200}.{number % 200 + 10}", f"pod{number}"
        self.process: subprocess.Popen[bytes] | None = None
        # The pod is being deleted, or its node has failed.
        self.ends, self.is_lost = threading.Event(), False
        self.restarts = 0
        self.connect()
        self.update_secrets()

    def connect(self) -> None:
        holder = ["unshare", "--net", "sh", "-c", "echo; exec sleep infinity"]
        self.sandbox = subprocess.Popen(holder, stdout=subprocess.PIPE)
        self.sandbox.stdout.readline()
        self.enter = f"nsenter --net=/proc/{self.sandbox.pid}/ns/net"
        run(f"ip link add name {self.link} type veth peer name eth0 netns {self.sandbox.pid}")
        run(f"ip link set {self.link} master pods up")
        for line in ["link set lo up", f"address add {self.ip}/16 dev eth0", "link set eth0 up"]:
            run(f"{self.enter} ip {line}")

    def run(self) -> None:
        self.report("Pending")
        for container in self.spec.get("initContainers", []):
            while not self.ends.is_set() and self.run_container(container) != 0:
                self.ends.wait(1)
        status = 1
        while not self.ends.is_set():
            status = self.run_container(self.container)
            if self.spec["restartPolicy"] == "Never":
                break
            self.restarts += not self.ends.wait(1)
        self.sandbox.kill()
        self.sandbox.communicate()
        self.report("Failed" if status else "Succeeded")

    def run_container(self, container: Object) -> int:
        with self.log.open("a") as log:
            self.process = subprocess.Popen(
                self.command(container, container["command"]),
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        is_main, is_ready = container is self.container, False
        script = f'exec {shlex.join(self.command(container, []))} "$@"\n'
        (self.kubelet.home / f"exec-{self.name}-{container['name']}").write_text(script)
        if is_main:
            (self.kubelet.home / f"exec-{self.name}").write_text(script)
            self.report("Running")
        probes = {name: Probe(self, container[name]) for name in container if "Probe" in name}
        while self.process.poll() is None and not self.ends.wait(0.1):
            passes = {name: probe.passes() for name, probe in probes.items()}
            if passes.get("livenessProbe") is False:
                break
            if is_main and bool(passes.get("readinessProbe", True)) != is_ready:
                is_ready = not is_ready
                self.report("Running", is_ready)
        self.process.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(self.spec["terminationGracePeriodSeconds"])
        self.kill()
        if is_ready:
            self.report("Running")
        return self.process.wait()

    def kill(self) -> None:
        if self.process:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)

    def lose(self) -> None:
        """The node fails, and the control plane notices."""
        self.is_lost = True
        run(f"ip link set {self.link} down")
        self.ends.set()
        self.kill()
        self.join()
        self.patch_status("Running", False)

    def report(self, phase: str, is_ready: bool = False) -> None:
        if not self.is_lost:
            self.patch_status(phase, is_ready)

    def patch_status(self, phase: str, is_ready: bool) -> None:
        ready = {"type": "Ready", "status": str(is_ready)}
        status = {"phase": phase, "podIP": self.ip, "podIPs": [{"ip": self.ip}]}
        patch = {"metadata": {"uid": self.metadata["uid"]}, "status": status}
        status["conditions"] = [ready]
        self.kubelet.note(f"{self.name}: {phase}, {'ready' if is_ready else 'not ready'}")
        try:
            self.api.call("PATCH", f"pods/{self.name}/status", patch)
        except urllib.error.HTTPError:
            if not self.ends.is_set():
                raise

    def command(self, container: Object, words: list[str]) -> list[str]:
        steps = ["mount -t tmpfs none /var/lib"]
        for mount in container["volumeMounts"]:
            source, target = shlex.quote(str(self.folder(mount["name"]))), mount["mountPath"]
            options = "bind,ro" if mount.get("readOnly") else "bind"
            steps += [f"mkdir -p {target}", f"mount -o {options} {source} {target}"]
        allowed = sorted(os.sched_getaffinity(0))[: max(1, math.floor(processors(container)))]
        variables = self.variables(container)
        variables["PATH"] = f"{self.kubelet.images[container['image']]}:{os.defpath}"
        return [
            *f"{self.enter} taskset --cpu-list {','.join(map(str, allowed))}".split(),
            *["unshare", "--mount", "sh", "-ec", "; ".join([*steps, 'exec env -i "$@"']), "sh"],
            *(f"{name}={value}" for name, value in variables.items()),
            *(expand(word, variables) for word in words),
        ]

    def variables(self, container: Object) -> dict[str, str]:
        assert self.spec["enableServiceLinks"] is False
        variables = {}
        for source in container.get("envFrom", []):
            settings = self.api.call("GET", f"configmaps/{source['configMapRef']['name']}")
            variables.update(settings["data"])
        fields = {f"metadata.{name}": self.metadata[name] for name in ("name", "namespace")}
        fields["metadata.labels['topology.kubernetes.io/zone']"] = ""
        fields["limits.cpu"] = str(math.ceil(processors(container)))
        for variable in container["env"]:
            if "valueFrom" in variable:
                (source,) = variable["valueFrom"].values()
                variables[variable["name"]] = fields[source.get("fieldPath") or source["resource"]]
            else:
                variables[variable["name"]] = expand(variable["value"], variables)
        return variables

    def folder(self, name: str) -> Path:
        (volume,) = (each for each in self.spec["volumes"] if each["name"] == name)
        claim = volume.get("persistentVolumeClaim")
        return self.kubelet.volume(claim["claimName"]) if claim else self.home / name

    def update_secrets(self) -> None:
        """A real kubelet does this by itself, about once a minute."""
        for volume in self.spec.get("volumes", []):
            self.write_secrets(volume)

    def write_secrets(self, volume: Object) -> None:
        folder = self.home / volume["name"]
        folder.mkdir(exist_ok=True)
        sources = [each["secret"] for each in volume.get("projected", {}).get("sources", [])]
        sources += [volume["secret"]] if "secret" in volume else []
        secrets = {each["metadata"]["name"]: each["data"] for each in self.api.list("secrets")}
        for source in sources:
            data = secrets.get(source.get("name") or source["secretName"])
            if data is None:
                assert source["optional"]
                continue
            for item in source.get("items", [{"key": key, "path": key} for key in data]):
                file = folder / item["path"]
                if item["key"] not in data:
                    assert source["optional"]
                    file.unlink(missing_ok=True)
                    continue
                file.parent.mkdir(exist_ok=True)
                new = file.with_suffix(".new")
                new.write_bytes(base64.b64decode(data[item["key"]]))
                new.chmod(volume.get("projected", source)["defaultMode"])
                new.replace(file)


def expand(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda found: variables.get(found[1], found[0]), text)


class Probe:
    def __init__(self, pod: Pod, spec: Object) -> None:
        request, ports = spec["httpGet"], pod.container["ports"]
        (port,) = (each["containerPort"] for each in ports if each["name"] == request["port"])
        self.url = f"{request['scheme'].lower()}://{pod.ip}:{port}{request['path']}"
        self.pod, self.spec = pod, spec
        self.due, self.failures, self.result = 0.0, 0, None
        assert spec["successThreshold"] == 1

    def passes(self) -> bool | None:
        """Probes if that is due. The result is `None` until a threshold is reached."""
        if time.monotonic() < self.due:
            return self.result
        self.due = time.monotonic() + self.spec["periodSeconds"]
        # A kubelet does not verify certificates.
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        try:
            urllib.request.urlopen(
                self.url, timeout=self.spec["timeoutSeconds"], context=tls
            ).close()
            self.failures, self.result = 0, True
        except OSError as error:
            why = error.read().decode() if isinstance(error, urllib.error.HTTPError) else error
            self.pod.kubelet.note(f"{self.pod.name}: {self.url}: {str(why).strip()}")
            self.failures += 1
            if self.failures >= self.spec["failureThreshold"]:
                self.result = False
        return self.result
