"""Records a release: `cargo xtask released --record NAME`."""

import shutil
import sys
import tempfile
from pathlib import Path

from offers import LISTS
from program import RELEASES, ROOT, SCHEMAS
from python_api import PACKAGE

RUNS = 3
# The sources of the clients for Go, TypeScript and C++.
LIBRARIES = ["go", "typescript/src", "cpp/include"]
MANIFESTS = ["typescript/package.json", "typescript/tsconfig.build.json"]


def steady_facts(observe):
    """The facts of a list, which must be the same in every run."""
    runs = []
    for _ in range(RUNS):
        with tempfile.TemporaryDirectory() as home:
            runs.append(set(observe(Path(home))))
    if unsteady := set.union(*runs) - set.intersection(*runs):
        sys.exit("these facts differ from run to run:\n" + "\n".join(sorted(unsteady)))
    return sorted(runs[0])


def copy_libraries(folder: Path) -> None:
    for library in LIBRARIES:
        shutil.copytree(
            ROOT / library, folder / library, ignore=shutil.ignore_patterns("*_test.go")
        )
    for manifest in MANIFESTS:
        shutil.copy(ROOT / manifest, folder / manifest)


def main(release):
    folder = RELEASES / release
    if folder.exists():
        sys.exit(f"{folder} exists: a release is recorded once")
    lists = {name: steady_facts(observe) for name, observe in LISTS.items()}
    shutil.copytree(SCHEMAS, folder / "schema")
    package = folder / "python" / PACKAGE.name
    shutil.copytree(PACKAGE, package, ignore=shutil.ignore_patterns("schema", "__pycache__"))
    (package / "schema").symlink_to("../../schema")
    copy_libraries(folder)
    (folder / "offers").mkdir()
    for name, facts in lists.items():
        (folder / f"offers/{name}.txt").write_text("".join(f"{fact}\n" for fact in facts))
        print(f"{name}: {len(facts)} facts")


if __name__ == "__main__":
    main(*sys.argv[1:])
