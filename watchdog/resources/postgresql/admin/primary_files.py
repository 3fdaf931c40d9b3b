"""Reads the files that the primary's configuration uses, and finds the local path of each.

Unlike a base backup, this follows links, and needs no copy of the data. Files outside the data
directory come from the export function; the privileges of `pg_rewind` suffice for the others.
Functions raise AdminError.
"""

import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql.admin.commands import AdminError
from watchdog.resources.postgresql.admin.installation import DEBIAN, Installation
from watchdog.resources.postgresql.admin.source import SourceServer
from watchdog.resources.postgresql.rules import node_specific, requirements, settings
from watchdog.resources.postgresql.rules.cloning import ExportedConfiguration
from watchdog.resources.postgresql.rules.conninfo import literal

LOCATIONS: Final = {"hba_file": "pg_hba.conf", "ident_file": "pg_ident.conf"}
TLS_DEFAULTS: Final = {"ssl_cert_file": "server.crt", "ssl_key_file": "server.key"}
INCLUDES: Final = ("include", "include_if_exists", "include_dir")
INCLUDED: Final = "[!.]*.conf"
FILE_SIZE_MAX: Final = 1 << 20
FILES_MAX: Final = 1000
READ: Final = """
SELECT encode(pg_read_binary_file({0}), 'hex') FROM pg_stat_file({0}, true)
WHERE NOT isdir AND size < {1}
"""
LIST: Final = "SELECT pg_ls_dir({}, true, false)"
_reference: Final = re.compile(r'(?:^\s*(include\w*)\s+|(?<![^\s,])@)("[^"]+"|[^\s,]+)')


def is_dedicated(home: Path, data: Path) -> bool:
    """True if everything in the configuration directory `home` belongs to the cluster in `data`."""
    return home.is_relative_to(data) or home.parent.parent == DEBIAN


def relocated(text: str, export: ExportedConfiguration | None, instance: Installation) -> str:
    """Replace the primary's directories with this node's.

    Its configuration may be in a directory such as /srv, beside a WAL archive. A path there changes
    only if it is included, is copied, or exists at the new place.
    """
    if export is None:
        return text
    places = {export.home: str(instance.config.parent), export.data: str(instance.data)}
    known = "|".join(map(re.escape, sorted(places, reverse=True)))

    def replaced(found: re.Match[str]) -> str:
        old, name = found[1], (found[2] or "").strip("/")
        line = text[: found.start()].rpartition("\n")[2]
        is_moved = (
            is_dedicated(Path(old), Path(export.data))
            or re.match(r'(?i)\s*include|.*@"?$', line)
            or text.startswith(tuple(f"/{file}" for file in export.files), found.end())
            or (name and os.path.lexists(Path(places[old], name)))
        )
        return places[old] if is_moved else old

    return re.sub(rf"(?<![\w/.-])({known})(?![\w.-])(?=(/[\w/.-]*)?)", replaced, text)


def command_words(command: str) -> list[str]:
    return re.split(r"""[\s;&|()"']+""", command)


def _references(text: str, *, has_rules: bool) -> Iterator[tuple[str, str]]:
    """Yield each directive with its path. An `@` list is like `include`."""
    for line in settings.split_lines(text if has_rules else node_specific.unmarked(text)):
        if has_rules:
            fields = re.sub(r'="[^"]*"|#.*', "", line)
            found = {path.strip('"'): how or "include" for how, path in _reference.findall(fields)}
        else:
            found = {path: name for name, path in settings.read(line).items()}
        yield from ((how, path) for path, how in found.items() if how in INCLUDES)


class PrimaryFiles:
    """The primary's configuration. All attributes have local paths."""

    def __init__(
        self, instance: Installation, source: SourceServer, export: ExportedConfiguration
    ) -> None:
        self._instance, self._source, self._export = instance, source, export
        self.texts: dict[Path, str] = {}
        self.with_settings: set[Path] = set()
        self.with_rules: set[Path] = set()
        self.directories: set[Path] = set()
        self.surplus: set[Path] = set()
        """The local files that the configuration would include, but the primary lacks."""
        self.unavailable: dict[Path, bool] = {}
        """What is included but cannot be copied, and whether the server needs it to start."""
        home, data, auto = Path(export.home), Path(export.data), settings.AUTO_CONF
        self._include("include", home / export.config, instance.config, has_rules=False)
        self._include("include_if_exists", data / auto, instance.data / auto, has_rules=False)
        for name, file in LOCATIONS.items():
            paths = self._pair(export.settings.get(name, file), home, instance.config.parent)
            how = "include" if name == "hba_file" else "include_if_exists"
            self._include(how, *paths, has_rules=True)
        for value in self._named():
            theirs, ours = self._pair(value, data, instance.data)
            if value in export.settings.get(node_specific.PASSPHRASE, "") and ours.exists():
                continue  # it unlocks this node's key
            text = self._read(theirs, ours) or ""
            if text.startswith("#!") or "-----BEGIN" in text:
                self.texts[ours] = text

    def _named(self) -> Iterator[str]:
        """Yield the TLS files and scripts. Other words of a command may be secret."""
        export = self._export
        yield from requirements.tls_files(TLS_DEFAULTS | {**export.settings}).values()
        for name, value in export.settings.items():
            if name.endswith("_command"):
                words = command_words(value)
                yield from (x for x in words if x.startswith(("./", export.home, export.data)))
            elif name == "ssl_dh_params_file":
                yield value

    def _pair(self, value: str, theirs: Path, ours: Path, how: str = "") -> tuple[Path, Path]:
        line = relocated(f"{how} {value}", self._export, self._instance)
        local = ours / line.removeprefix(f"{how} ")
        return Path(os.path.normpath(theirs / value)), Path(os.path.normpath(local))

    def _is_local(self, path: Path) -> bool:
        return any(map(path.is_relative_to, (self._instance.data, self._instance.config.parent)))

    def _is_visible(self, theirs: Path, ours: Path) -> bool:
        roots = self._export.data, self._export.home
        return self._is_local(ours) and any(map(theirs.is_relative_to, roots))

    def _read(self, theirs: Path, ours: Path) -> str | None:
        export = self._export
        if not self._is_visible(theirs, ours):
            return None
        if not theirs.is_relative_to(export.data):
            return export.files.get(str(theirs.relative_to(export.home)))
        row = self._source.query(READ.format(literal(str(theirs)), FILE_SIZE_MAX))
        return bytes.fromhex(row).decode(errors="surrogateescape") if row else None

    def _list(self, directory: Path) -> list[str]:
        if directory.is_relative_to(self._export.data):
            return self._source.query(LIST.format(literal(str(directory)))).splitlines()
        paths = (
            Path(self._export.home, name) for name in (*self._export.files, *self._export.omitted)
        )
        return [path.name for path in paths if path.parent == directory]

    def _is_listed(self, theirs: Path) -> bool:
        """False if `theirs` may exist unseen: the export searches only Debian's directory."""
        export = self._export
        return theirs.is_relative_to(export.data) or Path(export.home).parent.parent == DEBIAN

    def _include(self, how: str, theirs: Path, ours: Path, *, has_rules: bool) -> None:
        if len(self.texts) > FILES_MAX:
            raise AdminError(f"the primary includes over {FILES_MAX} files\ncorrect {theirs}")
        kind = self.with_rules if has_rules else self.with_settings
        if ours in kind:
            return
        if not self._is_visible(theirs, ours):
            self.unavailable[ours] = how == "include"
        elif how == "include_dir":
            self.directories.add(ours)
            if has_rules and not self._is_listed(theirs):
                self.unavailable[ours] = False
            for name in sorted({*self._list(theirs), *(one.name for one in ours.glob("*"))}):
                if (ours / name).match(INCLUDED):
                    self._include("", theirs / name, ours / name, has_rules=has_rules)
        elif (text := self._read(theirs, ours)) is not None:
            kind.add(ours)
            self.texts[ours] = text
            for directive, value in _references(text, has_rules=has_rules):
                paths = self._pair(value, theirs.parent, ours.parent, directive)
                self._include(directive, *paths, has_rules=has_rules)
        elif how == "include":
            self.unavailable[ours] = True
        elif ours.is_file():
            if self._is_listed(theirs) and theirs.name not in self._list(theirs.parent):
                kind.add(ours)
                self.surplus.add(ours)
            else:
                self.unavailable[ours] = False
