"""Builds an example of the release with today's client. Each function returns its command.

The builds reuse the products of the tests and of tests/clients, and make those that are missing. So
the two suites must not build at the same time.
"""

import functools
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

from program import ROOT, run

TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
NODE_MODULES = ROOT / "typescript/node_modules"
# The crates that the examples may name.
CRATES = {"anyhow", "futures_util", "pinion", "pinion_client", "tokio"}


def rust(source, *flags):
    binary = source.with_suffix("")
    # In the root, rustup selects the project's compiler.
    run("rustc", "--edition=2024", *rust_libraries(), *flags, source, "-o", binary, cwd=ROOT)
    return [binary]


@functools.cache
def rust_libraries():
    """With `--workspace`, the libraries have the features of the tests' build."""
    profile = os.environ.get("PROFILE", "dev")
    cargo = ["cargo", "build", "--workspace", "--profile", profile, "--message-format=json"]
    cargo += ["--example=tour", "--example=embedded"]
    libraries = {}
    for message in map(json.loads, subprocess.check_output(cargo, cwd=ROOT).splitlines()):
        for file in message.get("filenames", []):
            if file.endswith(".rlib") and message["target"]["name"] in CRATES:
                libraries[message["target"]["name"]] = Path(file)
    flags = [f"--extern={name}={file}" for name, file in libraries.items()]
    return [*flags, f"-Ldependency={libraries['tokio'].parent}"]


def python(source, package=ROOT / "python"):
    return ["env", f"PYTHONPATH={package}", sys.executable, source]


def go(folder, module=ROOT / "go"):
    run("go", "mod", "edit", f"-replace=pinion.invalid/pinion={module}", cwd=folder)
    run("go", "build", "-buildvcs=false", "-ldflags=-w", "-o", "example", cwd=folder)
    return [folder / "example"]


def typescript(source):
    subprocess.run(["node", "scripts/prepare.mjs", "--tools"], cwd=ROOT / "typescript", check=True)
    package = source.parent / "node_modules/pinion-kv"
    package.parent.mkdir()
    package.symlink_to(ROOT / "typescript")
    tsc = ["node", NODE_MODULES / "typescript/bin/tsc", "--strict", "--skipLibCheck"]
    tsc += ["--module", "node16", "--target", "es2022", "--lib", "es2022"]
    tsc += ["--types", "node", "--typeRoots", NODE_MODULES / "@types"]
    run(*tsc, source, cwd=source.parent)
    return ["node", source.with_suffix(".mjs")]


def cpp(source):
    out = TARGET / "clients/cpp"
    # Today's example has the same name.
    name = f"released-{source.stem}"
    shutil.copy(source, source.with_stem(name))
    make = ["make", "--silent", "-C", ROOT / "tests/clients/cpp"]
    run(*make, f"OUT={out}", f"VPATH={source.parent}", out / name)
    return [out / name]
