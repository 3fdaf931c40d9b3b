#!/bin/sh
# Usage: rpm.sh PYTHON   (`make rpm`, from the checkout; RPM_DIR and RPM_RELEASE are for tests)
# Builds ./quorumdog-VERSION-1.ARCHITECTURE.rpm from the files of tree.sh.
set -eu
. packaging/tree.sh

install -m 0755 packaging/rpm/select_python.sh "$root$libexec/"
pythons=
for version in $versions; do
    pythons="${pythons:+$pythons or }/usr/bin/python$version"
done

mkdir "$work/rpm"
rpmbuild -bb --quiet --target "$machine" --buildroot "$work/rpm/root" \
    --define "_topdir $work/rpm" --define "_rpmdir $work/rpm" --define "checkout $PWD" \
    --define "tree $root" --define "number $number" --define "build_number ${RPM_RELEASE:-1}" \
    --define "pythons $pythons" --define "glibc 2.$glibc_max" \
    --define "day $(LC_ALL=C date -u -d "@$stamp" '+%a %b %d %Y')" \
    packaging/rpm/quorumdog.spec >/dev/null
folder=${RPM_DIR:-.}
rm -f "$folder"/quorumdog-*.rpm
mv "$work/rpm/$machine"/*.rpm "$folder/"
echo "Built $(ls "$folder"/quorumdog-*.rpm). Next, on each machine:"
echo "    dnf install ./quorumdog-*.rpm"
