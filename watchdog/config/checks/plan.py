"""Resolves the settings of the health checks and the HTTP port: defaults filled in, times in ms.

The health-check process does not validate them again, so each probe has every key of its kind.
"""

import hashlib
import json
from typing import Any

from pydantic import BaseModel

from watchdog.config.checks.rules import default_clear
from watchdog.config.checks.schema import (
    CheckConfig,
    CommandOptions,
    DiskOptions,
    FileOptions,
    HttpProbeOptions,
    LoadOptions,
    LogGrowthOptions,
    LogMatchOptions,
    MemoryOptions,
    PingOptions,
    ProbeConfig,
    ProcessOptions,
    TcpOptions,
)
from watchdog.config.schema import Config


def lifecheck_part(config: Config, node: str) -> dict[str, Any] | None:
    """Return the settings of the health-check process on `node`; None if it runs no checks."""
    table = config.lifecheck
    checks = {} if config.nodes[node].role == "witness" else config.check
    if not checks:
        return None
    return {
        "on_loss": table.on_loss,
        "deadtime_ms": table.deadtime,
        "accelerators": list(table.accelerators),
        "checks": [check_row(name, check) for name, check in checks.items()],
    }


def expectation(config: Config, node: str) -> dict[str, Any]:
    table = config.lifecheck
    checks = () if config.nodes[node].role == "witness" else config.check.values()
    follows = any(check.failure_action()[0] == "elsewhere" for check in checks)
    return {
        **({"follows": True} if follows else {}),
        "expected": lifecheck_part(config, node) is not None,
        "method": table.method,
        "on_loss": table.on_loss,
        "deadtime_ms": table.deadtime,
    }


def http_part(config: Config) -> dict[str, Any] | None:
    """Return where the HTTP port and the HAProxy agent check listen; None without `[http]`."""
    if config.http is None:
        return None
    listen, agent = config.http.listen, config.http.agent_check
    own = {} if agent is None else {"agent": {"address": agent.host, "port": agent.port}}
    return {"address": listen.host, "port": listen.port, **own}


def check_row(name: str, check: CheckConfig) -> dict[str, Any]:
    return {
        "name": name,
        "when": check.options.when,
        "on_fail": _on_fail(check),
        "probes": [_probe_row(probe) for probe in check.probes],
    }


def shared_row(name: str, check: CheckConfig) -> dict[str, Any]:
    """Return a check's settings to compare between nodes, without pidfile paths, which may vary."""
    row = check_row(name, check)
    for probe in row["probes"]:
        if probe["options"].get("pidfile") is not None:
            probe["options"]["pidfile"] = "local"
    return row


def _on_fail(check: CheckConfig) -> dict[str, Any]:
    kind, by = check.failure_action()
    options = check.options
    if kind == "priority":
        return {"kind": kind, "by": by}
    if kind == "restart":
        assert options.restart is not None
        return {
            "kind": kind,
            "argv": list(options.restart),
            "restarts": options.restarts,
            "within_ms": options.restart_within,
            "timeout_ms": options.restart_timeout,
        }
    return {"kind": kind}


def _probe_row(probe: ProbeConfig) -> dict[str, Any]:
    timing = probe.timing()
    return {
        "kind": probe.kind,
        "every_ms": timing.every,
        "timeout_ms": timing.timeout,
        "fails": timing.fails,
        "rises": timing.rises,
        "window_ms": probe.timing_options.window,
        "start_delay_ms": probe.timing_options.start_delay,
        "options": _options(probe.options) | _delegation(probe),
    }


def _delegation(probe: ProbeConfig) -> dict[str, Any]:
    """Return the options of a command with a `user`. Other probes keep their earlier digests."""
    options = probe.options
    if not isinstance(options, CommandOptions) or options.user is None:
        return {}
    # The key changes with the command, so that during a reload no result is taken for another's.
    key = hashlib.sha256(json.dumps([probe.path, options.command, options.user]).encode())
    return {"user": options.user, "sandbox": options.sandbox, "key": key.hexdigest()}


def _options(options: BaseModel) -> dict[str, Any]:
    match options:
        case ProcessOptions():
            return _process(options)
        case TcpOptions(tcp=(host, port)):
            return {"host": host, "port": port, "send": options.send, "expect": options.expect}
        case HttpProbeOptions():
            return {"url": options.http, "status": list(options.status), "body": options.body}
        case CommandOptions():
            return {"argv": list(options.command), "style": options.style, "output": options.output}
        case LogGrowthOptions():
            return {"path": options.log_growth, "within_ms": options.within}
        case LogMatchOptions():
            return {"path": options.log_match, "pattern": options.pattern, "hold_ms": options.hold}
        case FileOptions():
            return {"path": options.file, "age_max_ms": options.age_max}
        case PingOptions():
            return {"addresses": list(options.ping)}
        case LoadOptions():
            return {"max": options.load, "clear": options.clear or default_clear(options.load)}
        case MemoryOptions():
            return _percents(options.memory, options.clear)
        case DiskOptions():
            return {"path": options.disk, **_percents(options.used_max, options.clear)}
    raise AssertionError(f"a probe without a row: {options!r}")


def _process(options: ProcessOptions) -> dict[str, Any]:
    return {
        "prefixes": list(options.process or ()),
        "pidfile": options.pidfile,
        "exe": options.exe,
        "unit": options.unit,
        "absent_for_ms": options.absent_for,
        "min_count": options.min_count,
    }


def _percents(most: float, clear: float | None) -> dict[str, float]:
    return {"max_percent": most, "clear_percent": clear or default_clear(most)}
