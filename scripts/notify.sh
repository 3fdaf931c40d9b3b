#!/bin/sh
# state_change hook that sends every change of state to a web address: a POST whose body is the JSON
# object that the hook gets on stdin.
#
#   state_change = ["/opt/quorumdog/share/scripts/notify.sh", "https://example.org/hook"]
#
# Every local user can read a command line. If the URL contains a secret, put it into a file that
# only the hook's user can read, and pass the absolute path of that file instead.
#
# Needs curl or GNU wget. Only a 2xx status is a success; redirects are not followed. After a
# failure, an error is logged and the event is not retried.
set -eu

[ $# -eq 1 ] || {
    echo "usage: notify.sh URL|/FILE   (the event on stdin)" >&2
    exit 2
}

case $1 in
    /*) url=$(head -n 1 "$1") ;;
    *) url=$1 ;;
esac
body=$(cat)

# Both programs get the URL on stdin.
if command -v curl > /dev/null 2>&1; then
    status=$(printf '%s\n' "$url" | sed 's/[\\"]/\\&/g; s/.*/url = "&"/' |
        curl --config - --globoff --silent --show-error --max-time 5 --output /dev/null \
            --write-out '%{http_code}' --header 'Content-Type: application/json' --data-raw "$body")
elif command -v wget > /dev/null 2>&1; then
    status=$(printf '%s\n' "$url" |
        wget --input-file=- --quiet --server-response --max-redirect=0 --tries=1 --timeout=5 \
            --output-document=/dev/null --header='Content-Type: application/json' \
            --post-data="$body" 2>&1 | sed -n 's|^ *HTTP/[^ ]* \([0-9]*\).*|\1|p' | tail -n 1)
else
    echo "notify.sh: neither curl nor wget is installed" >&2
    exit 1
fi
case $status in
    2??) exit 0 ;;
esac
echo "notify.sh: the event was not delivered (HTTP status: ${status:-none}); check the URL" >&2
exit 1
