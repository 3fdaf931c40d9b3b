#!/bin/sh
# Runs several hooks as one: in the given order for an escalation, in reverse for a de-escalation.
#
#   escalation = ["/opt/quorumdog/share/scripts/chain.sh",
#                 "/opt/quorumdog/share/scripts/vip.sh 10.0.0.100/24 eth0",
#                 "/opt/quorumdog/share/scripts/service.sh systemd myservice"]
#
# Each argument is a command; its words are separated by blanks, without quoting or expansion. An
# escalation stops at the first failure. A de-escalation continues, so that as much as possible is
# stopped, and fails at the end. After half of the hook's time, vip.sh runs without waiting for its
# turn: the hook may be killed before that, and two nodes would then have the address. A copy of
# vip.sh must keep that name. The daemon kills what is left of the timer when the hook exits.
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

run_if_overdue() {
    half_ms=$((${QUORUMDOG_DEADLINE_MS:-500} / 2))
    fraction=$((1000 + half_ms % 1000))
    sleep "$((half_ms / 1000)).${fraction#1}"
    $1 || true # the regular run reports a failure
    # Stay until killed, so that no other process can get this pid.
    exec sleep "$((half_ms / 1000 + 2))"
}

if [ "${QUORUMDOG_EVENT:-}" = de_escalation ]; then
    failed=0 timers=''
    for command in "$@"; do
        case /$command in */vip.sh\ *)
            run_if_overdue "$command" > /dev/null 2>&1 &
            timers="$timers $!"
            ;;
        esac
    done
    backwards "$@"
    for timer in $timers; do
        kill "$timer" 2> /dev/null || true
    done
    exit "$failed"
fi
for command in "$@"; do
    run_one "$command"
done
