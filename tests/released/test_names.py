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
GO_MODULE = "go"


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
    return re.findall(r"^\| `([\w.]+)`", page.partition("<!-- settings:")[2], re.MULTILINE)


def metrics(page):
    """Each metric, with its type and its labels."""
    for name, kind, labels in re.findall(r"^\| `(\w+)` \| (\w+) \|([^|]*)", page, re.MULTILINE):
        yield f"{name} {kind}"
        yield from (f"{name} {label}" for label in re.findall(r"`(\w+)`", labels))


PAGES = {"docs/commands.md": commands, "docs/settings.md": settings, "docs/metrics.md": metrics}
TEMPLATE = "pinion/store/src/config/template.toml"
# The commands of such a page are judged under its plain name.
NAMES = "the names in {}"
FILES = [*map(NAMES.format, PAGES), PYTHON_PACKAGE, GO_MODULE, TEMPLATE]


@pytest.mark.parametrize("file", PAGES)
def test_the_names_of_a_page_remain(file):
    names = PAGES[file]
    released = set(names(release.read(file)))
    release.judge_names(NAMES.format(file), released, names((ROOT / file).read_text()))


def test_the_names_of_the_python_package_remain():
    def names(tree):
        return run(*builds.python(Path(__file__).with_name("python_api.py"), tree)).splitlines()

    release.judge_names(PYTHON_PACKAGE, names(release.tree()), names(ROOT))


def test_the_names_of_the_go_module_remain():
    def names(tree):
        for package in ".", "./tuple":
            reference = run("go", "doc", "-all", package, cwd=tree / GO_MODULE)
            yield from (f"{package} {name}" for name in go_names(reference))

    release.judge_names(GO_MODULE, set(names(release.tree())), names(ROOT))


def go_names(reference):
    """The functions, methods, types, fields, constants and variables that `go doc -all` shows."""
    owner = ""
    for line in reference.splitlines():
        if function := re.match(r"func (?:\((?:\w+ )?\*?(\w+)\S*\) )?([A-Z]\w*)", line):
            yield ".".join(filter(None, function.groups()))
        elif item := re.match(r"(type|const|var) (?:([A-Z]\w*)|\()", line):
            owner = f"{item[2]}." if item[1] == "type" else ""
            yield from filter(None, [item[2]])
        elif members := re.match(r"\t([A-Z]\w*(?:, \w+)*)", line):
            yield from (owner + name for name in members[1].split(", "))


def test_the_released_file_of_settings_is_accepted(tmp_path):
    config = release.extract(TEMPLATE, tmp_path)
    check = [PINION, "config", "check", "--config", config, "--data-dir", tmp_path / "data"]
    with release.judged(TEMPLATE):
        run(*check)
    # A listed break must not hide another one, so the file must pass after the upgrade step.
    for entry in release.BREAKS:
        if entry["file"] == NAMES.format("docs/settings.md"):
            name = entry["item"].rpartition(".")[2]
            config.write_text(re.sub(rf"(?m)^{name} =.*", "", config.read_text()))
    run(*check)
