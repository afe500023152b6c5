"""Leases, users, large values and Raft snapshots work in a cluster of two versions.

Three secure stores begin with the program in PINION_EARLIER, and are upgraded in the order of their
ids. The command line follows the last store. Without that variable, all are the program under test.
"""

import contextlib
import json
import random
import re
import ssl
import subprocess
import time
import urllib.request
from dataclasses import dataclass

import pytest
from program import EARLIER, ENVIRONMENT, PATIENCE_SECONDS, PINION, SMALL_STORE, run, serve

STORES = [1, 2, 3]
# While the cluster is mixed, the first store is always new, and the last one is always old.
NEW, OLD = STORES[0], STORES[-1]
# Such a value travels in pieces, and has a record of its own.
LARGE_BYTES = 600 << 10


def until(what, attempt):
    """Repeats an attempt until it passes its assertions and returns something true."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    failure = ""
    while time.monotonic() < deadline:
        try:
            if result := attempt():
                return result
        except AssertionError as error:
            failure = error
        time.sleep(0.2)
    pytest.fail(f"timed out waiting for {what}\n{failure}")


class Cluster(contextlib.ExitStack):
    """The stores by their ids, and the administrator's commands."""

    def __init__(self, home):
        super().__init__()
        self.home = home
        self.config = home / "pinion.toml"
        self.config.write_text(SMALL_STORE)
        self.stores = {}
        self.command_line = EARLIER or PINION

    def bootstrap(self, program):
        init = ["init", "--secure", "--data-dir", "1", "--certs", "admin"]
        run(program, *init, "--config", self.config, cwd=self.home)
        self.start(1, program)
        for store in STORES[1:]:
            token = self.pinion("token create --join").strip()
            self.start(store, program, "--join", self.stores[1].address, "--join-token", token)
        self.wait_until_healthy()
        # The test decides which version leads.
        self.pinion("cluster balance off")

    def start(self, store, program, *flags):
        server = serve(self.home / str(store), self.config, *flags, program=program)
        self.stores[store] = self.enter_context(server)

    def upgrade(self, store):
        server = self.stores[store]
        server.terminate()
        assert server.wait(PATIENCE_SECONDS) == 0
        self.start(store, PINION)
        self.wait_until_healthy()

    def pinion(self, line, certs="admin", **options):
        addresses = ",".join(server.address for server in self.stores.values())
        env = {"PINION_CONNECT": addresses, "PINION_CERTS": certs, "PINION_TIMEOUT": "120s"}
        return run(
            self.command_line, *line.split(), cwd=self.home, env=ENVIRONMENT | env, **options
        )

    def json(self, line):
        return [json.loads(row) for row in self.pinion(f"{line} --output json").splitlines()]

    def wait_until_healthy(self):
        self.pinion(f"cluster status --wait --stores {len(STORES)}")

    def lead_from(self, store):
        def leads_all():
            others = [it for it in self.json("cluster regions") if it["leader_store"] != store]
            for region in others:
                self.pinion(f"cluster transfer-leader {region['id']} {store}")
            return not others

        until(f"store {store} to lead all regions", leads_all)

    def snapshots_installed(self, store):
        log = (self.home / f"{store}.log").read_text()
        context = ssl.create_default_context(cafile=self.home / "admin/ca.crt")
        context.load_cert_chain(self.home / "admin/tls.crt", self.home / "admin/tls.key")
        handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
        url = re.search(r"https://\S+/metrics", log)[0]
        with urllib.request.build_opener(*handlers).open(url, timeout=PATIENCE_SECONDS) as page:
            metrics = page.read().decode()
        return sum(
            map(float, re.findall(r"(?m)^pinion_snapshots_installed_total\S* (.+)", metrics))
        )

    def send_snapshots(self, store):
        """Removes each replica of a store. The scheduler adds a new one, which needs a snapshot."""
        regions = self.json("cluster regions")
        expected = self.snapshots_installed(store) + len(regions)
        for region in regions:
            self.pinion(f"cluster remove-peer {region['id']} {store}")
        until(f"snapshots on store {store}", lambda: self.snapshots_installed(store) >= expected)
        self.wait_until_healthy()


@dataclass
class Tenant:
    """A user, who has a lease with one key, and a large value of each kind."""

    name: str
    lease: str
    value: str

    @classmethod
    def create(cls, cluster, name):
        cluster.pinion(f"user add {name} --write {name}/")
        cluster.pinion(f"token create {name} --out {name}")
        until("the stores to know the user", lambda: cluster.pinion("user whoami", name))
        lease = cluster.pinion("lease grant 1d", name).strip()
        cluster.pinion(f"txn put {name}/leased 1 --lease {lease}", name)
        value = random.Random(name).randbytes(LARGE_BYTES // 2).hex()
        for kind in "raw", "txn":
            cluster.pinion(f"{kind} put {name}/large -", name, input=value)
        return cls(name, lease, value)

    def check(self, cluster):
        assert f"{self.name}/leased" in cluster.pinion(f"lease show {self.lease}", self.name)
        assert cluster.pinion(f"txn get {self.name}/leased", self.name) == "1\n"
        for kind in "raw", "txn":
            found = cluster.pinion(f"{kind} get {self.name}/large", self.name)
            is_whole = found == f"{self.value}\n"
            assert is_whole, f"the large {kind} value of {self.name} differs"
        with pytest.raises(AssertionError, match="denied"):
            cluster.pinion("raw put elsewhere 1", self.name)

    def revoke(self, cluster):
        cluster.pinion(f"lease revoke {self.lease}", self.name)
        keys = cluster.pinion(f"txn scan --prefix {self.name}/ --keys-only", self.name)
        assert keys == f"{self.name}/large\n"


@pytest.mark.parametrize(("leader", "follower"), [(OLD, NEW), (NEW, OLD)], ids=["old", "new"])
def test_a_mixed_cluster_works_whichever_version_leads(leader, follower, tmp_path):
    tenants = []
    with Cluster(tmp_path) as cluster:
        cluster.bootstrap(EARLIER or PINION)
        for store in STORES[:-1]:
            cluster.upgrade(store)
            cluster.lead_from(leader)
            tenants.append(Tenant.create(cluster, f"tenant{store}"))
            cluster.send_snapshots(follower)
            # The follower has the data from the other version's snapshots alone.
            cluster.lead_from(follower)
            for tenant in tenants:
                tenant.check(cluster)
        cluster.upgrade(OLD)
        for tenant in tenants:
            tenant.check(cluster)
        cluster.command_line = PINION
        for store in STORES:
            cluster.lead_from(store)
            for tenant in tenants:
                tenant.check(cluster)
        for tenant in tenants:
            tenant.revoke(cluster)


# Other suites compare the program with itself.
if EARLIER:

    @pytest.mark.parametrize("route", [[], ["--through-store"]], ids=["direct", "through_store"])
    @pytest.mark.parametrize("kind", ["raw", "txn"])
    def test_the_benchmark_measures_the_earlier_program(kind, route, tmp_path):
        command = [PINION, "bench", kind, "--against-program", EARLIER, *route, "--cores", "1"]
        command += ["--memory", "256M", "--records", "1000", "--duration", "2s", "--rounds", "4"]
        options = {"cwd": tmp_path, "env": ENVIRONMENT, "timeout": PATIENCE_SECONDS}
        result = subprocess.run(command, capture_output=True, text=True, check=False, **options)
        # Any verdict will do: not slower, slower, or too noisy to tell.
        assert result.returncode in (0, 1, 4), result.stdout + result.stderr
