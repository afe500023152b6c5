"""Plays what the control plane expects of nodes: kubelets, DNS, the Services and a storage driver.

A name leads to the addresses that the real EndpointSlices list. A volume is a tmpfs.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import random
import threading
import time
import urllib.error
from pathlib import Path

from control_plane import ControlPlane, Object, run
from pod import Pod

NODES = ["node-a", "node-b", "node-c"]
SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
VOLUME_SIZE = "4g"
# The file of names is overwritten in place and keeps its size, so no reader finds it empty.
HOSTS_BYTES = 2000
NUMBERS = itertools.count()


def make_network(home: Path) -> None:
    """Connects the pods, and lets names come from a file alone."""
    for line in [
        "link set lo up",
        "link add name pods type bridge",
        "address add 10.77.0.1/16 dev pods",
        "link set pods up",
    ]:
        run(f"ip {line}")
    for name, text in [("hosts", "127.0.0.1 localhost\n"), ("nsswitch.conf", "hosts: files\n")]:
        (home / name).write_text(text)
        run(f"mount --bind {name} /etc/{name}", cwd=home)


def make_nodes(api: ControlPlane) -> None:
    resources = {"cpu": "8", "memory": "32Gi", "pods": "20"}
    for name in NODES:
        node = {
            "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}},
            "status": {"capacity": resources, "conditions": [{"type": "Ready", "status": "True"}]},
        }
        api.call("POST", "/api/v1/nodes", node)
    default = {"storageclass.kubernetes.io/is-default-class": "true"}
    storage = {
        "metadata": {"name": "standard", "annotations": default},
        "provisioner": "test.invalid/tmpfs",
        "allowVolumeExpansion": True,
    }
    api.call("POST", "/apis/storage.k8s.io/v1/storageclasses", storage)


class Kubelet(threading.Thread):
    def __init__(self, api: ControlPlane, home: Path) -> None:
        super().__init__(daemon=True)
        self.api, self.home, self.begun = api, home, time.monotonic()
        # The folder with the program of each image.
        self.images: dict[str, Path] = {}
        self.failed_nodes: set[str] = set()
        # Every pod that has run, by its uid, and the newest of each name.
        self.all: dict[str, Pod] = {}
        self.pods: dict[str, Pod] = {}
        self.volumes: dict[str, Path] = {}
        self.ends = threading.Event()

    def note(self, text: str) -> None:
        print(f"{time.monotonic() - self.begun:6.1f} {text}")

    def set_image(self, name: str, program: str) -> None:
        folder = self.home / f"image-{next(NUMBERS)}"
        folder.mkdir()
        (folder / "pinion").symlink_to(program)
        self.images[name] = folder

    def run(self) -> None:
        while not self.ends.wait(0.5):
            self.provision()
            for pod in self.api.list("pods"):
                if pod["spec"].get("nodeName") in set(NODES) - self.failed_nodes:
                    self.sync(pod)
            self.publish_names()

    def stop(self) -> None:
        self.ends.set()
        self.join()
        for folder in self.volumes.values():
            run(f"umount --lazy {folder.name}", cwd=self.home)

    def sync(self, pod: Object) -> None:
        name, uid = pod["metadata"]["name"], pod["metadata"]["uid"]
        running = self.all.get(uid)
        if "deletionTimestamp" in pod["metadata"]:
            if running and running.is_alive():
                running.ends.set()
                return
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}
            with contextlib.suppress(urllib.error.HTTPError):
                self.api.call("DELETE", f"pods/{name}", options)
        elif not running or running.is_lost:
            self.all[uid] = self.pods[name] = Pod(self, pod, next(NUMBERS))
            self.pods[name].start()

    def fail_node_of(self, name: str) -> None:
        self.failed_nodes.add(self.pods[name].spec["nodeName"])
        self.pods[name].lose()

    def provision(self) -> None:
        for claim in self.api.list("persistentvolumeclaims"):
            name, uid = claim["metadata"]["name"], claim["metadata"]["uid"]
            if uid in self.volumes:
                continue
            self.volumes[uid] = self.home / uid
            self.volumes[uid].mkdir()
            run(f"mount -t tmpfs -o size={VOLUME_SIZE} none {uid}", cwd=self.home)
            spec = {
                "accessModes": claim["spec"]["accessModes"],
                "capacity": claim["spec"]["resources"]["requests"],
                "claimRef": {"namespace": "default", "name": name, "uid": uid},
                "csi": {"driver": "test.invalid", "volumeHandle": uid},
                "storageClassName": "standard",
            }
            volume = {"metadata": {"name": uid}, "spec": spec}
            self.api.call("POST", "/api/v1/persistentvolumes", volume)

    def volume(self, claim: str) -> Path:
        claims = self.api.call("GET", f"persistentvolumeclaims/{claim}")
        return self.volumes[claims["metadata"]["uid"]]

    def resize(self, claim: str, size: str) -> None:
        run(f"mount -o remount,size={size} {self.volume(claim).name}", cwd=self.home)

    def fill(self, claim: str) -> None:
        """Shrinks a volume to a little more than its files take."""
        space = os.statvfs(self.volume(claim))
        self.resize(claim, str((space.f_blocks - space.f_bfree) * space.f_frsize + (2 << 20)))

    def endpoints(self, service: str) -> dict[str, str]:
        """The pods to which a Service leads, with their addresses."""
        slices = self.api.list(f"{SLICES}?labelSelector=kubernetes.io/service-name={service}")
        endpoints = [each for part in slices for each in part["endpoints"] or []]
        ready = [each for each in endpoints if each["conditions"]["ready"]]
        return {each["targetRef"]["name"]: each["addresses"][0] for each in ready}

    def publish_names(self) -> None:
        lines = ["127.0.0.1 localhost"]
        for name, ip in sorted(self.endpoints("pinion-stores").items()):
            lines.append(f"{ip} {name}.pinion-stores.default.svc {name}.pinion-stores")
        if ips := list(self.endpoints("pinion").values()):
            lines.append(f"{random.choice(ips)} pinion")
        with open("/etc/hosts", "r+") as hosts:
            hosts.write("\n".join([*lines, ""]).ljust(HOSTS_BYTES, "\n"))
