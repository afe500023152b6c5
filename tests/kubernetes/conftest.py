"""One control plane for all tests, and new pods for each. Run them by `cargo xtask kubernetes`."""

import os
from collections.abc import Iterator

import pytest
from cluster import Cluster
from control_plane import ControlPlane, wait_for
from kubelet import NODES, Kubelet, make_network, make_nodes


@pytest.fixture(scope="session")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    # The tests mount over files in /etc, and use fixed addresses.
    if os.getpid() != 1 or "PINION_RELEASED_COMMIT" not in os.environ:
        pytest.exit("these tests need namespaces of their own: run `cargo xtask kubernetes`")
    home = tmp_path_factory.mktemp("control-plane")
    make_network(home)
    api = ControlPlane(home)
    make_nodes(api)
    yield api
    api.stop()


@pytest.fixture
def cluster(api: ControlPlane, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    kubelet = Kubelet(api, tmp_path_factory.mktemp("nodes"))
    cluster = Cluster(kubelet)
    kubelet.note(f"the logs of the pods are in {kubelet.home}")
    kubelet.start()
    yield cluster
    cluster.run("kubectl delete statefulsets,cronjobs,jobs,pdb,networkpolicies,secrets --all")
    kubelet.failed_nodes.clear()
    wait_for("the pods to end", lambda: not api.list("pods"))
    cluster.run("kubectl delete pvc,configmaps --all")
    cluster.run("kubectl delete services pinion pinion-stores --ignore-not-found")
    cluster.run(f"kubectl uncordon {' '.join(NODES)}")
    kubelet.stop()
    assert not any(pod.restarts for pod in kubelet.all.values()), "a store has ended by itself"
