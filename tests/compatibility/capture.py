"""Stores the public names, problem codes and files of the checkout in `releases/VERSION`.

Run `python -m tests.compatibility.capture` as root on the release commit (see CONTRIBUTING.md).
It takes a few minutes. The fixtures of a release never change afterwards.
"""

import enum
import json
import lzma
import re
import sys
import types
import typing
from contextlib import suppress
from dataclasses import is_dataclass
from random import Random

import pytest

from tests.compatibility import clusters, problems, stored, surface
from tests.scenarios import machine
from tests.scenarios.story import StoryError, run_story
from tests.scenarios.test_scenarios import STORIES, commands_of
from watchdog import __version__
from watchdog.child import packets
from watchdog.core.node import Node
from watchdog.history import recording
from watchdog.log import history_format

STEPS_MAX = 600


def examples(kind, found):
    """Return a value of a type. Add one of each recordable class that it mentions to `found`."""
    origin, arguments = typing.get_origin(kind), typing.get_args(kind)
    if origin is typing.Literal:
        return arguments[0]
    if origin in {typing.Union, types.UnionType}:
        return next(iter([examples(one, found) for one in arguments]))
    if origin is tuple:
        return tuple(examples(one, found) for one in arguments if one is not ...)
    if issubclass(kind, enum.Enum):
        found |= {str(member): member for member in kind}
        return next(iter(kind))
    if is_dataclass(kind) or issubclass(kind, tuple):
        hints = typing.get_type_hints(kind)
        found[kind.__name__] = kind(**{name: examples(one, found) for name, one in hints.items()})
        return found[kind.__name__]
    return {str: "a", int: 2, bool: True, float: 0.5, bytes: b"b" * 16, type(None): None}[kind]


def recordable():
    """An example of each class that a recording can contain, and the bytes of each packet."""
    found, rows = {}, {}
    for kind in (recording.RecordedStart, recording.RecordedStep, packets.Packet):
        examples(kind, found)
    for name, value in sorted(found.items()):
        rows[name] = {"value": recording.encode(value)}
        with suppress(KeyError):  # it is not a packet
            rows[name]["packet"] = packets.pack(value).hex()
    return rows


def scenario_recordings():
    """Record the nodes of all scenarios. Yield a few recordings that have all their classes."""
    recordings = {}

    def recorded_node(settings, record, amnesiac, _rng, now, wall_ms, inc):
        start = recording.RecordedStart(
            settings, record, amnesiac, len(recordings), now, wall_ms, inc
        )
        lines = recordings[f"{story.stem}-{len(recordings)}"] = [recording.first_line(start)]

        class RecordedNode(Node):
            def step(self, now, event):
                effects = super().step(now, event)
                if len(lines) < STEPS_MAX:
                    step = recording.RecordedStep(now, event, effects)
                    lines.append(recording.line({"step": step}))
                return effects

        return RecordedNode(settings, record, amnesiac, Random(start.seed), now, wall_ms, inc)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(machine, "Node", recorded_node)
        for story in STORIES:
            if "earlier-version" in story.read_text(encoding="utf-8"):
                continue  # its nodes are patched, so they do not decide as the release does
            with suppress(StoryError):  # another seed may elect another node
                run_story(commands_of(story.read_text(encoding="utf-8")))
    texts = {name: "".join(lines) for name, lines in recordings.items()}
    unseen = {name: set(re.findall(r'"_":"(\w+)"', text)) for name, text in texts.items()}
    while unseen[best := max(unseen, key=lambda name: len(unseen[name]))]:
        yield best, texts[best]
        unseen = {name: classes - unseen[best] for name, classes in unseen.items()}


def store_cluster(seen, directory):
    """Store the files of a cluster. Return what the release itself reads in them."""
    directory.mkdir()
    for name, data in {**seen.files, "statuses.json": json.dumps(seen.statuses).encode()}.items():
        (directory / f"{name}.xz").write_bytes(lzma.compress(data))
    with stored.unpacked(directory) as copy:
        return {
            "files": {x: stored.values_in(copy / x) for x in seen.files if x in stored.READERS},
            "statuses": {label: stored.rendered(body) for label, body in seen.statuses.items()},
            "commands": stored.explained(copy),
            "types": {x: sorted(kinds) for x, kinds in clusters.json_types(seen.outputs).items()},
        }


def main():
    """Capture the release, unless that has been done."""
    directory = stored.RELEASES / __version__
    if directory.exists():
        sys.exit(f"{directory} exists already")
    directory.mkdir(parents=True)
    names = {kind: set(function()) for kind, function in surface.KINDS.items()}
    names["entry_points"] = set(surface.entry_points())
    expected = {
        "recordable": recordable(),
        "requests": [[one, stored.parsed_request(one)] for one in stored.REQUESTS],
        "clusters": {},
    }
    for name, text in scenario_recordings():
        (directory / f"recording-{name}.xz").write_bytes(lzma.compress(text.encode()))
    for name, run in clusters.CLUSTERS.items():
        seen = run()
        expected["clusters"][name] = store_cluster(seen, directory / name)
        for one in history_format.read(seen.files["history"]).entries:
            fields = (f"{one.event} {field}" for field in one.fields if one.event in names["log"])
            names["log"] |= set(filter(surface.may_be_logged_indirectly, fields))
    (directory / "expected.json.xz").write_bytes(lzma.compress(json.dumps(expected).encode()))
    lines = (f"{kind}: {name}\n" for kind in names for name in sorted(names[kind]))
    (directory / "names.txt").write_text("".join(lines), encoding="utf-8")
    (directory / "problems.txt").write_text("\n".join([*problems.lines(), ""]), encoding="utf-8")


if __name__ == "__main__":
    main()
