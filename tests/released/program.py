"""The program under test, which PINION_SERVER names, and its stores."""

import os
import subprocess
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
from launcher import Server

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
PINION = Path(os.environ["PINION_SERVER"]).resolve()
# The program of an earlier commit, if `cargo xtask upgrade` names one.
EARLIER = Path(os.environ["PINION_EARLIER"]).resolve() if "PINION_EARLIER" in os.environ else None
ENVIRONMENT = {name: text for name, text in os.environ.items() if not name.startswith("PINION_")}
ENVIRONMENT |= {"PINION_LISTEN": "127.0.0.1:0", "PINION_STATUS": "127.0.0.1:0"}
PATIENCE_SECONDS = 300
# By default a store preallocates a large log.
SMALL_STORE = """
memory = "256M"
cpus = "none"
log.segment_size = "4M"
limits.value_max = "1M"
"""


def run(*command, env=ENVIRONMENT, **options):
    """Returns the output of a command that must succeed."""
    options |= {"capture_output": True, "text": True}
    options["stdin"] = None if "input" in options else subprocess.DEVNULL
    result = subprocess.run(command, env=env, timeout=PATIENCE_SECONDS, check=False, **options)
    assert result.returncode == 0, (
        f"exit status {result.returncode}\n{result.stdout}{result.stderr}"
    )
    return result.stdout


def serve(directory, config, *flags, program=PINION):
    """Starts a store on a free port. The end of a `with` block kills it."""
    log = directory.with_suffix(".log")
    return Server(program, directory, log, "--config", config, *flags, env=ENVIRONMENT)


def new_store(home):
    config = home / "pinion.toml"
    config.write_text(SMALL_STORE)
    run(PINION, "init", "--data-dir", home / "store", "--config", config)
    return serve(home / "store", config)
