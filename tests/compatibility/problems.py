"""Records the severity and the effects of every problem code, as the product itself decides them.

`capture` stores the result of a release as `problems.txt`, and `test_problems` repeats each line
with today's code. `LEGEND` describes the format. No text for operators is recorded, so messages may
be reworded.
"""

from functools import cache
from typing import NamedTuple

from tests.compatibility import codes, situations, stored
from watchdog.cli.monitoring.status import why_unhealthy
from watchdog.core.effects import EffectBuffer
from watchdog.status import health, switchover
from watchdog.timing.instant import SECOND
from watchdog.web import answers, metrics

LEGEND = """\
# The problem codes of a release, and their effects. tests/compatibility/problems.py wrote this.
#
# code VOCABULARY CODE
#     The release can produce this code.
# KIND SUBJECT, PLACE: FIELD=VALUE | ...
#     The effects of a situation of tests/compatibility/situations.py. Empty fields are left out.
#     `a` is the coordinator. A `standby` is b in its own reply, and a `peer` is b in that of a.
#     An alarm or a code is injected alone, without the other signs of its cause.
#
#     problems    NODE/CODE/SEVERITY of each problem, then +blocking and +blocks_switchover if true
#     exit        the exit code of `status`
#     failover    the failover state, and the candidates
#     switchover  the result of `switchover --to b`: allowed, waits or refused
#     target      the node that `switchover` prefers
#     wait        whether `wait --healthy` returns or waits
#     quorum      the votes that count as present
#     http        which of /leader, /serving, /standby, /healthy and /quorum answer 200,
#                 and with PostgreSQL which of /primary, /replica and /health
#     metric      the codes in quorumdog_failover_problem
#     alarms      the alarms of the affected node
#     expires     the seconds after which the alarm clears by itself
#     elsewhere   the nodes that have the field `elsewhere`
#     advises     `form`, if a remedy suggests removing the votes of other nodes
#     hides       the codes that are not listed if the same node has them too
"""
ROUTES = ("/primary", "/replica", "/health")
CHECKS = ("/leader", "/serving", "/standby", "/healthy", "/quorum")
EXPIRY_MAX_S = 3600


class Release(NamedTuple):
    vocabularies: dict[str, set[str]]
    effects: dict[str, dict[str, str]]
    """The fields of each situation, by its name."""


def listed_codes(vocabularies):
    """The codes that `failover.problems` can have with these vocabularies."""
    alarms = (*vocabularies["node_alarm"], *vocabularies["guardian_alarm"])
    servers = (*vocabularies["postgresql"], *vocabularies["postgresql_drift"])
    return {
        *vocabularies["failover"],
        *(name.lower() for name in alarms),
        *(f"postgresql_{code}" for code in servers),
    }


def observed(name, known):
    """The fields of a situation, except `hides`. Problems whose code is not `known` are omitted."""
    scene = situations.scene_of(name)
    return fields_of(name, scene, scene.reply(), known)


def fields_of(name, scene, body, known):
    """Like `observed`, for a status reply that has already been built."""

    def is_known(code):
        return code in known or code.endswith(situations.UNKNOWN)

    problems = [one for one in health.problems(body) if is_known(one["code"])]
    labels = (x.labels for x in metrics._failover(body) if x.name == "failover_problem")
    row = next(row for row in body["nodes"] if row["name"] == scene.node)
    fields = {
        "problems": sorted(map(_described, problems)),
        "exit": [health.exit_code(body)],
        "failover": [body["failover"]["state"], *body["failover"]["candidates"]],
        "switchover": [_switchover(body)],
        "target": filter(None, [health.switchover(body).target]),
        "wait": ["waits" if why_unhealthy(body) else "returns"],
        "quorum": [body["quorum"]["have"]],
        "http": _routes(body, has_postgresql=scene.plan.node.postgresql is not None),
        "metric": sorted(code for _, code, _ in labels if is_known(code)),
        "alarms": row["alarms"],
        "expires": _expiry_s(*name.partition(",")[0].split(" ", 1)),
        "elsewhere": [row["name"] for row in body["nodes"] if row["elsewhere"]],
        "advises": {"form" for one in problems if "quorumdog form" in one["remedy"]},
    }
    texts = {key: " ".join(map(str, values)) for key, values in fields.items()}
    return {key: text for key, text in texts.items() if text}


def _described(problem):
    flags = "".join(f"+{flag}" for flag in ("blocking", "blocks_switchover") if problem[flag])
    return f"{problem['node'] or '*'}/{problem['code']}/{problem['severity']}{flags}"


def _switchover(body):
    try:
        switchover.choose(body, "b", ["b"], force=False)
    except switchover.SwitchoverError:
        return "refused"
    return "waits" if switchover.is_settling(body, "b") else "allowed"


def _routes(body, *, has_postgresql):
    yield from (path for path in CHECKS if answers.CHECKS[path](body, 0).is_yes)
    if has_postgresql:
        yield from (path for path in ROUTES if answers.ROUTES[path](body, 0, {}).is_yes)


@cache
def _expiry_s(kind, name):
    out = EffectBuffer()
    if kind == "node_alarm":
        out.alarm(name, situations.TEXT)
    elif kind == "guardian_alarm":
        out.warned(name.upper(), situations.TEXT)
    for seconds in range(EXPIRY_MAX_S if out.alarms else 0):
        out.all_alarms.now_ns = seconds * SECOND
        if out.all_alarms.over():
            return (seconds,)
    return ()


def is_hidden(name, code):
    """True if the situation omits a further problem with this code on the affected node."""
    scene = situations.scene_of(name)
    situations.also_reports(scene, code)
    listed = scene.reply()["failover"]["problems"]
    return not any((one["node"], one["code"]) == (scene.node, code) for one in listed)


def _hidden(name, known):
    """The codes that the situation hides, and a healthy cluster does not. This is slow."""
    kind, place = name.partition(" ")[0], name.partition(", ")[2]
    place = place or ("coordinator" if situations.scene_of(name).node == "a" else "peer")
    is_repeated = kind in situations.BY_CODE and place not in {"coordinator", "standby"}
    if is_repeated or is_hidden(name, "a_probe"):
        return []
    healthy = f"{'server' if kind in situations.WITH_POSTGRESQL else 'cluster'} healthy, {place}"
    return [
        code for code in sorted(known) if is_hidden(name, code) and not is_hidden(healthy, code)
    ]


def lines():
    """The lines of `problems.txt` for the checked-out code."""
    vocabularies = codes.produced()
    known = listed_codes(vocabularies)
    yield from LEGEND.splitlines()
    for vocabulary, found in vocabularies.items():
        yield from (f"code {vocabulary} {code}" for code in sorted(found))
    for name in situations.names(vocabularies):
        fields = observed(name, known)
        if "problems" in fields and (hidden := _hidden(name, known)):
            fields["hides"] = " ".join(hidden)
        yield f"{name}: {' | '.join(f'{key}={value}' for key, value in fields.items())}"


@cache
def released(version):
    found = Release({}, {})
    for line in (stored.RELEASES / version / "problems.txt").read_text("utf-8").splitlines():
        if line.startswith("code "):
            _, vocabulary, code = line.split()
            found.vocabularies.setdefault(vocabulary, set()).add(code)
        elif not line.startswith("#"):
            name, _, fields = line.partition(": ")
            found.effects[name] = dict(field.split("=") for field in fields.split(" | "))
    return found
