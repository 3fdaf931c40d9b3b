"""Parses and formats `primary_conninfo`, the connection string of a standby.

A connection URI is accepted too, and is written back in key=value form.
"""

import re
from typing import Final
from urllib.parse import unquote

STOPPED: Final = "/run/quorumdog/no-primary"
"""A host that nothing can connect to: a socket directory that does not exist. An empty
`primary_conninfo` would also stop the WAL receiver, but would lose the user and the password."""
DEFAULT_PORT: Final = "5432"
UNNAMED: Final = "walreceiver"
"""The `application_name` that PostgreSQL uses for a standby without a configured name."""
SECRETS: Final = ("password", "sslpassword", "oauth_client_secret", "scram_client_key")
PASSFILE: Final = "quorumdog.pgpass"
"""A file in the data directory for the password, because PostgreSQL logs every changed setting."""
_ANY_SERVER: Final = "*:*:*:*:"
_pair: Final = re.compile(
    r"\s*(\w+)\s*=\s*+(?:'((?:[^'\\]|\\.)*)'|(?!')((?:[^\s\\]|\\.)*)\\?)\s*", re.ASCII | re.DOTALL
)
_escaped: Final = re.compile(r"\\(.)", re.DOTALL)


_uri: Final = re.compile(
    r"postgres(?:ql)?://(?:([^:@/]*)(?::([^@/]*))?@)?([^/?]*)(?:/([^?]*))?(?:\?(.*))?"
)
"""User, password, hosts with their ports, database, and other options."""
_host: Final = re.compile(r"(?:\[([^]]*)\]|([^:]*))(?::(\d*))?")


def read(text: str) -> dict[str, str]:
    """Parse a connection string or URI. Raises ValueError."""
    uri = _uri.fullmatch(text.strip())
    if uri is not None:
        return _read_uri(uri)
    found: dict[str, str] = {}
    at = 0
    while text[at:].strip():
        pair = _pair.match(text, at)
        if pair is None:
            raise ValueError("primary_conninfo is not written as key=value")
        value = pair[3] if pair[2] is None else pair[2]
        found[pair[1]] = _escaped.sub(r"\1", value)
        at = pair.end()
    return found


def _read_uri(uri: re.Match[str]) -> dict[str, str]:
    hosts = [_host.fullmatch(host) for host in uri[3].split(",")]
    pairs = [word.partition("=") for word in (uri[5] or "").split("&") if word]
    if None in hosts or not all(equals for _, equals, _ in pairs):
        raise ValueError("primary_conninfo is a URI that cannot be read")
    ports = [host[3] or "" for host in hosts if host]
    found = {
        "user": uri[1],
        "password": uri[2],
        "host": ",".join(host[1] or host[2] or "" for host in hosts if host),
        "port": ",".join(ports) if any(ports) else "",
        "dbname": uri[4],
        **{name: value for name, _, value in pairs},
    }
    if found.get("ssl") == "true":  # as JDBC writes it
        found |= {"ssl": "", "sslmode": "require"}
    if not all(re.fullmatch(r"\w+", unquote(name), re.ASCII) for name in found):
        raise ValueError("primary_conninfo is a URI with an invalid parameter name")
    return {unquote(name): unquote(value) for name, value in found.items() if value}


def write(options: dict[str, str]) -> str:
    return " ".join(f"{name}='{_quoted(value)}'" for name, value in options.items())


def _quoted(value: str) -> str:
    return value.replace("\\", "\\\\").replace("'", "\\'")


def passfile_with(password: str) -> str:
    """Return the text of a password file that uses `password` for every server."""
    return _ANY_SERVER + re.sub(r"[\\:]", r"\\\g<0>", password) + "\n"


def split_password(text: str, data: str) -> tuple[str, str]:
    """Return `text` without its password, and the contents for PASSFILE in the directory `data`.

    The contents are "" if there is nothing to move. A password file cannot hold a line break.
    """
    options = read(text)
    password = options.pop("password", "")
    if not password or {"\n", "\r"} & set(password):
        return text, ""
    return write(options | {"passfile": f"{data}/{PASSFILE}"}), passfile_with(password)


def password_source(text: str) -> str:
    """Describe where libpq finds the password for this connection string."""
    options = read(text)
    if options.get("password"):
        return "primary_conninfo"
    return options.get("passfile") or "~/.pgpass"


def literal(text: str) -> str:
    escaped = text.replace("\\", "\\\\").replace("'", "''")
    return f"E'{escaped}'"
