#!/bin/sh
# Escalation hook that makes a cloud route an address (a floating, reserved or elastic IP) to this
# machine: it calls the cloud's API, then polls until the address has moved.
#
# Prefer an [external.NAME] table (docs/cloud.md). This hook runs only once: if a delayed request of
# the former coordinator takes the address away afterwards, nothing corrects or reports that. And if
# the API is down during a failover, the hook fails on one node after the other.
#
#   escalation         = ["/opt/quorumdog/share/scripts/cloud_address.sh", "/etc/quorumdog/cloud"]
#   escalation_timeout = "60s"
#
# The file is a shell script, differs from node to node, and must be readable only by root (chmod
# 600):
#
#   TOKEN='secret of the API'
#   MOVE_URL='https://api.hetzner.cloud/v1/floating_ips/4711/actions/assign'
#   MOVE_BODY='{"server": 42}'                        # 42 is this machine
#   PLACE_URL='https://api.hetzner.cloud/v1/floating_ips/4711'
#   PLACE_HERE='"server": 42,'                        # part of the answer if the address is here
#
# If the answer shows that a move is in progress, set PLACE_BUSY to that part, and the hook waits
# for the move. The default fits DigitalOcean. Hetzner's answer has no such part.
#
# Needs curl. It is idempotent. docs/hooks.md describes the rest of the configuration.
set -eu

PAUSE=2   # seconds between two requests
RETRY=5   # request the move again after this many checks
PLACE_BUSY='"locked": true'

[ $# -eq 1 ] || {
    echo "usage: cloud_address.sh FILE" >&2
    exit 2
}
case ${QUORUMDOG_EVENT:-} in
    escalation) ;;
    de_escalation) exit 0 ;; # the next coordinator will take the address
    *)
        echo "cloud_address.sh: QUORUMDOG_EVENT is '${QUORUMDOG_EVENT:-}'; it is a hook for" \
            "escalation and de_escalation" >&2
        exit 2
        ;;
esac
# shellcheck disable=SC1090
. "$1"

api() { # api ARGUMENT...: run curl; the secret is not visible in the process list
    printf 'header = "Authorization: Bearer %s"\n' "$TOKEN" |
        curl --silent --show-error --fail --max-time 10 --config - "$@"
}

strip_space() { # print stdin without white space, because APIs format JSON differently
    tr -d ' \t\r\n'
}

contains() { # contains TEXT PART
    printf %s "$1" | strip_space | grep -qF -- "$(printf %s "$2" | strip_space)"
}

is_here() {
    place=$(api "$PLACE_URL") && contains "$place" "$PLACE_HERE" &&
        { [ -z "$PLACE_BUSY" ] || ! contains "$place" "$PLACE_BUSY"; }
}

# The second check catches a late request of the former coordinator only within PAUSE seconds.
# Without success the hook is killed after escalation_timeout, and another node tries.
seen=0 misses=0
while [ "$seen" -lt 2 ]; do
    if is_here; then
        seen=$((seen + 1))
    else
        seen=0
        if [ $((misses % RETRY)) -eq 0 ]; then
            api --output /dev/null --header 'Content-Type: application/json' \
                --data "$MOVE_BODY" "$MOVE_URL" || true # curl has printed the reason
        fi
        misses=$((misses + 1))
    fi
    [ "$seen" -ge 2 ] || sleep "$PAUSE"
done
