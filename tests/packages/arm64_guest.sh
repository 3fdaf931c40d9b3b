#!/bin/sh
# Runs on the emulated machine of test_arm64.py, which expects the lines that begin with RESULT.
# Node a is in the initial network namespace, where the process connector works. Node b and the
# witness c have namespaces of their own, and c is also the client.
set -eux
trap 'cat /run/quorumdog-*.log' EXIT
vips="10.0.0.100 fd00::100"

eventually() {
    for _ in $(seq 60); do
        if "$@"; then return; fi
        sleep 1
    done
    return 1
}
answers() { ip netns exec c ping -q -c 1 -W 1 "$1" >/dev/null; }
is_silent() { ! answers "$1"; }
holds() { ip -n "$1" address | grep -q " $2/"; }
serves() {
    for vip in $vips; do
        eventually holds "$1" "$vip"
        eventually answers "$vip"
    done
    echo "RESULT $1 serves both VIPs"
}

echo "RESULT $(uname -m) with pages of $(getconf PAGESIZE) bytes"
dpkg --install --force-depends /quorumdog_*_arm64.deb # dpkg has no record of the unpacked system

ip netns attach a 1
ip link add eth0 address 02:00:00:00:00:01 type bridge
for node in b c; do
    ip netns add $node
    ip link add "to-$node" up master eth0 type veth peer name eth0 netns $node
done
quorumdog key gen /etc/quorumdog/authkey
number=0
for node in a b c; do
    number=$((number + 1))
    ip -n $node address add 10.0.0.$number/24 dev eth0
    ip -n $node address add fd00::$number/64 dev eth0 nodad
    ip -n $node link set eth0 up
    ip -n $node link set lo up
    sleep 1d &
    echo $! >/run/service-$node.pid
    mkdir /etc/quorumdog/$node /etc/systemd/system/quorumdog@$node.service.d
    cat >/etc/systemd/system/quorumdog@$node.service.d/node.conf <<END
[Service]
NetworkNamespacePath=/run/netns/$node
BindReadOnlyPaths=/run/service-$node.pid:/run/service.pid
END
    cat >/etc/quorumdog/$node/quorumdog.conf <<END
[cluster]
name = "arm"
authkey_file = "/etc/quorumdog/authkey"
data_dir = "/var/lib/quorumdog-$node"
run_dir = "/run/quorumdog-$node"
timing = "wan"
gate = "nft"
[nodes]
a = { address = "10.0.0.1", priority = 2 }
b = { address = "10.0.0.2", priority = 1 }
c = { address = "10.0.0.3", role = "witness" }
[vip]
four = { address = "10.0.0.100/24", interface = "eth0" }
six = { address = "fd00::100/64", interface = "eth0" }
[check.service]
pidfile = "/run/service.pid"
END
done
echo WatchdogSec=0 >>/etc/systemd/system/quorumdog@b.service.d/node.conf
touch /run/service.pid
systemctl daemon-reload
for node in a b c; do systemctl start quorumdog@$node; done
serves a
quorumdog --cluster a wait --healthy --timeout 60s
quorumdog --cluster a status --verbose
grep 'event=accelerators_opened.*process_connector' /run/quorumdog-a.log

kill -KILL "$(cat /run/service-a.pid)"
serves b
for vip in $vips; do
    if holds a "$vip"; then exit 1; fi
done
quorumdog --cluster a why

# Only the gate may silence b: systemd does not watch it, and its VIPs no longer expire.
systemctl stop quorumdog@a
# The sentinel has a second cgroup of that name.
find /sys/fs/cgroup -name quorumdog@b.service | while read -r group; do
    echo 1 >"$group/cgroup.freeze"
done
ip -n b address change 10.0.0.100/24 dev eth0 valid_lft forever preferred_lft forever
ip -n b address change fd00::100/64 dev eth0 valid_lft forever preferred_lft forever
for vip in $vips; do
    eventually is_silent "$vip"
    holds b "$vip"
done
answers 10.0.0.2
echo "RESULT the gate blocks the VIPs of a frozen node"

# These are the only system calls that quorumdog makes by number. The daemon does not get as far on
# this kernel, whose tracepoint lacks a field for the filter.
/usr/lib/quorumdog/bin/python -I <<'END'
import subprocess
from lifecheck.processes.accelerators import PerfRingBuffer
from watchdog.guardian.programs import privileged

read, ioctl = privileged._read, privileged.libc.ioctl
privileged.TRACEFS = ()
privileged._read = lambda fd, name: b"group_dead" if name == "format" else read(fd, name)
privileged.libc.ioctl = lambda fd, request, _: ioctl(fd, request, b"pid>1")
ring = PerfRingBuffer(*privileged.open_exit_tracepoint())
child = subprocess.Popen("true")
child.wait()
assert child.pid in ring.drain()
print("RESULT the exit tracepoint reports a process")
END
