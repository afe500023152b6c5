"""A program that keeps reading, counting and watching while stores fail or clients move."""

import threading
import time

from cluster import wait_until
from driver import data_of, word

_PAUSE_SECONDS = 0.1


class Steady:
    def __init__(self, driver, key):
        self._driver, self._key = driver, word(key)
        self._is_ending = False
        self._failures, self._events = [], []
        self._done = self._unknown = 0
        driver.results("watch", "txn", self._key, word(key + b"\0"))
        self._callers = [self._repeat(step) for step in (self._get, self._increase)]
        self._repeat(self._watch, has_end=False)

    def advance(self):
        """Waits for an increment that begins after this call."""
        wanted = self._done + 2
        wait_until(lambda: self._done >= wanted or self._failures)
        assert not self._failures, self._failures[0]

    def end(self):
        self.advance()
        self._is_ending = True
        for caller in self._callers:
            caller.join()
        (value,) = self._driver.results("transact", "get", self._key, "-")
        count = int(data_of(value))
        counts = f"the count is {count} after {self._done} increments and {self._unknown} unknown"
        assert self._done <= count <= self._done + self._unknown, counts
        wait_until(lambda: len(self._events) >= count or self._failures)
        assert not self._failures, self._failures[0]
        assert self._events == list(range(1, count + 1)), f"the events are {self._events}"

    def _repeat(self, step, has_end=True):
        def run():
            try:
                while not (has_end and self._is_ending):
                    step()
                    time.sleep(_PAUSE_SECONDS * has_end)
            # The driver raises the second when the scenario has ended.
            except (AssertionError, ValueError) as error:
                self._failures.append(f"{step.__name__[1:]}: {error}")

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        return thread

    def _get(self):
        self._driver.results("get", self._key)

    def _increase(self):
        answer = self._driver.call("transact", "increase", self._key, "1")
        is_unknown = answer[:2] == ["error", "undetermined"]
        assert answer[0] == "ok" or is_unknown, " ".join(answer)
        self._done += not is_unknown
        self._unknown += is_unknown

    def _watch(self):
        request = self._driver.start("next")
        values = self._driver.wait(request, seconds=1000)
        assert values[0] == "ok", " ".join(values)
        self._events += [int(data_of(value)) for value in values[2::2]]
