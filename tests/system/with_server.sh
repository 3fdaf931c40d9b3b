#!/bin/sh
# Usage: with_server.sh SERVER-VERSION COMMAND...
# Installs that server unless it is there already, and runs the command with it. For the command
# alone, its programs are in /usr/local/sbin, where both the tests and the agents look first.
set -eu

server=$1
version=${server#*-}
shift
# Outside of the checkout, which the servers' users may not be able to read.
prefix=/var/cache/quorumdog-tests/$server
programs=$prefix/programs

fail() {
    echo "with_server.sh: cannot install $server. $1" >&2
    exit 1
}

from_conda() {
    command -v micromamba >/dev/null || fail "Install micromamba, then try again."
    micromamba create -q -y --prefix "$prefix" --override-channels -c conda-forge "$@"
    mkdir "$programs"
    ln -s "$prefix/bin/${server%-*}"* "$programs"
}

# from_debian RELEASE PACKAGE: the programs use the libraries of that release, including libc.
from_debian() {
    mmdebstrap --quiet --variant=extract --include="$2" "$1" "$prefix"
    mkdir "$programs"
    loader=$(find "$prefix" -type f -name 'ld-linux*.so.*')
    libraries=${loader%/*}:$prefix/usr/lib/$(basename "${loader%/*}")
    for file in "$prefix"/usr/*bin/mariadb* "$prefix"/usr/*bin/my* "$prefix"/usr/bin/resolveip \
        "$prefix"/usr/bin/redis-* "$prefix"/usr/bin/valkey-*; do
        [ -e "$file" ] || continue
        ln -s "$file" "$programs"
        if [ -L "$file" ]; then
            continue
        elif patchelf --print-interpreter "$file" >/dev/null 2>&1; then
            patchelf --set-interpreter "$loader" --force-rpath --set-rpath "$libraries" "$file"
        fi
    done
}

# Without its base directory, MariaDB would load the messages and plug-ins of the host's version.
relocate_mariadb() {
    for program in sbin/mariadbd sbin/mysqld bin/mariadb-install-db; do
        rm -f "$programs/${program#*/}"
        printf '#!/bin/sh\nexec %s "$@" --basedir=%s\n' "$prefix/usr/$program" "$prefix/usr" \
            >"$programs/${program#*/}"
        chmod +x "$programs/${program#*/}"
    done
}

case $server in
*[!a-z0-9.-]*) fail "Name a server and its version, such as redis-6.2." ;;
redis-[0-9]* | valkey-[0-9]* | mysql-[0-9]* | mariadb-10.11 | mariadb-11.8) ;;
*) fail "Use redis-VERSION, valkey-VERSION, mysql-VERSION, mariadb-10.11 or mariadb-11.8." ;;
esac

[ -e "$prefix/.complete" ] || (
    echo "Installing $server in $prefix"
    umask 022
    rm -rf "$prefix"
    mkdir -p "${prefix%/*}"
    case $server in
    redis-7.0) from_debian bookworm redis-server ;;
    valkey-8.1) from_debian trixie valkey-server ;;
    mariadb-10.11) from_debian bookworm mariadb-server ;;
    mariadb-11.8) from_debian trixie mariadb-server ;;
    mysql-*) from_conda "mysql-server=$version" "mysql-client=$version" ;;
    *) from_conda "${server%-*}-server=$version" ;;
    esac
    case $server in
    mariadb-*) relocate_mariadb ;;
    valkey-*)
        for file in "$programs"/valkey-*; do
            ln -s "$file" "$programs/redis-${file##*/valkey-}"
        done
        ;;
    esac
    touch "$prefix/.complete"
)

export SERVER="$server" PATH="/usr/local/sbin:$PATH"
# shellcheck disable=SC2016 # for the inner shell
exec unshare --mount sh -c 'mount --bind "$0" /usr/local/sbin && exec "$@"' "$programs" "$@"
