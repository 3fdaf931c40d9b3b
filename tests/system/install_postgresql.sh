#!/bin/sh
# Usage: install_postgresql.sh DIRECTORY MAJOR
# Installs that version of PostgreSQL from conda-forge, unless it is there already.
# The tests use it with POSTGRESQL=DIRECTORY.
set -eu

prefix=$1/$2
[ ! -e "$prefix/.complete" ] || exit 0
command -v micromamba >/dev/null || {
    echo "postgresql.sh: cannot install PostgreSQL $2. Install micromamba, then try again." >&2
    exit 1
}
echo "Installing PostgreSQL $2 in $prefix"
umask 022 # the servers run as another user
rm -rf "$prefix"
micromamba create -q -y --prefix "$prefix" --override-channels -c conda-forge "postgresql=$2"
touch "$prefix/.complete"
