"""No reader takes a failed or interrupted netlink dump for a complete table."""

import errno
import socket
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from watchdog.config.local.addresses import machine_addresses
from watchdog.shell.monitors import host_network
from watchdog.system import netlink


def end(kind=netlink.NLMSG_DONE, code=0, flags=0):
    return netlink.request(kind, flags, 1, netlink.ERROR.pack(-code))


INTERRUPTED = end(flags=netlink.NLM_F_DUMP_INTR)
FAILURES = {
    "refused": end(netlink.NLMSG_ERROR, errno.ENOBUFS),
    "midway": end(code=errno.ENOMEM),
    "interrupted": INTERRUPTED,
}


@pytest.fixture
def replies(monkeypatch):
    """The datagrams that the kernel sends. It repeats the last one."""
    queue = []
    kernel = SimpleNamespace(
        recv=lambda *_: queue.pop(0) if queue[1:] else queue[0],
        **dict.fromkeys(("send", "setsockopt", "settimeout"), lambda *_: None),
    )
    monkeypatch.setattr(socket, "socket", lambda *_: nullcontext(kernel))
    return queue


@pytest.mark.parametrize("failure", FAILURES)
@pytest.mark.parametrize("table", ["routes", "rules"])
def test_the_routing_is_unknown(replies, table, failure):
    failed = [FAILURES[failure]] * (host_network._DUMPS_MAX if failure == "interrupted" else 1)
    replies += [*failed, end()] if table == "routes" else [end(), *failed]
    assert host_network._dump(4) is None


def test_an_interrupted_table_is_read_again_from_its_start(replies):
    stale, current = (bytes([socket.AF_INET, prefix, 0, 0]) for prefix in (8, 24))
    for body, last in ((stale, INTERRUPTED), (current, end())):
        replies.append(netlink.request(host_network.GET_ROUTE, 0, 1, body) + last)
    assert host_network.dump_table(host_network.GET_ROUTE, socket.AF_INET) == (current,)


@pytest.mark.parametrize(
    ("kind", "code"),
    [(netlink.NLMSG_ERROR, errno.EOPNOTSUPP), (netlink.NLMSG_DONE, errno.EAFNOSUPPORT)],
)
def test_a_kernel_without_policy_routing_has_no_rules(replies, kind, code):
    replies += [end(), end(kind, code)]
    assert host_network._dump(4) == ((), ())


@pytest.mark.parametrize("failure", ["refused", "midway"])
def test_the_addresses_are_unknown(replies, failure):
    replies.append(FAILURES[failure])
    with pytest.raises(OSError, match=r"refused|memory"):
        machine_addresses()


@pytest.mark.parametrize("last", [end(), INTERRUPTED], ids=["once", "always"])
def test_an_interrupted_list_of_addresses_is_read_again(replies, last):
    body = bytes(netlink.ADDRESS.size) + netlink.attribute(netlink.IFA_LOCAL, bytes([10, 0, 0, 1]))
    replies += [INTERRUPTED, netlink.request(netlink.RTM_NEWADDR, 0, 1, body) + last, INTERRUPTED]
    assert machine_addresses() == {"10.0.0.1"}
