"""The JSON output of commands keeps the fields of the last release.

json_fields.txt has a line for each command and field. With PINION_JSON_REWRITE=1, the test writes
that file from the program under test.
"""

import json
import os
import time
from pathlib import Path

import release
from program import ENVIRONMENT, PINION, new_store, run

FIELDS = Path(__file__).with_name("json_fields.txt")
# A store reports some figures only after its first heartbeats.
PATIENCE_SECONDS = 60
COMMANDS = [
    "backup list backups",
    "cluster balance",
    "cluster clients",
    "cluster config",
    "cluster region a",
    "cluster regions",
    "cluster rules",
    "cluster status --wait",
    "cluster stores",
    "cluster tso",
    "cluster usage",
    "lease grant 1h",
    "lease leader a",
    "lease list",
    "quota list",
    "raw get a",
    "raw scan",
    "raw ttl a",
    "role list",
    "txn get a",
    "txn history a",
    "txn safe-point",
    "txn scan",
    "txn timestamp",
    "user list",
    "user whoami",
]


def paths(value, path=""):
    """The fields of a JSON value, at any depth."""
    if isinstance(value, dict):
        for name, inner in value.items():
            yield f"{path}.{name}"
            yield from paths(inner, f"{path}.{name}")
    elif isinstance(value, list):
        for inner in value:
            yield from paths(inner, f"{path}[]")


def test_the_fields_of_json_output_remain(tmp_path):
    def pinion(line):
        env = ENVIRONMENT | {"PINION_CONNECT": store.address, "PINION_TIMEOUT": "60s"}
        return run(PINION, *line.split(), cwd=tmp_path, env=env)

    def fields():
        return {
            f"{command}: {path}"
            for command in COMMANDS
            for line in pinion(f"{command} --output json").splitlines()
            for path in paths(json.loads(line))
        }

    with new_store(tmp_path) as store:
        pinion("raw put a 1 --ttl 1h")
        pinion(f"txn put a 1 --lease {pinion('lease grant 1h')}")
        pinion("user add app --write app/")
        pinion("quota set app --prefix app/ --size 1G")
        pinion("cluster rules set cache --prefix cache/ --txn --replicas 1")
        pinion("backup create backups")
        present = fields()
        if os.environ.get("PINION_JSON_REWRITE"):
            FIELDS.write_text("".join(f"{field}\n" for field in sorted(present)))
        released = set(FIELDS.read_text().splitlines())
        listed = {entry["item"] for entry in release.BREAKS if entry["file"] == FIELDS.name}
        deadline = time.monotonic() + PATIENCE_SECONDS
        while released - listed - present and time.monotonic() < deadline:
            time.sleep(1)
            present |= fields()
    release.judge_names(FIELDS.name, released, present)
