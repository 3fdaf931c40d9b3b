"""`primary_conninfo`: from which server a standby receives.

Only the place is replaced. User, password, certificates and all other options stay as they are.
The setting may also be a URI.  It is written as key=value then.
"""

import re
from typing import Final
from urllib.parse import unquote

STOPPED: Final = "/run/quorumdog/no-primary"
"""A host to which nothing can connect: a folder for Unix sockets that does not exist. An empty
setting would stop the receiver, too, but forget the user and the password."""
DEFAULT_PORT: Final = "5432"
UNNAMED: Final = "walreceiver"
"""How PostgreSQL calls a standby without any name."""
SECRETS: Final = ("password", "sslpassword", "oauth_client_secret", "scram_client_key")
PASSFILE: Final = "quorumdog.pgpass"
"""In the data directory. It holds the password, because PostgreSQL logs each changed setting."""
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
    """Return the options. Raises ValueError if they cannot be read."""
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
    """Return the options as the setting has them."""
    return " ".join(f"{name}='{_quoted(value)}'" for name, value in options.items())


def _quoted(value: str) -> str:
    return value.replace("\\", "\\\\").replace("'", "\\'")


def passfile_with(password: str) -> str:
    """Return the contents of PASSFILE."""
    return _ANY_SERVER + re.sub(r"[\\:]", r"\\\g<0>", password) + "\n"


def password_in(passfile: str) -> str:
    """The reverse of `passfile_with`."""
    return _escaped.sub(r"\1", passfile.removeprefix(_ANY_SERVER).removesuffix("\n"))


def literal(text: str) -> str:
    """Return a text as SQL has it, for a statement without parameters."""
    escaped = text.replace("\\", "\\\\").replace("'", "''")
    return f"E'{escaped}'"
