#!/bin/sh
# Usage: prerequisites.sh [--optional] PYTHON GROUP...   (the groups are listed in the `case` below)
# Checks the system packages of each group. If it may install packages with apt, it installs missing
# ones and prints their names. Otherwise it prints the command to run, and fails. With --optional,
# it succeeds without them: the caller then reports what it has to leave out.
set -eu

PATH=$PATH:/usr/sbin:/sbin
is_optional=
if [ "$1" = --optional ]; then
    is_optional=yes
    shift
fi
python=$1
shift
missing=

need() { # need COMMAND PACKAGE
    command -v "$1" >/dev/null 2>&1 || missing="$missing $2"
}

need_strip() { # for this machine, and for the architecture of `make deb ARCH=...`
    need strip binutils
    case ${ARCH:-} in
    "$(uname -m)") ;;
    arm64 | aarch64) need aarch64-linux-gnu-strip binutils-aarch64-linux-gnu ;;
    amd64 | x86_64) need x86_64-linux-gnu-strip binutils-x86-64-linux-gnu ;;
    esac
}

need_agent() { # need_agent FILE PACKAGE: Ubuntu splits each of Debian's packages of agents in two
    if grep -qsE '^ID(_LIKE)?=.*ubuntu' /etc/os-release; then
        need "$1" "$2-base $2-extra"
    else
        need "$1" "$2"
    fi
}

for group in "$@"; do
    case $group in
    venv)
        if ! command -v "$python" >/dev/null 2>&1; then
            missing="$missing python3 python3-venv"
        elif ! "$python" -c 'import ensurepip, venv' 2>/dev/null; then
            missing="$missing python3-venv"
        fi
        ;;
    deb)
        need dpkg-deb dpkg
        need_strip
        ;;
    rpm)
        need rpmbuild rpm
        need_strip
        ;;
    packages)
        need mmdebstrap mmdebstrap
        need lintian lintian
        need rpmlint rpmlint
        need ansible-playbook ansible-core
        need buildah buildah
        need crun crun
        [ -e /usr/share/keyrings/debian-archive-keyring.gpg ] ||
            missing="$missing debian-archive-keyring"
        ;;
    check)
        need shellcheck shellcheck
        ;;
    agents)
        need_agent /usr/lib/ocf/resource.d/heartbeat/redis resource-agents
        need_agent /usr/sbin/fence_ipmilan fence-agents
        need ipmitool ipmitool
        need ipmi_sim openipmi
        ;;
    network)
        need ip iproute2
        need nft nftables
        ;;
    system)
        need arping iputils-arping
        need unshare util-linux
        need systemd-analyze systemd
        need ping iputils-ping
        need ps procps
        need git git
        need openssl openssl
        need curl curl
        need wget wget
        need groff groff-base
        need zsh zsh
        need fish fish
        # The nemesis uses these to break disks and wall clocks.
        need mkfs.ext4 e2fsprogs
        need mount mount
        set -- /usr/lib/*/faketime/libfaketime.so.1
        [ -e "$1" ] || missing="$missing libfaketime"
        # Programs that lifecheck, the control socket and the health port are tested with.
        need /usr/sbin/wd_cli pgpool2
        need /usr/sbin/keepalived keepalived
        need /usr/sbin/nginx nginx
        need redis-server redis-server
        need /usr/sbin/mariadbd mariadb-server
        need haproxy haproxy
        need gunicorn gunicorn
        need_agent /usr/lib/ocf/resource.d/heartbeat/redis resource-agents
        need modprobe kmod # its agent Filesystem needs these two
        need fuser psmisc
        need /usr/lib/ocf/resource.d/linbit/drbd drbd-utils
        need_agent /usr/sbin/fence_scsi fence-agents
        need promtool prometheus
        need /usr/sbin/pgbouncer pgbouncer
        need pgbackrest pgbackrest
        # The address providers, which must also work with the distribution's libraries.
        need /usr/sbin/knotd knot
        need kdig knot-dnsutils
        need /usr/sbin/named bind9
        for library in botocore:botocore dns:dnspython hcloud:hcloud; do
            [ -d "/usr/lib/python3/dist-packages/${library%:*}" ] ||
                missing="$missing python3-${library#*:}"
        done
        set -- /usr/lib/postgresql/*/bin/postgres
        [ -x "$1" ] || missing="$missing postgresql"
        ;;
    bgp)
        need /usr/sbin/bird bird2
        need /usr/lib/frr/bgpd frr
        ;;
    servers)
        need mmdebstrap mmdebstrap
        need patchelf patchelf
        [ -e /usr/share/keyrings/debian-archive-keyring.gpg ] ||
            missing="$missing debian-archive-keyring"
        ;;
    services)
        # For `make boot`, and `make nemesis ARGS="--service NAME"`.
        need /usr/sbin/mariadbd mariadb-server
        need bc bc
        need /usr/sbin/conntrackd conntrackd
        need socat socat
        need dbus-daemon dbus
        set -- /usr/lib/*/security/pam_systemd.so
        [ -e "$1" ] || missing="$missing libpam-systemd"
        ;;
    kernels)
        need qemu-system-x86_64 qemu-system-x86
        need qemu-system-aarch64 qemu-system-arm
        need cpio cpio
        need modprobe kmod
        need ping iputils-ping
        need setpriv util-linux
        [ -e /usr/share/keyrings/debian-archive-keyring.gpg ] ||
            missing="$missing debian-archive-keyring"
        ;;
    guests)
        need mmdebstrap mmdebstrap
        need mkfs.ext4 e2fsprogs
        need systemctl systemd
        need patchelf patchelf
        need ssh openssh-client
        ;;
    peers)
        # Programs that `make bench` compares quorumdog with.
        need /usr/sbin/keepalived keepalived
        need /usr/sbin/corosync corosync
        need /usr/sbin/pacemakerd pacemaker
        need /usr/sbin/crm_mon pacemaker-cli-utils
        need_agent /usr/lib/ocf/resource.d/heartbeat/IPaddr2 resource-agents
        need /usr/sbin/pgpool pgpool2
        /usr/bin/python3 -c 'import ensurepip' 2>/dev/null || missing="$missing python3-venv"
        need etcd etcd-server
        need curl curl
        ;;
    *)
        echo "prerequisites.sh: unknown group: $group" >&2
        exit 2
        ;;
    esac
done

give_up() { # give_up LINE...
    [ -z "$is_optional" ] || exit 0
    printf '%s\n' "$@" >&2
    exit 1
}

if [ -n "$missing" ]; then
    # shellcheck disable=SC2086 # a list of words
    set -- $missing
    command -v apt-get >/dev/null 2>&1 ||
        give_up "Missing on this system (names are Debian's): $*. Install them, then try again."
    [ -w /var/lib/dpkg ] ||
        give_up "Missing system packages. Run this, then try again:" "    sudo apt install $*"
    umask 022
    echo "Installing system packages: $*"
    export DEBIAN_FRONTEND=noninteractive
    policy=/usr/sbin/policy-rc.d
    if [ ! -e "$policy" ]; then
        # The tests start servers themselves; the packages must not start any.
        printf '#!/bin/sh\nexit 101\n' >"$policy"
        chmod 755 "$policy"
        trap 'rm -f "$policy"' EXIT
        trap 'exit 130' INT TERM HUP
    fi
    { apt-get update -qq && apt-get install -y -qq --no-install-recommends "$@" >/dev/null; } ||
        give_up "apt could not install these packages: $*. Install them, then try again."
    case " $* " in *" pacemaker "*) set -- "$@" logd ;; esac # pacemaker installs logd
    case " $* " in *" bind9 "*) set -- "$@" named ;; esac
    case " $* " in *" etcd-server "*) set -- "$@" etcd ;; esac
    case " $* " in *" mariadb-server "*) set -- "$@" mariadb ;; esac
    case " $* " in *" ipmitool "*) set -- "$@" ipmievd ;; esac
    case " $* " in *" bird2 "*) set -- "$@" bird ;; esac
    case " $* " in *" drbd-utils "*) set -- "$@" drbd ;; esac
    for unit in keepalived corosync pacemaker logd etcd openipmi ipmievd pgbouncer mariadb \
        bird frr knot named drbd conntrackd; do
        # They must not start at the next boot either: tests and benchmarks run their own.
        case " $* " in
        *" $unit "*) systemctl disable --no-reload "$unit" >/dev/null 2>&1 || true ;;
        esac
    done
fi

if ! "$python" -c 'import sys; sys.exit(sys.version_info < (3, 11))'; then
    echo "$python is $("$python" -V 2>&1); quorumdog needs Python 3.11 or newer." >&2
    echo "Install one, then: make PYTHON=python3.15 ..." >&2
    exit 1
fi
