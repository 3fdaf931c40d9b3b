"""The third answer of an observation: "cannot tell".

A function that looks at a process, file, port or peer returns `T | Unknown`, such as
`bool | Unknown`. Only positive evidence gives yes or no: ENOENT shows that a file is absent, but
EACCES, EIO and a timeout show nothing. `Unknown` never permits a kill, a promotion, a rewind, a
deletion or the removal of a gate.
"""

from typing import NamedTuple, NoReturn


class Unknown(NamedTuple):
    """An observation that failed. It has no truth value, so it cannot pass for yes or no."""

    subject: str
    """What could not be read, such as a path."""
    cause: str

    def __bool__(self) -> NoReturn:
        raise AssertionError(f"neither true nor false: {self}")

    def __str__(self) -> str:
        return f"cannot read {self.subject}: {self.cause}"


class UnknownError(OSError):
    """Fails an action that needs a yes or a no."""

    def __init__(self, unknown: Unknown) -> None:
        super().__init__(0, unknown.cause)
        self.unknown = unknown

    def __str__(self) -> str:
        return str(self.unknown)


def unreadable(subject: object, error: OSError) -> Unknown:
    return Unknown(str(subject), error.strerror or str(error) or type(error).__name__)
