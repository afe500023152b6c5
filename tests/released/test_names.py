"""The names in the references of the last release still exist.

Today's pages stand for the program, because they are generated from it, and checked to be fresh.
"""

import re
from pathlib import Path

import builds
import pytest
import release
from program import PINION, ROOT, run

PYTHON_PACKAGE = "python/pinion_kv"


def commands(page):
    """Each command, with its flags, their variables, and their listed values."""
    command = ""
    for line in page.splitlines():
        if heading := re.match(r"#+ (pinion .*)", line):
            command = heading[1]
            yield command
        elif item := re.match(r"- ((?:`[^`]+`(?:, )?)+):", line):
            flags = re.findall(r"(?<![\w<-])-[\w-]+", item[1])
            yield from (f"{command} {flag}" for flag in flags)
            yield from re.findall(r"Variable: `(\w+)`", line)
        elif value := re.match(r"  - `([^`]+)`", line):
            yield " ".join([command, *flags[-1:], value[1]])


def settings(page):
    section = ""
    for line in page.partition("<!-- settings:")[2].splitlines():
        if heading := re.match(r"## `\[(.*)\]`", line):
            section = f"{heading[1]}."
        elif row := re.match(r"\| `(\w+)`", line):
            yield section + row[1]


def metrics(page):
    """Each metric, with its type and its labels."""
    for name, kind, labels in re.findall(r"^\| `(\w+)` \| (\w+) \|([^|]*)", page, re.MULTILINE):
        yield f"{name} {kind}"
        yield from (f"{name} {label}" for label in re.findall(r"`(\w+)`", labels))


PAGES = {"docs/commands.md": commands, "docs/settings.md": settings, "docs/metrics.md": metrics}
TEMPLATE = "pinion/store/src/config/template.toml"
FILES = [*PAGES, PYTHON_PACKAGE, TEMPLATE]


@pytest.mark.parametrize("file", PAGES)
def test_the_names_of_a_page_remain(file):
    names = PAGES[file]
    release.judge_names(file, set(names(release.read(file))), names((ROOT / file).read_text()))


def test_the_names_of_the_python_package_remain(tmp_path):
    def names(package):
        return run(*builds.python(Path(__file__).with_name("python_api.py"), package)).splitlines()

    released = release.extract(PYTHON_PACKAGE, tmp_path).parent
    release.judge_names(PYTHON_PACKAGE, names(released), names(ROOT / "python"))


def test_the_released_file_of_settings_is_accepted(tmp_path):
    config = release.extract(TEMPLATE, tmp_path)
    with release.judged(TEMPLATE):
        run(PINION, "config", "check", "--config", config, "--data-dir", tmp_path / "data")
