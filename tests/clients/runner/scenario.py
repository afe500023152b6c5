"""Reads the files of scenarios/. README.md describes their lines."""

import re
from dataclasses import dataclass, field

from language import FOLDER


@dataclass(frozen=True)
class Step:
    place: str
    text: str

    @property
    def words(self):
        return self.text.partition(" -> ")[0].split()

    @property
    def expected(self):
        """The answers that are right, each as its words. If there is none, any success is."""
        answers = self.text.partition(" -> ")[2]
        return [answer.split() for answer in answers.split(" | ")] if answers else []


@dataclass
class Scenario:
    name: str
    world: str
    needs: list = field(default_factory=list)
    steps: list = field(default_factory=list)


def load():
    """The scenarios of all files. A file's name is that of its world."""
    scenarios = []
    for path in sorted(FOLDER.glob("scenarios/*.txt")):
        for step in _unroll(_steps(path)):
            keyword, *rest = step.words
            if keyword == "scenario":
                scenarios.append(Scenario("_".join(rest), path.stem))
            elif keyword == "needs":
                scenarios[-1].needs += rest
            else:
                scenarios[-1].steps.append(step)
    return scenarios


def _steps(path):
    for number, line in enumerate(path.read_text().splitlines(), 1):
        if line.strip() and not line.lstrip().startswith("#"):
            yield Step(f"{path.name}:{number}", line.strip())


def _unroll(steps):
    """Repeats the steps between `for NAME in VALUE…` and its `end`, which ends this call."""
    unrolled = []
    for step in steps:
        if step.text == "end":
            break
        if step.words[0] != "for":
            unrolled.append(step)
            continue
        _, name, _, *values = step.words
        if numbers := re.fullmatch(r"(\d+)\.\.(\d+)", values[0]):
            values = map(str, range(int(numbers[1]), int(numbers[2]) + 1))
        body = _unroll(steps)
        for value in values:
            unrolled += [Step(it.place, it.text.replace(f"${name}", value)) for it in body]
    return unrolled
