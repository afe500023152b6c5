"""The files of packaging/, unchanged, under the real controllers."""

import json
import os
import subprocess
import time

import pytest
from cluster import MANIFEST, PODS, RELEASED_OVERLAY, STORES, Cluster
from control_plane import run, wait_for
from kubelet import VOLUME_SIZE

ROLL_OUT = "packaging/kubernetes/roll-out.sh"
OVERLAY = "packaging/kubernetes-insecure"
POLICIES = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies"


def roll_out(cluster: Cluster) -> None:
    before = cluster.uids()
    with cluster.always_serving():
        print(cluster.run(ROLL_OUT))
    assert all(cluster.uids()[pod] != before[pod] for pod in PODS)


def test_a_rollout_waits_while_a_pod_is_away(cluster: Cluster) -> None:
    cluster.start()
    before = cluster.uids()
    cluster.kubelet.fail_node_of("pinion-0")
    cluster.wait_for_traffic(PODS[1:])
    assert cluster.put("before").returncode == 0
    with cluster.always_serving():
        cluster.run("kubectl rollout restart statefulset/pinion")
        cluster.run("kubectl set resources statefulset/pinion --limits cpu=1500m")
        script = subprocess.Popen([ROLL_OUT], cwd=cluster.home, env=cluster.environment)
        try:
            wait_for("the eviction of the lost pod", lambda: "pinion-0" not in cluster.uids())
            time.sleep(cluster.kubelet.pods["pinion-1"].spec["terminationGracePeriodSeconds"] + 10)
            assert cluster.uids() == {pod: before[pod] for pod in PODS[1:]}
            assert cluster.traffic() == PODS[1:] and script.poll() is None
            cluster.kubelet.failed_nodes.clear()
            assert script.wait(600) == 0
        finally:
            script.kill()
    assert all(cluster.uids()[pod] != before[pod] for pod in PODS)


def assert_takes_only_tls(cluster: Cluster) -> None:
    status = "kubectl exec pinion-1 -- pinion cluster status --wait"
    wait_for("all stores to demand TLS", lambda: "only TLS" in cluster.run(status))
    with pytest.raises(AssertionError, match="TLS|certificate"):
        cluster.run("env --unset PINION_CERTS pinion raw get key --connect pinion:20160")
    assert [policy["metadata"]["name"] for policy in cluster.api.list(POLICIES)] == ["pinion"]


def test_the_manual_starts_a_cluster_that_admits_only_its_users(cluster: Cluster) -> None:
    cluster.start()
    assert_takes_only_tls(cluster)
    cluster.follow_manual("Users and clients")
    cluster.client("raw put app/key value --certs app")
    with pytest.raises(AssertionError, match="other/key"):
        cluster.client("raw put other/key value --certs app")


def test_the_overlay_takes_over_the_released_cluster_which_then_gets_tls(cluster: Cluster) -> None:
    cluster.start_released()
    cluster.client("txn put kept yes")
    before = cluster.uids()
    cluster.kubelet.set_image("pinion:latest", os.environ["PINION_SERVER"])
    with cluster.always_serving():
        # The image has kept its name.
        cluster.run("kubectl rollout restart statefulset/pinion")
        cluster.follow_manual("Without TLS")
    assert all(cluster.uids()[pod] != before[pod] for pod in PODS)
    cluster.wait_until_healthy()
    assert cluster.client("txn get kept") == "yes\n"
    assert not cluster.api.list(POLICIES)

    with cluster.always_serving():
        cluster.follow_manual("Changing to TLS")
    cluster.use_certificates()
    with cluster.always_serving():
        cluster.follow_manual("Changing to TLS", block=1)
        for pod in PODS:
            cluster.kubelet.pods[pod].update_secrets()
        assert_takes_only_tls(cluster)
    assert cluster.client("txn get kept") == "yes\n"

    # Tools that deploy from a repository apply on the server. No pod runs in this namespace.
    cluster.run("kubectl create namespace other")
    overlays = [f"--kustomize {overlay}" for overlay in (RELEASED_OVERLAY, OVERLAY)]
    for source in [*overlays, f"--filename {MANIFEST}"]:
        cluster.run(f"kubectl apply --namespace other --server-side {source}")
    cluster.run(f"kubectl delete --namespace other --filename {MANIFEST}")


def test_a_template_that_does_not_start_costs_one_pod_and_can_be_undone(cluster: Cluster) -> None:
    cluster.start()
    before = cluster.uids()
    with cluster.always_serving():
        cluster.run("kubectl set resources statefulset/pinion --limits cpu=100")
        with pytest.raises(AssertionError, match="evicted pinion-2"):
            cluster.run(f"timeout 30 {ROLL_OUT}")
        assert cluster.traffic() == PODS[:2]
        cluster.run(f"kubectl apply --filename {MANIFEST}")
        cluster.run(ROLL_OUT)
    assert [pod for pod in PODS if cluster.uids()[pod] != before[pod]] == ["pinion-2"]


def fill(cluster: Cluster, pods: list[str]) -> None:
    def are_full(count: int) -> bool:
        cluster.put(os.urandom(1 << 19).hex(), timeout="3s")
        command = f"pinion cluster status --output json --connect {STORES}".split()
        status = subprocess.run(
            command, check=False, env=cluster.environment, stdout=subprocess.PIPE
        ).stdout
        return sum(fault["cause"] == "disk_full" for fault in json.loads(status)["faults"]) == count

    for pod in pods:
        cluster.kubelet.fill(f"data-{pod}")
    wait_for("full disks", lambda: are_full(len(pods)))


def test_full_disks_forbid_evictions_leave_a_store_in_reach_and_grow(cluster: Cluster) -> None:
    cluster.start()
    cluster.client("raw put kept yes")
    fill(cluster, ["pinion-1"])
    cluster.wait_for_traffic(["pinion-0", "pinion-2"])
    assert cluster.evictable() == ["pinion-1"]
    node = cluster.kubelet.pods["pinion-0"].spec["nodeName"]
    with pytest.raises(AssertionError, match="disruption budget"):
        cluster.run(f"kubectl drain {node} --timeout 8s")
    cluster.run(f"kubectl uncordon {node}")
    cluster.kubelet.resize("data-pinion-1", VOLUME_SIZE)
    cluster.wait_until_healthy()

    fill(cluster, PODS)
    cluster.wait_for_traffic(["pinion-0"])
    assert cluster.evictable() == []
    assert cluster.client("raw get kept") == "yes\n"
    cluster.client("raw delete kept")

    before = cluster.uids()
    cluster.follow_manual("Growing the volumes")
    for claim in cluster.api.list("persistentvolumeclaims"):
        assert claim["spec"]["resources"]["requests"] == {"storage": "100Gi"}
        cluster.kubelet.resize(claim["metadata"]["name"], VOLUME_SIZE)
    cluster.wait_until_healthy()
    cluster.run(ROLL_OUT)
    assert cluster.uids() == before and cluster.put("after").returncode == 0


def test_all_pods_start_together_even_without_one_range(cluster: Cluster) -> None:
    cluster.start()
    cluster.client("raw put kept yes")
    cluster.run("kubectl delete pods --all")
    cluster.wait_until_healthy()

    stores = map(json.loads, cluster.client("cluster stores --output json").splitlines())
    (third,) = (store["id"] for store in stores if "pinion-2" in store["addresses"][0])
    cluster.client(f"cluster labels {third} disk=large")
    cluster.client("cluster rules set logs --raw --prefix logs/ --replicas 1 --on disk=large")
    cluster.wait_until_healthy()
    cluster.kubelet.fail_node_of("pinion-2")
    cluster.run("kubectl delete pods pinion-0 pinion-1")
    cluster.wait_for_traffic(PODS[:2])
    assert cluster.evictable() == ["pinion-2"]
    assert cluster.client("raw get kept") == "yes\n"
    cluster.client("txn put other key")


def test_a_store_that_is_cut_off_gets_no_traffic_and_protects_the_others(cluster: Cluster) -> None:
    def route(verb: str, one: str, other: str) -> None:
        pods = cluster.kubelet.pods
        run(f"{pods[one].enter} ip route {verb} blackhole {pods[other].ip}")

    cluster.start()
    route("add", "pinion-0", "pinion-1")
    cluster.wait_for_traffic(["pinion-2"])
    assert cluster.evictable() == []
    route("add", "pinion-0", "pinion-2")
    cluster.wait_for_traffic(PODS[1:])
    assert cluster.evictable() == ["pinion-0"]
    cluster.client("txn put key value")
    for other in PODS[1:]:
        route("delete", "pinion-0", other)
    cluster.wait_until_healthy()


def test_the_cron_job_makes_a_backup(cluster: Cluster) -> None:
    cluster.start()
    cluster.client("txn put saved yes")
    cluster.follow_manual("Backups")
    destination = cluster.kubelet.volume("pinion-backups") / "pinion"
    (backup,) = cluster.run(f"pinion backup list {destination} --output json").splitlines()
    assert json.loads(backup)["state"] == "complete"
    cluster.client("txn delete saved")
    cluster.client(f"restore {destination} --prefix saved")
    assert cluster.client("txn get saved") == "yes\n"


def test_a_cluster_outlives_a_rollout_and_a_lost_volume(cluster: Cluster) -> None:
    cluster.start()
    cluster.run("kubectl rollout restart statefulset/pinion")
    roll_out(cluster)

    with cluster.always_serving():
        cluster.follow_manual("A lost volume")
        wait_for("a new store", lambda: "ready store=4 " in read_log(cluster, "pinion-1"))
        cluster.wait_until_healthy()


def read_log(cluster: Cluster, pod: str) -> str:
    log = cluster.kubelet.pods[pod].log
    return log.read_text() if log.exists() else ""
