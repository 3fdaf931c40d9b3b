#!/bin/sh
# Runs several hooks as one: in the given order for an escalation, in reverse for a de-escalation.
#
#   escalation = ["/opt/quorumdog/share/scripts/chain.sh",
#                 "/opt/quorumdog/share/scripts/vip.sh 10.0.0.100/24 eth0",
#                 "/opt/quorumdog/share/scripts/service.sh systemd myservice"]
#
# Each argument is a command; its words are separated by blanks, without quoting or expansion. An
# escalation stops at the first failure. A de-escalation continues, so that as much as possible is
# stopped, and fails at the end.
set -euf

[ $# -ge 1 ] || {
    echo "usage: chain.sh 'COMMAND ARG...'..." >&2
    exit 2
}

event=$(cat)

run_one() {
    # shellcheck disable=SC2086  # the words must be split here
    printf '%s\n' "$event" | $1
}

after_first() {
    shift
    backwards "$@"
}

backwards() { # $1 is still the same after the call: functions have their own arguments
    [ $# -le 1 ] || after_first "$@"
    run_one "$1" || failed=$?
}

if [ "${QUORUMDOG_EVENT:-}" = de_escalation ]; then
    failed=0
    backwards "$@"
    exit "$failed"
fi
for command in "$@"; do
    run_one "$command"
done
