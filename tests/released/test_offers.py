"""The program still offers every command, flag, setting, JSON field and metric of each release."""

import pytest
from offers import LISTS, settings
from program import RELEASES, printed
from sessions import TYPES


def lines(path):
    return set(path.read_text().splitlines())


@pytest.mark.parametrize("name", LISTS)
def test_everything_released_is_still_offered(name, tmp_path):
    released = set().union(*map(lines, RELEASES.glob(f"*/offers/{name}.txt")))
    assert released
    offered = set(LISTS[name](tmp_path))
    # A field that was recorded as null has no type, and may have any now.
    offered |= {fact.removesuffix(f" {kind}") for fact in offered for kind in TYPES.values()}
    if lost := sorted(released - offered):
        pytest.fail("no longer offered: " + "\n".join(lost), pytrace=False)


@pytest.mark.parametrize(
    "file", sorted(RELEASES.glob("*/offers/settings.txt")), ids=lambda file: file.parts[-3]
)
def test_a_file_with_every_released_setting_is_read(file, tmp_path):
    printed("config", "check", "--config", file, "--data-dir", tmp_path)
    assert lines(file) <= set(settings(tmp_path, "--config", file))
