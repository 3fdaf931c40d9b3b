#!/bin/sh
# DRBD's fence-peer handler. It leaves a request beside the link through which it was called, and
# waits until the service runner has renamed that; see watchdog/resources/services/drbd_watch.py.
#
# A primary calls it only once, so it waits for as long as the writes are suspended. Otherwise it
# gives up after 5 s: the link is back, or this is a promotion, which the agent repeats.
PATH=$PATH:/usr/local/sbin
PEER_IS_OUTDATED=4
read -r token </proc/sys/kernel/random/uuid || exit 1
request=${0%/*}/${DRBD_RESOURCE:?only DRBD calls this handler}/$token
trap 'rm -f "$request.waiting" "$request.granted"' EXIT

while :; do
    true >"$request.waiting"
    polls=0
    while [ $((polls += 1)) -le 100 ]; do
        sleep 0.05
        [ -e "$request.granted" ] && exit $PEER_IS_OUTDATED
    done
    case $(drbdsetup events2 --now "$DRBD_RESOURCE") in
    *" suspended:no"[!-]* | "exists -" | "") [ -e "$request.granted" ] || exit 1 ;;
    esac
done
