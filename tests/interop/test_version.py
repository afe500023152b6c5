"""The Python package and the changelog have the workspace's version."""

import re

import pinion_kv
from suite import ROOT


def workspace_version():
    section = (ROOT / "Cargo.toml").read_text().partition("[workspace.package]")[2]
    return re.search(r'^version = "(.*)"', section, flags=re.MULTILINE)[1]


def test_the_python_package_has_the_version():
    assert pinion_kv.__version__ == workspace_version()


def test_the_changelog_has_the_version():
    assert f"## {workspace_version()}" in (ROOT / "CHANGELOG.md").read_text().splitlines()
