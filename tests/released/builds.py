"""Builds an example of the release. Each function returns its command.

`tree` has the client: it is ROOT, or the tree of the release. The builds with ROOT reuse the
products of the tests and of tests/clients, and make those that are missing. So the two suites must
not build at the same time.
"""

import functools
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

from program import ROOT, TARGET, run

NODE_MODULES = ROOT / "typescript/node_modules"
# The crates that the examples may name.
CRATES = {"anyhow", "futures_util", "pinion", "pinion_client", "tokio"}
# A user's project. The client's own examples would also build the release's store.
RUST_PROJECT = """
[package]
name = "user"
edition = "2024"

[lib]
path = "lib.rs"

[dependencies]
anyhow = "1"
futures-util = "0.3"
pinion-client = { path = "../client", default-features = false }
tokio = { version = "1", features = ["macros", "rt-multi-thread", "time"] }

[profile.dev]
debug = false
incremental = false

[workspace]
"""


def rust(source, tree, *flags):
    binary = source.with_suffix("")
    # In the root, rustup selects the project's compiler.
    run("rustc", "--edition=2024", *rust_libraries(tree), *flags, source, "-o", binary, cwd=ROOT)
    return [binary]


@functools.cache
def rust_libraries(tree):
    cargo = ["cargo", "build", "--message-format=json"]
    if tree == ROOT:
        # With `--workspace`, the libraries have the features of the tests' build.
        cargo += ["--workspace", "--profile", os.environ.get("PROFILE", "dev")]
        cargo += ["--example=tour", "--example=embedded"]
    else:
        project = tree / "user"
        project.mkdir(exist_ok=True)
        (project / "Cargo.toml").write_text(RUST_PROJECT)
        (project / "lib.rs").touch()
        shutil.copy(tree / "Cargo.lock", project)
        cargo += ["--manifest-path", project / "Cargo.toml", "--target-dir", project / "target"]
    libraries = {}
    folders = set()
    for message in map(json.loads, subprocess.check_output(cargo, cwd=ROOT).splitlines()):
        for file in message.get("filenames", []):
            if file.endswith((".rlib", ".rmeta", ".so")):
                folders.add(Path(file).parent)
            if file.endswith(".rlib") and message["target"]["name"] in CRATES:
                libraries[message["target"]["name"]] = Path(file)
    flags = [f"--extern={name}={file}" for name, file in libraries.items()]
    # Cargo builds each crate in its own folder.
    return flags + [f"-Ldependency={folder}" for folder in sorted(folders)]


def python(source, tree):
    return ["env", f"PYTHONPATH={tree / 'python'}", sys.executable, source]


def go(folder, tree):
    run("go", "mod", "edit", f"-replace=pinion.invalid/pinion={tree / 'go'}", cwd=folder)
    run("go", "build", "-buildvcs=false", "-ldflags=-w", "-o", "example", cwd=folder)
    return [folder / "example"]


def typescript_package(tree):
    """Compiles the package, and returns its folder."""
    subprocess.run(["node", "scripts/prepare.mjs", "--tools"], cwd=ROOT / "typescript", check=True)
    if tree != ROOT:
        subprocess.run(["node", "scripts/prepare.mjs"], cwd=tree / "typescript", check=True)
    return tree / "typescript"


def typescript(source, tree):
    package = source.parent / "node_modules/pinion-kv"
    package.parent.mkdir()
    package.symlink_to(typescript_package(tree))
    tsc = [NODE_MODULES / ".bin/tsc", "--strict", "--skipLibCheck"]
    tsc += ["--module", "node16", "--target", "es2022", "--lib", "es2022"]
    tsc += ["--types", "node", "--typeRoots", NODE_MODULES / "@types"]
    run(*tsc, source, cwd=source.parent)
    return ["node", source.with_suffix(".mjs")]


def cpp(source, tree):
    out = TARGET / "clients/cpp" if tree == ROOT else tree / "out"
    # The tree's own example has the same name.
    name = f"released-{source.stem}"
    shutil.copy(source, source.with_stem(name))
    make = ["make", "--silent", "-C", tree / "tests/clients/cpp"]
    subprocess.run([*make, f"OUT={out}", out / "schemas.o"], check=True)
    run(*make, f"OUT={out}", f"VPATH={source.parent}", out / name)
    return [out / name]
