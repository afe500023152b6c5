"""Compiles a release's programs with the client library of a tree: its own folder, or the root.

The builds reuse the products of tests/clients, and make those that are missing. So the two suites
must not build at the same time.
"""

import functools
import os
import shutil
import subprocess
from pathlib import Path

from program import RELEASES, ROOT

TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
NODE_MODULES = ROOT / "typescript/node_modules"
TSC = ["node", NODE_MODULES / "typescript/bin/tsc"]
GO_MOD = """module client
go 1.19
require pinion.invalid/pinion v0.0.0
replace pinion.invalid/pinion => "{module}"
"""


def go(program: Path, tree: Path, project: Path) -> Path:
    shutil.copytree(program, project)
    (project / "go.mod").write_text(GO_MOD.format(module=tree / "go"))
    build = ["go", "build", "-buildvcs=false", "-ldflags=-w", "-o", "client"]
    subprocess.run(build, cwd=project, check=True)
    return project / "client"


def typescript(program: Path, tree: Path, project: Path) -> Path:
    """Only today's types are checked, because those of a release cannot change."""
    prepare_typescript()
    package = project / "node_modules/pinion-kv"
    package.parent.mkdir(parents=True)
    if is_current(tree, "typescript/src"):
        package.symlink_to(ROOT / "typescript")
    else:
        shutil.copytree(tree / "typescript", package)
        build = [*TSC, "--noCheck", "--declaration", "false", "-p", "tsconfig.build.json"]
        subprocess.run(build, cwd=package, check=True)
    source = Path(shutil.copy(program, project))
    flags = ["--module", "node16", "--target", "es2022"]
    if tree == ROOT:
        flags += ["--strict", "--skipLibCheck", "--lib", "es2022"]
        flags += ["--types", "node", "--typeRoots", str(NODE_MODULES / "@types")]
    else:
        flags += ["--noCheck", "--noResolve", "--lib", "es5"]
    subprocess.run([*TSC, *flags, source], cwd=project, check=True)
    return source.with_suffix(".mjs")


@functools.cache
def prepare_typescript() -> None:
    subprocess.run(["node", "scripts/prepare.mjs", "--tools"], cwd=ROOT / "typescript", check=True)


def cpp(program: Path, tree: Path) -> Path:
    """Released headers get today's schemas too, which test_schemas.py compares with theirs."""
    if is_current(tree, "cpp/include"):
        tree = ROOT
    out = TARGET / "clients/cpp"
    binary = out / f"{program.parent.name}-{'current' if tree == ROOT else 'released'}"
    make = ["make", "--silent", "-f", RELEASES / "cpp.mk", f"OUT={out}", f"BINARY={binary}"]
    make += [f"PROGRAM={program}", f"HEADERS={tree}/cpp/include", binary]
    subprocess.run(make, cwd=ROOT / "tests/clients/cpp", check=True)
    return binary


def is_current(tree: Path, library: str) -> bool:
    """A library that has not changed since its release needs no second build."""
    return contents(tree / library) == contents(ROOT / library)


def contents(folder: Path) -> dict[Path, bytes]:
    files = filter(Path.is_file, folder.rglob("*"))
    return {file.relative_to(folder): file.read_bytes() for file in files}
