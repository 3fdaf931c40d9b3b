"""`--minutes N`: start no further test after N minutes, and report how many were left out.

The order of the files is random, so each limited run covers another part of the suite.
"""

import time

import pytest


class TimeLimit:
    def __init__(self, minutes: float) -> None:
        self._until = time.monotonic() + 60 * minutes
        self._left_out = 0

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool | None:
        if session.testsfailed or session.config.option.collectonly:
            return None
        items = session.items
        for done, item in enumerate(items, 1):
            # Without a next item, pytest tears all fixtures down as a part of this test.
            is_last = done == len(items) or time.monotonic() >= self._until
            item.ihook.pytest_runtest_protocol(item=item, nextitem=None if is_last else items[done])
            if session.shouldfail:
                raise session.Failed(session.shouldfail)
            if session.shouldstop:
                raise session.Interrupted(session.shouldstop)
            if is_last:
                self._left_out = len(items) - done
                break
        return True

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if self._left_out:
            terminalreporter.write_line(f"NOT RUN: {self._left_out} tests, after the time limit")
