"""Finds the features of Pacemaker that an OCF agent needs and quorumdog lacks.

Agents do not declare such needs, so they are recognised in the agent's source code. Comments and
descriptions are ignored. A compiled agent cannot be examined.
"""

import re
from collections.abc import Collection, Iterator
from typing import Final

from watchdog.config.errors import OptionProblem
from watchdog.plan.services import ServicePlan

USE_PACEMAKER: Final = "use another agent, or keep this service under Pacemaker"
MISSING_COMMANDS: Final = re.compile(
    r"\b(?:cibadmin|stonith_admin|crmadmin|dlm_controld|corosync-(?:cfgtool|cmapctl|quorumtool)"
    r"|crm_(?:diff|failcount|rule|shadow|simulate|standby|ticket|verify)"
    r"|pcs (?:cluster|constraint|node|property|resource|status)|crm (?:node|resource|status)"
    r"|crm_resource(?= +-|\", *\"-)(?!.* (?:--locate|-W|--utilization|-z)\b)"
    r"|crm_mon(?=.* (?:-d|--daemonize)\b)|crm_node (?:-[NR]|--remove|--name-for-id))\b"
    r"|/usr/sbin/(?:attrd_updater|crm_[a-z]+)"
)
"""Commands without a stand-in, and absolute paths, which bypass the stand-ins."""
NODE_ID: Final = re.compile(r"crm_node\W* (?:-i|--cluster-id)\b", re.IGNORECASE)
ATTRIBUTE_TOOL: Final = re.compile(r"\b(?:attrd_updater|crm_attribute)\b(?!.* (?:-[GQ]|--query)\b)")
PROSE: Final = re.compile(r"<(long|short)desc.*?</\1desc>|^[ \t]*#[^\n]*", re.DOTALL | re.MULTILINE)
ONE_SERVER: Final = 'set where = "coordinator" for one server on shared storage'
UNTESTED: Final = "it relies on the order of Pacemaker's actions, and has not been tested here"
REPLICATION: Final = {
    "db2": (UNTESTED, ONE_SERVER),
    "galera": ("it promotes all nodes, and quorumdog promotes only one", USE_PACEMAKER),
    "pgsql": ("it bans nodes with `crm_resource`", f"{ONE_SERVER}, or use [postgresql]"),
    "pgsqlms": (UNTESTED, "use [postgresql]"),
    "rabbitmq-server-ha": (UNTESTED, USE_PACEMAKER),
}
"""The agents whose promotion does not work here, with the reason and the remedy."""
PARTS_OF_PACEMAKER: Final = ("o2cb", "pingd", "remote")
"""These agents start a daemon that connects to Pacemaker or Corosync."""


def pacemaker_warnings(
    plan: ServicePlan, source: str, servers: Collection[str], *, can_promote: bool
) -> Iterator[OptionProblem]:
    """Yield what keeps the OCF agent of `plan`, whose text is `source`, from working here.

    `servers` are the nodes that run services.
    """
    path, kind = ("service", plan.name, "agent"), plan.target.rpartition("/")[2]
    code, needs = PROSE.sub("", source), f"{plan.agent} needs Pacemaker"
    # The OpenStack agents write attributes for each other; SAPInstance only for an ERS instance.
    is_reporter = plan.params.get("IS_ERS") == "true" or not (can_promote or "openstack" in kind)
    if plan.where == "promoted" and kind in REPLICATION:
        yield OptionProblem(path, f"the replication of {needs}", *REPLICATION[kind])
    elif commands := sorted(set(MISSING_COMMANDS.findall(code))):
        why = f"it calls {', '.join(commands)}, which quorumdog does not provide"
        yield OptionProblem(path, needs, why, USE_PACEMAKER)
    elif is_reporter and ATTRIBUTE_TOOL.search(code):
        yield OptionProblem(
            path,
            f"{plan.agent} reports through node attributes, which move nothing here",
            "only Pacemaker's location rules act on them",
            "to move the VIPs after a failure, use a [check] instead",
        )
    elif NODE_ID.search(code):
        why = "it uses the node IDs of Corosync, and quorumdog numbers the nodes differently"
        yield OptionProblem(path, needs, why, USE_PACEMAKER)
    elif kind in PARTS_OF_PACEMAKER:
        yield OptionProblem(path, needs, "it connects to Pacemaker's daemons", USE_PACEMAKER)
    if kind == "mariadb":
        yield from _mariadb_warnings(plan, servers)


def _mariadb_warnings(plan: ServicePlan, servers: Collection[str]) -> Iterator[OptionProblem]:
    path = ("service", plan.name)
    if plan.where != "promoted":
        what = f"{plan.agent} starts only as a replicated service"
        hint = "remove `where`, or use ocf:heartbeat:mysql for a single server"
        yield OptionProblem((*path, "where"), what, "", hint)
    elif set(plan.params.get("node_list", "").split()) != set(servers):
        yield OptionProblem(
            (*path, "params"),
            f"`node_list` of [service.{plan.name}] differs from the nodes that run services",
            "the agent compares the GTIDs of these nodes, and may never choose one to promote",
            f'set node_list = "{" ".join(servers)}"',
        )
