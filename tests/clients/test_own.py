"""Each client's own tests, by the commands of its adapter.toml."""

import pytest
from language import selected


@pytest.mark.parametrize("language", [it for it in selected() if it.test], ids=lambda it: it.name)
def test_own_tests(own_tests, language):
    own_tests[language.name].result()
