"""The manifest for Kubernetes: its schemas, and a cluster's life with real processes."""

import json
import shutil
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import kubernetes_validate
import pytest
import yaml
from pods import BY_KIND, OBJECTS, PACKAGING, SET, Pod, pinion


@pytest.mark.parametrize("version", ["1.30", "1.37"])
def test_the_manifest_fits_the_schemas_of_kubernetes(version: str) -> None:
    others = ["kubernetes/backup.yaml", "kubernetes/admin.yaml"]
    texts = [(PACKAGING / name).read_text() for name in others]
    for each in [*OBJECTS, *yaml.safe_load_all("---\n".join(texts))]:
        kubernetes_validate.validate(each, version, strict=True)
    misspelled = {**BY_KIND["StatefulSet"], "spec": {**SET, "replica": 3}}
    with pytest.raises(kubernetes_validate.ValidationError):
        kubernetes_validate.validate(misspelled, version, strict=True)


@pytest.fixture
def pods(tmp_path: Path) -> Iterator[list[Pod]]:
    pinion("cert", "authority", tmp_path / "admin")
    pods = [Pod(tmp_path, ordinal, zone) for ordinal, zone in enumerate(["a", "b", ""])]
    assert len(pods) == SET["replicas"] and SET["podManagementPolicy"] == "Parallel"
    yield pods
    for pod in pods:
        pod.kill()
        print(pod.log.read_text())


def wait_for(is_so: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 120
    while not is_so():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def start(pods: list[Pod]) -> None:
    for pod in pods:
        pod.start()
    for pod in pods:
        wait_for(pod.is_ready)


def labels(pod: Pod) -> list[dict[str, str]]:
    stores = map(json.loads, pod.pinion("cluster stores --output json").splitlines())
    running = [store for store in stores if store["addresses"]]
    return [store["labels"] for store in sorted(running, key=lambda store: store["addresses"])]


def test_a_cluster_is_founded_once_and_outlives_its_pods_and_a_volume(pods: list[Pod]) -> None:
    first, second, third = pods
    first.start()
    first.ask_to_found()
    start([second, third])
    wait_for(first.is_ready)
    assert "security only TLS" in first.pinion("cluster status --wait")
    assert labels(first) == [{"zone": "a"}, {"zone": "b"}, {}]
    first.pinion("cluster labels 1 zone=wrong rack=7")

    # A rollout.
    for pod, other in [(third, first), (second, third), (first, second)]:
        pod.stop()
        other.pinion(f"raw put {pod.ip} kept")
        start([pod])
    assert labels(first)[0] == {"zone": "a", "rack": "7"}

    # A start of all. A store alone is alive, but cannot know what it has missed.
    for pod in pods:
        pod.kill()
    third.start()
    wait_for(lambda: third.has_said("ready store=") and third.passes("livenessProbe"))
    assert not third.is_ready()
    start([first, second])
    wait_for(third.is_ready)

    # The only replica of a range is away. The others are ready after a start, and serve the rest.
    third.pinion("cluster rules set one --raw --prefix one/ --replicas 1 --on zone=b")
    third.pinion("cluster status --wait")
    second.kill()
    first.stop()
    start([first])
    assert not first.passes("readinessProbe", "/readyz?caught-up")
    assert first.pinion(f"raw get {first.ip}") == "kept\n"
    start([second])
    third.pinion("cluster rules remove one")
    third.pinion("cluster status --wait")

    # The first pod loses its volume while no other store could tell it of the cluster.
    for pod in pods:
        pod.kill()
    shutil.rmtree(first.volume)
    first.sign(store=4)
    first.start()
    wait_for(lambda: first.has_said("waiting for a cluster"))
    assert not any(first.volume.iterdir())
    second.start()
    third.start()
    wait_for(first.is_ready)
    assert first.has_said("ready store=4 ")

    # As soon as it is ready, the cluster can do without another store.
    third.kill()
    assert [first.pinion(f"raw get {pod.ip}") for pod in pods] == ["kept\n"] * 3
    first.pinion("txn put after loss")
    # Without a quorum it gets no traffic, but it has still caught up.
    second.kill()
    wait_for(lambda: not first.is_ready())
    assert first.passes("readinessProbe", "/readyz?caught-up")
