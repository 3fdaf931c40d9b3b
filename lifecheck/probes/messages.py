"""Formats received bytes and OS errors as short, printable messages for probe results."""

import errno
import os
from typing import Final

from lifecheck.detector import DETAIL_MAX
from watchdog.masking import CREDENTIAL_MAX, mask

DOING_MAX: Final = 160
PHRASES: Final = {
    errno.ECONNREFUSED: "connection refused by {}",
    errno.ECONNRESET: "connection reset by {}",
    errno.EPIPE: "connection closed by {}",
    errno.ENETUNREACH: "no route to {}",
    errno.EHOSTUNREACH: "{} is unreachable",
    errno.ETIMEDOUT: "no answer from {}",
    errno.ENOENT: "{} does not exist",
    errno.EACCES: "no permission for {}",
    errno.EPERM: "no permission for {}",
}


def clean(text: str, limit: int = DETAIL_MAX) -> str:
    """Return the text as one printable line of at most `limit` characters, without credentials."""
    words = " ".join(mask(text[: 8 * limit + CREDENTIAL_MAX]).split())
    line = "".join(char if char.isprintable() else "?" for char in words)
    return line if len(line) <= limit else line[: limit - 3] + "..."


def decoded(data: bytes) -> str:
    return data.decode("utf-8", "replace")


def quoted(data: bytes) -> str:
    return f"'{clean(decoded(data[:CREDENTIAL_MAX]), 60)}'" if data else "nothing"


def first_line(text: str) -> str:
    return next((line.strip() for line in text.splitlines() if line.strip()), "")


def last_line(text: str) -> str:
    return next((line.strip() for line in reversed(text.splitlines()) if line.strip()), "")


def describe_file_error(error: Exception, path: str) -> str:
    """Describe in one line why a file operation on `path` failed or hung."""
    if isinstance(error, OSError):
        return describe_error(error, path)
    return clean(f"{path}: {error}") if isinstance(error, ValueError) else str(error)


def describe_error(error: OSError, subject: str) -> str:
    """Describe an OSError in one line that names `subject`, such as a path or an endpoint."""
    phrase = PHRASES.get(error.errno or 0)
    if phrase:
        return clean(phrase.format(subject))
    reason = os.strerror(error.errno) if error.errno else str(error) or type(error).__name__
    return clean(f"{subject}: {reason}")
