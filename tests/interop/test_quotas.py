"""An exceeded quota, as users and operators of real stores see it."""

from __future__ import annotations

import json
import os
import re
import subprocess
from pathlib import Path
from urllib.request import urlopen

import pinion_kv as kv
import pytest
from cluster import PATIENCE_SECONDS, Cluster, wait_until


def test_a_quota_is_named_everywhere_and_lifts_after_a_deletion(tmp_path: Path) -> None:
    flags = ["--status", "127.0.0.1:0"]
    with Cluster(tmp_path, 2, flags) as cluster, kv.Client(cluster.addresses[1]) as client:

        def run(line: str) -> subprocess.CompletedProcess[str]:
            words = [cluster.program, *line.split(), "--connect", cluster.addresses[1]]
            return subprocess.run(words, check=False, capture_output=True, text=True)

        def is_refused() -> bool:
            try:
                client.put(b"shop/1", b"")
            except kv.StoreError:
                return True
            return False

        client.put(b"shop/large", os.urandom(8 << 20))
        run("quota set shop --prefix shop/ --size 1M").check_returncode()
        wait_until(is_refused)
        for write in (
            lambda: client.put(b"shop/1", b""),
            lambda: client.transact(lambda txn: txn.put(b"shop/1", b"")),
        ):
            with pytest.raises(kv.StoreError) as raised:
                write()
            error = raised.value
            assert (error.kind, error.code, error.quota) == ("diskFull", "quotaExceeded", "shop")
            assert not error.retryable
        for kind in "raw", "txn":
            ended = run(f"{kind} put shop/1 value")
            assert ended.returncode == 3
            assert ended.stderr.startswith("pinion: quota exceeded: shop ")
        assert "warning: the quota shop is exceeded" in run("cluster status").stdout
        status = json.loads(run("cluster status --output json").stdout)
        assert status["quotas_exceeded"] == ["shop"]
        logs = "".join(log.read_text() for log in tmp_path.glob("*.log"))
        pages = re.findall(r"http://[0-9.:]+/metrics", logs)
        metrics = b"".join(urlopen(page, timeout=PATIENCE_SECONDS).read() for page in pages)
        assert b'pinion_quota_size_bytes{quota="shop"} 1048576\n' in metrics
        assert b'pinion_quota_used_bytes{quota="shop"} 8' in metrics

        client.delete(b"shop/large")
        wait_until(lambda: not is_refused())


def test_the_list_shows_a_quota_as_exceeded_while_its_waste_keeps_it_so(tmp_path: Path) -> None:
    with Cluster(tmp_path, 1, []) as cluster, kv.Client(cluster.addresses[0]) as client:

        def ask(line: str) -> dict:
            words = [*line.split(), "--output", "json", "--connect", cluster.addresses[0]]
            return json.loads(subprocess.check_output([cluster.program, *words]))

        def is_exceeded() -> bool:
            words = ["cluster", "status", "--output", "json", "--connect", cluster.addresses[0]]
            ended = subprocess.run([cluster.program, *words], check=False, capture_output=True)
            return json.loads(ended.stdout)["quotas_exceeded"] == ["shop"]

        for number in range(100):
            client.put(f"shop/{number}", os.urandom(50_000))
        used = ask("quota set shop --prefix shop/ --size 1G")["bytes"]
        ask(f"quota set shop --size {used * 99 // 100}")
        wait_until(is_exceeded)
        for number in range(4):
            client.delete(f"shop/{number}")
        # A rewrite may remove the waste at any time, and the verdict follows a second later.
        if not ask("quota list")["exceeded"]:
            wait_until(lambda: not is_exceeded())
