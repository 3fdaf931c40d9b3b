"""Finds the installation of Redis or Valkey, and reads its configuration as the server does.

The files hold passwords, so no error quotes a line. They belong to the server's account, so their
number and size are limited, and they cannot lead to a file that this account may not read.
"""

import asyncio
import glob
import io
import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from watchdog.plan.services import ServicePlan
from watchdog.resources.agents import server_unit
from watchdog.resources.services import file_access

CONFIGS: Final = ("/etc/redis.conf", "/etc/redis/redis.conf", "/etc/valkey/valkey.conf")
DEPTH_MAX: Final = 16
TOTAL_SIZE_MAX: Final = 1 << 26
FILE_COST_MIN: Final = 1 << 13
"""Each file counts as at least this large, which limits their number."""
WORD: Final = re.compile(rb"""\s*+([^\s"']*+)(?:"((?:\\.|[^"\\])*+)"|'((?:\\'|[^'])*+)')?(?!\S)""")
ESCAPE: Final = re.compile(rb"\\(?:x([0-9a-fA-F]{2})|(.))")
CONTROLS: Final = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}

Config = Mapping[str, str]
"""The first argument of each directive's last occurrence. A renamed command has the key
`rename-command NAME`, in lower case."""


class Installation(NamedTuple):
    config: Path
    program: str
    user: str
    rundir: str
    socket: str


def installation_of(plan: ServicePlan) -> Installation:
    """Complete the parameters. Distributions name everything after either Redis or Valkey."""
    params = plan.params
    is_valkey = plan.is_builtin and "valkey" in params.get("bin", plan.unit)
    configs = CONFIGS[::-1] if is_valkey else CONFIGS
    config = params.get("config") or next(filter(os.path.exists, configs), CONFIGS[1])
    name = "valkey" if plan.is_builtin and "valkey" in plan.unit + config else "redis"
    rundir = params.get("rundir", f"/run/{name}")
    socket = params.get("socket_name", f"{plan.name if plan.is_builtin else name}.sock")
    program, user = params.get("bin", f"{name}-server"), params.get("user", name)
    return Installation(Path(config), program, user, rundir, f"{rundir}/{socket}")


def replication_port(config: Config) -> str:
    has_tls = config.get("tls-replication", "").lower() == "yes"
    return config.get("tls-port", "0") if has_tls else config.get("port", "6379")


def read(path: Path, user: str, unit: str = "", *, with_includes: bool = True) -> Config:
    """Read the configuration of a server that runs as `user`, or in `unit`.

    Call it outside the event loop's thread. Raises OSError.
    """
    reader = _Reader(user, unit, with_includes=with_includes)
    reader.load(path, 0, is_trusted=True)
    return reader.found


def words_of(line: bytes) -> list[str]:
    """Split a line, and resolve its quotes. Return [] if they are unbalanced."""
    words, offset, line = [], 0, line.strip()
    while offset < len(line):
        if not (word := WORD.match(line, offset)):
            return []
        bare, double, single = word.groups(b"")
        quoted = ESCAPE.sub(_unescaped, double) + single.replace(b"\\'", b"'")
        words.append(os.fsdecode(bare + quoted).replace("\0", ""))
        offset = word.end()
    return words


def _unescaped(escape: re.Match[bytes]) -> bytes:
    return bytes([int(escape[1], 16)]) if escape[1] else CONTROLS.get(escape[2], escape[2])


class _Reader:
    def __init__(self, user: str, unit: str, *, with_includes: bool) -> None:
        self.found: dict[str, str] = {}
        self._user, self._unit, self._with_includes = user, unit, with_includes
        self._budget = TOTAL_SIZE_MAX

    def load(self, path: Path, depth: int, *, is_trusted: bool) -> None:
        found, is_trusted = self.found, is_trusted and file_access.is_protected(path)
        for line in io.BytesIO(self._content(path, is_trusted=is_trusted)):
            if line.lstrip().startswith(b"#") or len(words := words_of(line)) < 2:
                continue
            name, value = words[0].lower(), words[1]
            if name == "include" and self._with_includes:
                for other in _included(Path(found.get("dir", ""), value)):
                    if not (other.is_absolute() and other.exists() and depth < DEPTH_MAX):
                        raise OSError(
                            f"cannot follow `include {value}` in {path}; give it the absolute path "
                            "of a file that exists, and does not include itself"
                        )
                    self.load(other, depth + 1, is_trusted=is_trusted)
            elif name == "rename-command":
                found[f"{name} {value.lower()}"] = words[-1]
            else:  # `dir` changes the working directory at once
                found[name] = str(Path(found.get(name, ""), value)) if name == "dir" else value

    def _content(self, path: Path, *, is_trusted: bool) -> bytes:
        def opener(*_: object) -> int:
            return os.open(path, file_access.READ) if is_trusted else self._open_as_server(path)

        with open(path, "rb", opener=opener) as file:
            size = os.fstat(file.fileno()).st_size
            self._budget -= max(size, FILE_COST_MIN)
            if self._budget < 0:
                raise OSError(f"{path} makes the configuration too large; remove lines or files")
            return file.read(size) or b""

    def _open_as_server(self, path: Path) -> int:
        who = None
        for who in filter(None, self._accounts()):
            if (descriptor := file_access.open_as(path, who)) is not None:
                return descriptor
        remedy = "set the parameter `user` to the server's account"
        if who is None:
            raise OSError(f"there is no user {self._user} to read {path}; {remedy}")
        raise OSError(
            f"the user {self._user} cannot read {path}; check the permissions of that file and "
            f"its directories, or {remedy}"
        )

    def _accounts(self) -> Iterator[file_access.Credentials | None]:
        """Asking systemd takes a process, so that comes last."""
        yield file_access.credentials_of(self._user)
        if self._unit:
            yield file_access.credentials_of(*asyncio.run(server_unit.user_and_groups(self._unit)))


def _included(pattern: Path) -> list[Path]:
    if not pattern.is_absolute() or set(str(pattern)).isdisjoint("*?["):
        return [pattern]
    return [*map(Path, sorted(glob.glob(str(pattern))))]  # noqa: PTH207 the pattern is absolute
