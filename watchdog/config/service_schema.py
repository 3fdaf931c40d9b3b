"""The options of `[service.NAME]`, and the types of their values.

No message shows the value of a parameter, which may be a password. A default of `None` means that
the agent's meta-data gives the value.
"""

import re
from typing import Annotated, Final, Literal, NamedTuple

from pydantic import BaseModel, BeforeValidator

from watchdog.config.values import (
    STRICT,
    Bound,
    Every,
    Path,
    Unit,
    ValueKind,
    check_name,
    need_text,
    read_duration,
    refuse,
    shown,
    type_word,
)
from watchdog.plan.codec import LOCAL
from watchdog.plan.model import EVERY_MIN_MS
from watchdog.plan.services import AgentKind, MonitorPlan
from watchdog.resources.agents.calls import OCF_ROOT
from watchdog.resources.agents.engines import ENGINES

SERVICES_MAX: Final = 16
NAME_SIZE_MAX: Final = 32
PARAMS_SIZE_MAX: Final = 16 << 10
LEVELS_MAX: Final = 8
UNIT_TYPES: Final = (".service", ".mount", ".socket", ".target", ".timer", ".path", ".swap")
_FILE: Final = r"\w[\w.+-]*"
_is_parameter: Final = re.compile(r"[A-Za-z_][\w.-]*", re.ASCII).fullmatch


class AgentName(NamedTuple):
    text: str
    kind: AgentKind
    target: str


def read_agent(value: object) -> AgentName:
    """Read `builtin:ENGINE`, `ocf:PROVIDER:TYPE`, `ocf:/path`, `lsb:X`, `systemd:X` or a path."""
    text = need_text(value)
    kind, _, rest = text.partition(":")
    if text.startswith("/"):
        return AgentName(text, "ocf" if text.startswith(f"{OCF_ROOT}/") else "program", text)
    if kind == "builtin":
        if rest not in ENGINES:
            hint = 'write "builtin:redis", which also runs Valkey, or "builtin:mariadb"'
            refuse(f"is not a built-in agent: {text!r}", hint=hint)
        return AgentName(text, "builtin", rest)
    if kind == "ocf" and rest.startswith("/"):
        return AgentName(text, "ocf", rest)
    if kind == "ocf" and re.fullmatch(f"{_FILE}:{_FILE}", rest):
        return AgentName(text, "ocf", f"{OCF_ROOT}/resource.d/{rest.replace(':', '/')}")
    if kind == "lsb" and re.fullmatch(f"{_FILE}|/.+", rest):
        return AgentName(text, "lsb", rest if rest.startswith("/") else f"/etc/init.d/{rest}")
    if kind == "systemd" and re.fullmatch(r"\w[\w:.@\\-]*", rest):
        return AgentName(text, "systemd", rest if rest.endswith(UNIT_TYPES) else f"{rest}.service")
    forms = (
        '"builtin:redis", "builtin:mariadb", "ocf:heartbeat:nginx", "lsb:nginx", '
        '"systemd:nginx.service" or "/path/of/program"'
    )
    return refuse(f"is not a valid agent: {text!r}", hint=f"write one of the forms {forms}")


def read_params(value: object) -> dict[str, str]:
    """Parse a table of agent parameters, converting numbers and booleans to strings."""
    if not isinstance(value, dict):
        refuse(f"needs a table, found: {type_word(value)}", hint='write { name = "value" }')
    params = {}
    for name, raw in value.items():
        if not _is_parameter(name):
            refuse(f"has an invalid name: {name!r}", hint="use letters, digits and _ in a name")
        if not isinstance(raw, str | int | float):
            what = f"needs a string, number or boolean for `{name}`, found: {type_word(raw)}"
            refuse(what, hint="write the value in quotes, as the agent expects it")
        params[name] = raw if isinstance(raw, str) else str(raw).lower()
        if "\0" in params[name]:
            refuse(f"has a NUL character in `{name}`", "no program can receive it", "remove it")
    if sum(len(f"{name}={text}".encode()) for name, text in params.items()) > PARAMS_SIZE_MAX:
        refuse(f"has more than {PARAMS_SIZE_MAX} bytes", hint="put long values into a file")
    return params


def read_fence_params(value: object) -> dict[str, dict[str, str]]:
    """Parse fence agent parameters by node name; those common to all nodes get the key ""."""
    if not isinstance(value, dict):
        return {"": read_params(value)}
    tables = {name: read_params(row) for name, row in value.items() if isinstance(row, dict)}
    tables[""] = read_params({name: row for name, row in value.items() if name not in tables})
    for name, text in (item for table in tables.values() for item in table.items()):
        if "\n" in text or "\r" in text:
            refuse(f"has a line break in `{name}`", "each parameter is one line", "remove it")
        if name == "action" and text not in {"off", "reboot"}:
            refuse(
                f"has the action {text!r}",
                "that action does not fence the node",
                'write "off" or "reboot"',
            )
    return tables


def read_names(value: object) -> tuple[str, ...]:
    if not isinstance(value, list):
        example = value if isinstance(value, str) else "data"
        refuse(f"needs an array, found {shown(value)}", hint=f'write ["{example}"]')
    return tuple(dict.fromkeys(check_name(need_text(name)) for name in value))


def read_levels(value: object) -> tuple[MonitorPlan, ...]:
    """Parse OCF check levels like `[0, { level = 10, every = "1m" }]`; omitted durations are 0."""
    hint = 'write [0, 10], or [0, { level = 10, every = "1m", timeout = "30s" }]'
    if not isinstance(value, list) or not 0 < len(value) <= LEVELS_MAX:
        refuse(f"needs an array of 1 to {LEVELS_MAX} levels, found {shown(value)}", hint=hint)
    found: dict[int, MonitorPlan] = {}
    for item in value:
        row = dict(item) if isinstance(item, dict) else {"level": item}
        level = row.pop("level", None)
        if type(level) is not int or level < 0 or row.keys() - {"every", "timeout"}:
            refuse(f"has an invalid level: {shown(item)}", hint=hint)
        if level in found:
            refuse(f"has the level {level} twice", hint="remove one of them")
        times = {key: read_duration(text) for key, text in row.items()}
        if any(ms < EVERY_MIN_MS for ms in times.values()):
            refuse(f"has a time below {EVERY_MIN_MS}ms for the level {level}", hint=hint)
        found[level] = MonitorPlan(level, times.get("every", 0), times.get("timeout", 0))
    return tuple(sorted(found.values()))


def read_flag(value: object) -> bool:
    if not isinstance(value, bool):
        refuse(f"needs a boolean, found {shown(value)}", hint="write true or false, without quotes")
    return value


Flag = Annotated[bool, ValueKind("boolean"), BeforeValidator(read_flag)]
Params = Annotated[dict[str, str], ValueKind("parameters"), BeforeValidator(read_params)]
Levels = Annotated[
    tuple[MonitorPlan, ...], ValueKind("array of levels"), BeforeValidator(read_levels)
]
FenceParams = Annotated[
    dict[str, dict[str, str]], ValueKind("parameters"), BeforeValidator(read_fence_params)
]


class ServiceConfig(BaseModel):
    """`[service.NAME]`: one service, and the agent that starts, stops and monitors it."""

    model_config = STRICT
    agent: Annotated[AgentName, ValueKind("agent"), BeforeValidator(read_agent)]
    params: Annotated[Params, LOCAL] = {}
    where: Literal["coordinator", "everywhere", "promoted"] | None = None
    after: Annotated[tuple[str, ...], ValueKind("array of names"), BeforeValidator(read_names)] = ()
    before_vip: Flag = False
    start_timeout: Bound | None = None
    stop_timeout: Bound | None = None
    promote_timeout: Bound | None = None
    demote_timeout: Bound | None = None
    every: Every | None = None
    timeout: Bound | None = None
    levels: Levels | None = None
    pid_file: Annotated[Path | None, LOCAL] = None
    unit: Unit | None = None
    shared_storage: Flag | None = None
