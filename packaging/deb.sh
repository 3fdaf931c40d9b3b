#!/bin/sh
# Usage: deb.sh PYTHON   (`make deb`, from the checkout; VERSIONS, LIBRARIES, DEB_DIR are for tests)
# Builds ./quorumdog_VERSION_ARCHITECTURE.deb, one package for all supported versions of Python:
# pure Python files exist once, and compiled modules have the version in their names. Debian 12 has
# no pydantic 2, and Debian 12 and 13 have no aiohttp that is new enough. So the package contains
# all libraries of requirements.lock, and its installation needs no network.
set -eu
umask 022
. packaging/parts.sh
home=/usr/lib/quorumdog
libexec=$home/libexec
share=/usr/share/quorumdog

# licence METADATA: print the licence that a library declares in its metadata
licence() {
    sed -n 's/^License-Expression: //p; s/^License: //p' "$1" | head -n 1
}

python=$1
architecture=$(dpkg --print-architecture)
case $architecture in
amd64) machine=x86_64 ;;
arm64) machine=aarch64 ;;
*)
    echo "make deb: some libraries have no compiled packages for $architecture." >&2
    echo "    do: make install, on the machine itself; it compiles them" >&2
    exit 1
    ;;
esac
glibc_max=28 # Debian 12 has 2.36
classifiers=$(sed -n 's/.*"Programming Language :: Python :: \(3\.[0-9]*\)".*/\1/p' pyproject.toml)
versions=${VERSIONS:-$classifiers}
first=${versions%%[!0-9.]*}
last=${versions##*[!0-9.]}
number=$(sed -n 's/^__version__ = "\(.*\)"$/\1/p' watchdog/__init__.py)

# Each commit gets a higher version than the one before, and so does each build of local changes.
if stamp=$(git log -1 --format=%ct 2>/dev/null); then
    git diff --quiet HEAD || stamp=$(date +%s)
    number="$number+$(date -u -d "@$stamp" +%Y%m%d.%H%M%S)"
else
    stamp=$(date +%s)
fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 1' INT TERM
root=$work/root
site=$root$home/lib/site-packages
mkdir -p "$site" "$root$home/bin" "$root$libexec" "$root$share" "$root/usr/bin" "$root/DEBIAN"

# fetch VERSION DIRECTORY: install all of requirements.lock, compiled for that Python version
fetch() {
    echo "Fetching the libraries for Python $1"
    [ -d "$work/pip" ] || "$python" -m venv "$work/pip"
    platforms="--platform manylinux2014_$machine"
    for minor in $(seq 17 $glibc_max); do
        platforms="$platforms --platform manylinux_2_${minor}_$machine"
    done
    # shellcheck disable=SC2086 # a list of options
    "$work/pip/bin/python" -m pip --disable-pip-version-check install -q --no-compile --no-deps \
        --require-hashes --only-binary :all: --implementation cp --python-version "$1" \
        $platforms --target "$2" -r requirements.lock
    rm -rf "${2:?}/bin"
    find "$2" -name '*.so' -exec strip --strip-unneeded {} + -exec chmod 0644 {} +
}

# The libraries are kept between builds until requirements.lock changes.
lock=$(sha256sum requirements.lock | cut -c 1-12)
libraries=${LIBRARIES:-build/libraries/$machine-$lock}
for version in $versions; do
    if [ ! -d "$libraries/$version" ]; then
        fetch "$version" "$work/$version"
        mkdir -p "$libraries"
        mv "$work/$version" "$libraries/$version"
    fi
    cp -R --no-clobber "$libraries/$version/." "$site/"
    # A virtual environment that works with each of these versions as /usr/bin/python3.
    mkdir -p "$root$home/lib/python$version"
    ln -s ../site-packages "$root$home/lib/python$version/site-packages"
done
find "$site" -name __pycache__ -prune -exec rm -rf {} +
# These lists of files are invalid once the versions are merged.
rm -f "$site"/*.dist-info/RECORD "$site"/*.dist-info/INSTALLER "$site"/*.dist-info/REQUESTED

echo "Building"
printf 'home = /usr/bin\ninclude-system-site-packages = false\n' >"$root$home/pyvenv.cfg"
ln -s ../../../bin/python3 "$root$home/bin/python"
copy_code "$site" "$root$home/bin"
ln -s ../lib/quorumdog/bin/quorumdog "$root/usr/bin/quorumdog"
install -m 0644 packaging/clear_vips.py "$root$libexec/"
copy_share "$root$share"
copy_units "$root"
grep -rlIF /opt/quorumdog "$root/usr/share" "$root/usr/lib/systemd" | while IFS= read -r file; do
    case $file in */docs/install.md) ;; *) relocate "$file" ;; esac # it compares both layouts
done

documents=$root/usr/share/doc/quorumdog
mkdir -p "$documents" "$root/etc/needrestart/conf.d"
install -m 0644 packaging/debian/needrestart.conf "$root/etc/needrestart/conf.d/quorumdog.conf"
{
    cat LICENSE
    printf '\nThe libraries in %s have licences of their own,\n' "$home/lib/site-packages"
    printf 'whose texts are in the folder after each name (Apache-2.0 also in\n'
    printf '/usr/share/common-licenses/Apache-2.0):\n\n'
    (cd "$site" && for library in *.dist-info; do
        printf '%s (%s)\n' "$library/licenses" "$(licence "$library/METADATA")"
    done)
} >"$documents/copyright"
maintainer=$(sed -n 's/^Maintainer: //p' packaging/debian/control)
gzip -9n >"$documents/changelog.gz" <<END
quorumdog ($number) unstable; urgency=medium

  * $share/CHANGELOG.md has what an operator notices.

 -- $maintainer  $(date -u -R -d "@$stamp")
END

for script in preinst postinst prerm postrm; do
    install -m 0755 "packaging/debian/$script" "$root/DEBIAN/"
done
install -m 0644 packaging/debian/triggers "$root/DEBIAN/"
(cd "$root" && find etc -type f -printf '/%p\n') >"$root/DEBIAN/conffiles"
(cd "$root" && find usr -type f -print0 | sort -z | xargs -0 md5sum) >"$root/DEBIAN/md5sums"
sed -e "s/@version@/$number/; s/@architecture@/$architecture/; s/@glibc@/2.$glibc_max/" \
    -e "s/@first@/$first/; s/@last@/3.$((${last#3.} + 1))/" \
    -e "s/@size@/$(du -sk --apparent-size "$root" | cut -f 1)/" \
    packaging/debian/control >"$root/DEBIAN/control"

export SOURCE_DATE_EPOCH="$stamp"
find "$root" -newermt "@$stamp" -exec touch -h -d "@$stamp" {} +
folder=${DEB_DIR:-.}
rm -f "$folder"/quorumdog_*.deb
# Level 1: 12 MB in 5 s of CPU time; the default gives 9 MB in 26 s.
dpkg-deb --root-owner-group -Zxz -z1 --build "$root" \
    "$folder/quorumdog_${number}_$architecture.deb" >/dev/null
echo "Built $(ls "$folder"/quorumdog_*.deb). Next, on each machine:"
echo "    apt install ./quorumdog_*.deb"
