#!/bin/sh
# Escalation and de-escalation hook that starts and stops a service.
#
#   service.sh systemd UNIT...                 systemctl start / stop
#   service.sh run PIDFILE COMMAND [ARG]...    runs the command in the background
#
# `run` stores pid and start time in PIDFILE, so that another process with the same pid is never
# mistaken for the service. To stop it, SIGTERM is sent, and SIGKILL after half of the hook's time.
# The hook is idempotent.
set -eu

usage() {
    echo "usage: service.sh systemd UNIT... | service.sh run PIDFILE COMMAND [ARG]..." >&2
    exit 2
}

# This starts no process, because a busy machine would spend the hook's time on that.
read_start() { # read_start PID: sets started to its start time; empty if it is gone or a zombie
    started='' stat=''
    # The name of a process may contain newlines.
    while read -r line; do stat=$line; done 2> /dev/null < "/proc/$1/stat" || return 0
    # shellcheck disable=SC2086  # the fields after the name must be split
    set -- ${stat##*) }
    [ "${1-}" = Z ] || started=${20-}
}

running() { # running PIDFILE: true if the process runs; sets pid
    pid='' start=''
    [ -r "$1" ] && read -r pid start < "$1" || return 1
    [ -n "$pid" ] && [ -n "$start" ] && read_start "$pid" && [ "$started" = "$start" ]
}

can_run() { # can_run COMMAND: a builtin or an executable file
    program=$(command -v "$1") || return 1
    case $program in */*) [ -x "$program" ] ;; esac
}

run_start() {
    file=$1
    shift
    running "$file" && return 0
    can_run "$1" || {
        echo "service.sh: cannot run $1: it does not exist or is not executable" >&2
        exit 1
    }
    "$@" < /dev/null > /dev/null 2>&1 &
    pid=$!
    read_start "$pid"
    echo "$pid $started" > "$file"
    # A command that rejects its arguments has usually exited by now.
    sleep 0.05
    running "$file" || {
        echo "service.sh: $1 ended at once" >&2
        exit 1
    }
}

run_stop() {
    running "$1" || {
        rm -f "$1"
        return 0
    }
    kill -TERM "$pid" 2> /dev/null || true
    steps=$((${QUORUMDOG_DEADLINE_MS:-500} / 2 / 20))
    while running "$1" && [ "$steps" -gt 0 ]; do
        sleep 0.02
        steps=$((steps - 1))
    done
    ! running "$1" || kill -KILL "$pid" 2> /dev/null || true
    steps=10
    while running "$1" && [ "$steps" -gt 0 ]; do
        sleep 0.01
        steps=$((steps - 1))
    done
    ! running "$1" && rm -f "$1"
}

[ $# -ge 2 ] || usage
kind=$1
shift
case $kind:${QUORUMDOG_EVENT:-} in
    systemd:escalation) systemctl start "$@" ;;
    systemd:de_escalation) systemctl stop "$@" ;;
    run:escalation)
        [ $# -ge 2 ] || usage
        run_start "$@"
        ;;
    run:de_escalation) run_stop "$1" ;;
    systemd:* | run:*)
        echo "service.sh: QUORUMDOG_EVENT is '${QUORUMDOG_EVENT:-}'; it is a hook for escalation" \
            "and de_escalation" >&2
        exit 2
        ;;
    *) usage ;;
esac
