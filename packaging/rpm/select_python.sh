#!/bin/sh
# Links the package's bin/python to an interpreter for which the package has libraries. On RHEL 9,
# /usr/bin/python3 is too old. It is preferred where it fits, because it survives a system upgrade.
set -eu

home=/usr/lib/quorumdog
for python in /usr/bin/python3 /usr/bin/python3.[1-9][0-9]; do
    version=$("$python" -I -c 'import sys; print(sys.version_info.minor)' 2>/dev/null) || continue
    if [ -d "$home/lib/python3.$version" ]; then
        exec ln -sfn "$python" "$home/bin/python"
    fi
done
echo "quorumdog: no supported Python is in /usr/bin; install one, then reinstall quorumdog" >&2
exit 1
