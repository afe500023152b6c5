"""Each scenario, in each language that has the features which it needs."""

import pytest
from language import selected
from scenario import load

CASES = [
    pytest.param(scenario, language, id=f"{scenario.world}-{scenario.name}-{language.name}")
    for scenario in load()
    for language in selected()
    if language.has(*scenario.needs)
]


@pytest.mark.parametrize(("scenario", "language"), CASES)
def test_scenario(plays, built, scenario, language):
    if failure := plays[scenario.name].result()[language.name]:
        pytest.fail(failure, pytrace=False)
