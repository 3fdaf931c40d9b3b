"""Safety violations: two holders of a VIP, two primaries, a lost row, a service running twice.

No load on the machine excuses one. A test that raises SafetyViolation, even indirectly, stops the
whole run and is never retried (failures.py). The checks also run after an unrelated failure, whose
retry would otherwise hide the violation. A check that cannot be evaluated counts as violated.
"""

import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Final

UNSAFE: Final = 86
"""The exit status of a run that found a violation."""
OBSERVED_S: Final = 0.1
"""After this time the observer has written all earlier events."""
Check = Callable[[], None]
"""Raises SafetyViolation if the promise is broken."""
_checks: Final[list[Check]] = []
ORDERLY: Final = (KeyboardInterrupt, SystemExit, GeneratorExit)


class SafetyViolation(AssertionError):  # noqa: N818 - the established term
    """A safety property was violated, or the evidence needed to check it was lost."""


def expect_safe(is_safe: object, message: str) -> None:
    """Use this instead of `assert` for a safety property."""
    __tracebackhide__ = True
    if not is_safe:
        raise SafetyViolation(message)


def expect_rows(acknowledged: Iterable[int], present: Iterable[int]) -> None:
    """Check that no acknowledged row is missing."""
    lost = sorted(set(acknowledged) - set(present))
    expect_safe(not lost, f"{len(lost)} acknowledged rows were lost: {lost[:20]}")


def check_too(failure: BaseException, check: Check) -> None:
    """Run the check, although the test has failed. Raises only SafetyViolation."""
    if isinstance(failure, (SafetyViolation, *ORDERLY)):
        return
    if found := _broken(check):
        raise found from failure


@contextmanager
def watched(check: Check) -> Iterator[None]:
    """Inside of the block `broken_now` runs this check: a fixture does not see a failure."""
    _checks.append(check)
    try:
        yield
    finally:
        _checks.remove(check)


@contextmanager
def guarded(check: Check) -> Iterator[None]:
    """Run the check after any failure, of the block itself or of a test that it is a fixture of."""
    try:
        with watched(check):
            yield
    except BaseException as failure:
        check_too(failure, check)
        raise


def broken_now() -> SafetyViolation | None:
    """The first violation in any running cluster."""
    return next((found for check in _checks if (found := _broken(check))), None)


def _broken(check: Check) -> SafetyViolation | None:
    time.sleep(OBSERVED_S)
    try:
        check()
    except SafetyViolation as found:
        return found
    except Exception as error:  # noqa: BLE001 any error leaves the property unchecked
        return SafetyViolation(f"safety could not be checked: {error}")
    return None


def is_broken(failure: BaseException | None) -> bool:
    """True if a failure is of this kind, was caused by one, or contains one."""
    seen: set[int] = set()
    waiting = [failure]
    while waiting:
        one = waiting.pop()
        if one is None or id(one) in seen:
            continue
        seen.add(id(one))
        if isinstance(one, SafetyViolation):
            return True
        waiting += [one.__cause__, one.__context__]
        waiting += one.exceptions if isinstance(one, BaseExceptionGroup) else []
    return False
