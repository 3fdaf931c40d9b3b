#!/bin/sh
# Escalation and de-escalation hook that adds and removes addresses with ip(8), for sites where
# quorumdog must not hold the VIP itself (no [vip] table).
#
#   escalation    = ["/opt/quorumdog/share/scripts/vip.sh", "10.0.0.100/24", "eth0"]
#   de_escalation = ["/opt/quorumdog/share/scripts/vip.sh", "10.0.0.100/24", "eth0"]
#
# Any number of ADDRESS/PREFIX INTERFACE pairs is allowed. The hook is idempotent.
set -eu

usage() {
    echo "usage: vip.sh ADDRESS/PREFIX INTERFACE [ADDRESS/PREFIX INTERFACE]..." >&2
    exit 2
}

has() { # has ADDRESS/PREFIX INTERFACE
    [ -n "$(ip -o address show dev "$2" to "${1%/*}" 2>/dev/null)" ]
}

# If the first IPv4 address of a subnet is deleted, the kernel deletes all others of that subnet
# too. The first one may be the VIP, so promote_secondaries is set to keep the others. If /proc/sys
# is read-only, netlink is used.
keep_others() { # keep_others INTERFACE
    setting=/proc/sys/net/ipv4/conf/$1/promote_secondaries
    now=1
    [ ! -r "$setting" ] || read -r now < "$setting" || true # the kernel writes no newline
    [ "$now" = 0 ] || return 0
    (echo 1 > "$setting") 2> /dev/null && return 0
    python3 -I - "$1" << 'END' || echo "vip.sh: set $setting to 1, or other addresses may go" >&2
import socket, struct, sys

def attribute(kind, value):
    return struct.pack("=HH", 4 + len(value), kind) + value

setting = attribute(20, struct.pack("=I", 1))  # linux/ip.h, IPV4_DEVCONF_PROMOTE_SECONDARIES
settings = attribute(26, attribute(socket.AF_INET, attribute(1, setting)))
body = struct.pack("=BxHiII", 0, 0, socket.if_nametoindex(sys.argv[1]), 0, 0) + settings
kernel = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE)
kernel.send(struct.pack("=IHHII", 16 + len(body), 19, 5, 1, 0) + body)  # RTM_SETLINK
sys.exit(struct.unpack_from("=i", kernel.recv(4096), 16)[0] != 0)
END
}

add() {
    has "$1" "$2" && return 0
    case $1 in
        # Deprecated, so that the kernel does not choose it as the source of outgoing connections.
        *:*) ip address add "$1" dev "$2" nodad preferred_lft 0 ;;
        *)
            ip address add "$1" dev "$2"
            keep_others "$2" # here, because the removal has less time
            ;;
    esac
}

# Unsolicited neighbour advertisements (RFC 4861, 7.2.6). A router must set its flag in them, or
# hosts delete their default route.
advertise() { # advertise ADDRESS INTERFACE
    python3 -I - "$1" "$2" << 'END' || echo "vip.sh: $1 is not announced; that needs python3" >&2
import socket, struct, sys

address, index = sys.argv[1], socket.if_nametoindex(sys.argv[2])
name = socket.if_indextoname(index)
link = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
link.bind((name, 0))
with open(f"/proc/sys/net/ipv6/conf/{name}/forwarding") as forwarding:
    flags = 0xA0 if int(forwarding.read()) else 0x20  # router and override, or only override
target = socket.inet_pton(socket.AF_INET6, address)
message = struct.pack("!B3xB3x16sBB6s", 136, flags, target, 2, 1, link.getsockname()[4])
icmp = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
icmp.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
icmp.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, 0)
icmp.bind((address, 0, 0, index))
for _ in range(3):
    icmp.sendto(message, ("ff02::1", 0, 0, index))
END
}

announce() {
    case $1 in
        *:*) advertise "${1%/*}" "$2" ;;
        *) # in the background, because arping waits for answers
            if command -v arping > /dev/null 2>&1; then
                arping -q -U -c 3 -I "$2" "${1%/*}" > /dev/null 2>&1 &
            fi
            ;;
    esac
}

remove() {
    if has "$1" "$2"; then
        keep_others "$2"
        ip address del "$1" dev "$2"
    fi
    # Check again, so that the exit code shows whether the address is really gone.
    ! has "$1" "$2"
}

if [ $# -lt 2 ] || [ $(($# % 2)) -ne 0 ]; then
    usage
fi
status=0
while [ $# -gt 0 ]; do
    case ${QUORUMDOG_EVENT:-} in
        escalation)
            add "$1" "$2"
            announce "$1" "$2"
            ;;
        de_escalation) remove "$1" "$2" || status=1 ;; # the other addresses must still be removed
        *)
            echo "vip.sh: QUORUMDOG_EVENT is '${QUORUMDOG_EVENT:-}'; it is a hook for escalation" \
                "and de_escalation" >&2
            exit 2
            ;;
    esac
    shift 2
done
exit "$status"
