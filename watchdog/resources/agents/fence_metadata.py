"""Recognises a standard fence agent, and parses its metadata and its arguments. No I/O.

A *standard* agent follows the API of the `fence-agents` package: it reads its action from standard
input, and describes itself in XML. Any other program may fence a node whenever it is run.
"""

import getopt
import re
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple
from xml.etree import ElementTree as ET

BEGIN: Final = "<resource-agent"
END: Final = "</resource-agent>"
_option: Final = re.compile(r"(?:-(\w),? *)?--([\w-]+)(=?)").match


class FenceParameter(NamedTuple):
    is_required: bool = False
    default: str = ""
    option: str = ""
    """The command-line form, such as `-a, --ip=[ip]`."""


class FenceMetadata(NamedTuple):
    parameters: Mapping[str, FenceParameter]
    """The parameters by their current names."""
    aliases: Mapping[str, str]
    """The current name of each deprecated parameter."""
    actions: frozenset[str]
    needs_unfencing: bool
    """A node must run the action `on` for itself before it uses the shared storage."""

    def canonical(self, params: Mapping[str, str]) -> dict[str, str]:
        """Return `params` under their current names, without those that are empty."""
        return {self.aliases.get(name, name): value for name, value in params.items() if value}


def is_standard_agent(content: bytes) -> bool:
    """Return True if the executable with this content implements the `metadata` action."""
    return BEGIN.encode() in content or (uses_library(content) and b"show_docs(" in content)


def uses_library(content: bytes) -> bool:
    return b"from fencing import" in content or b"import fencing" in content


def with_node_name(meta: FenceMetadata, content: bytes) -> FenceMetadata:
    """Add `nodename` for an executable that selects its target by name, but does not declare it."""
    reads_input = b"nodename" in content and not uses_library(content)
    has_plug = meta.parameters.keys() & {"plug", "port"}
    if b"QUORUMDOG_FENCE_" in content or (reads_input and not has_plug):
        return meta._replace(parameters={"nodename": FenceParameter(), **meta.parameters})
    return meta


def read(output: str) -> FenceMetadata | None:
    """Parse the output of the `metadata` action; None if it has no valid XML."""
    try:
        text = output[output.index(BEGIN) : output.rindex(END)] + END
        root = ET.fromstring(text)  # noqa: S314 without DTD, so no entities
    except (ValueError, ET.ParseError):
        return None
    rows = {row.get("name", ""): row for row in root.findall("parameters/parameter")}
    aliases = {old: name for name, row in rows.items() if (old := row.get("obsoletes"))}
    actions = {row.get("name", ""): row for row in root.findall("actions/action")}
    flags = actions["on"].attrib if "on" in actions else {}
    return FenceMetadata(
        {name: _parameter(row) for name, row in rows.items() if name not in aliases},
        aliases,
        frozenset(actions),
        any(flags.get(key) in {"1", "true"} for key in ("automatic", "required", "on_target")),
    )


def params_in(arguments: Sequence[str], meta: FenceMetadata) -> dict[str, str] | None:
    """Convert an agent's command line into parameters; None if the metadata does not explain it."""
    names: dict[str, tuple[str, bool]] = {}
    shorts, longs = "", []
    for name, parameter in meta.parameters.items():
        if found := _option(parameter.option):
            short, long, equals = found.groups("")
            names[f"-{short}"] = names[f"--{long}"] = name, bool(equals)
            shorts += f"{short}:" if short and equals else short
            longs.append(long + equals)
    try:
        options, rest = getopt.gnu_getopt(list(arguments), shorts, longs)
    except getopt.GetoptError:
        return None
    if rest or any("\n" in word for word in arguments):
        return None
    return {names[option][0]: value if names[option][1] else "1" for option, value in options}


def _parameter(row: ET.Element) -> FenceParameter:
    content, option = row.find("content"), row.find("getopt")
    return FenceParameter(
        row.get("required") in {"1", "true"},
        "" if content is None else content.get("default", ""),
        "" if option is None else option.get("mixed", ""),
    )
