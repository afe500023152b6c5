"""The list of deliberate breaks excuses no more than it says."""

import pytest
import release
import test_examples
import test_json
import test_manual
import test_names

LISTED = [{"file": "page", "item": "pinion old", "says": "status 2"}]


def test_each_break_is_checked_and_has_a_reason():
    checked = [*test_examples.FILES, *test_manual.FILES, *test_names.FILES, release.SCHEMAS]
    checked.append(test_json.FIELDS.name)
    faulty = [
        entry
        for entry in release.BREAKS
        if entry["file"] not in checked or not entry["says"] or not entry["reason"]
    ]
    assert not faulty


def test_a_listed_break_passes():
    release.judge("page", {"pinion old": "exit status 2"}, LISTED)


@pytest.mark.parametrize(
    ("file", "failures", "fault"),
    [
        ("page", {}, "pinion old, which is not broken"),
        ("page", {"pinion old": "exit status 3"}, "pinion old is broken"),
        ("page", {"pinion old": "status 2", "pinion new": "status 2"}, "pinion new is broken"),
        ("other page", {"pinion old": "status 2"}, "pinion old is broken"),
    ],
)
def test_any_other_outcome_fails(file, failures, fault):
    with pytest.raises(AssertionError, match=fault):
        release.judge(file, failures, LISTED)
