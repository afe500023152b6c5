"""The package and the clients' suite on a Python for which pycapnp has no wheel."""

import sys
from pathlib import Path

import pytest
from cluster import output
from hatchling.builders.wheel import WheelBuilder
from packaging.requirements import Requirement
from suite import ROOT


def test_the_package_installs_pycapnp_only_as_an_extra() -> None:
    package = WheelBuilder(str(ROOT / "python")).metadata.core
    assert package.dependencies == []
    [extra] = map(Requirement, package.optional_dependencies["capnp"])
    assert (extra.name, extra.marker) == ("pycapnp", None)


@pytest.mark.parametrize(
    ("version", "has_wheel"), [("3.10", True), ("3.14", True), ("3.15", False)]
)
def test_the_suite_installs_pycapnp_only_where_it_has_a_wheel(
    version: str, has_wheel: bool
) -> None:
    lines = (ROOT / "tests/clients/requirements.txt").read_text().splitlines()
    requirements = [Requirement(it) for it in lines if not it.startswith("#")]
    [marker] = [it.marker for it in requirements if it.name == "pycapnp"]
    assert marker.evaluate({"python_version": version}) == has_wheel


def test_the_suite_keeps_every_language_and_names_what_it_leaves_out(tmp_path: Path) -> None:
    for package in Path(pytest.__file__).parents[1].iterdir():
        if "capnp" not in package.name:
            (tmp_path / package.name).symlink_to(package)
    collect = ["-SBm", "pytest", "--collect-only", "-p", "no:cacheprovider", "tests/clients"]
    printed = output(sys.executable, *collect, cwd=ROOT, env={"PYTHONPATH": str(tmp_path)})
    assert "left out without pycapnp: test_codec.py" in printed
    assert "test_scenario[scripted-" not in printed
    for adapter in ROOT.glob("tests/clients/*/adapter.toml"):
        assert f"-{adapter.parent.name}]" in printed
