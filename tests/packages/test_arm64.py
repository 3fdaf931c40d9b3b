"""The arm64 package fails over on an emulated machine, under its systemd unit.

System call numbers, structure layouts and the page size depend on the architecture, so this boots a
real arm64 kernel. Like a Raspberry Pi 5, the machine has a Cortex-A76 and pages of 16 KiB.
"""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.kernels.kernel import emulate
from tests.packages.systems import archive, unpack
from tests.support import REPOSITORY

QEMU = (
    *("qemu-system-aarch64", "-machine", "virt", "-cpu", "cortex-a76"),
    *("-append", "console=ttyAMA0 loglevel=1 panic=1 cryptomgr.notests"),
)
INCLUDE = (
    "systemd,iproute2,iputils-ping,python3,passwd,libstdc++6,kmod,mount,busybox-static,"
    "linux-image-arm64-16k"
)
# The host cannot run the scripts of these packages, so they are only unpacked.
FOREIGN = "--variant=extract", "--architectures=arm64", "--include=?essential"
FIRST_PROCESS = """
export PATH=/usr/sbin:/usr/bin
cp /usr/share/base-passwd/passwd.master /etc/passwd
cp /usr/share/base-passwd/group.master /etc/group
systemd-machine-id-setup
mkdir -p /etc/systemd/system/service.d
cat >/etc/systemd/system/service.d/test.conf <<END
[Unit]
DefaultDependencies=no
[Service]
StandardOutput=append:/run/%p-%i.log
END
cat >/etc/systemd/system/test.service <<END
[Service]
ExecStart=sh -c 'sh /arm64_guest.sh >/dev/console 2>&1; busybox poweroff -f'
END
exec /usr/lib/systemd/systemd --unit=test.service --show-status=no
"""


def run(*words):
    subprocess.run(words, cwd=REPOSITORY, check=True)


@pytest.fixture
def root(tmp_path):
    """Debian 13 for arm64, with the package file and the guest's script in its top directory."""
    _, native = unpack("trixie", tmp_path)
    root = native / "arm64"
    root.mkdir()
    run("tar", "-C", root, "-xf", archive("trixie", INCLUDE, *FOREIGN))
    run("make", "-s", "deb", "ARCH=arm64", f"DEB_DIR={root}")
    shutil.copy(Path(__file__).with_name("arm64_guest.sh"), root)
    # Bytecode is portable, and compiling it on the emulated CPU would take many minutes.
    run("dpkg-deb", "-x", *root.glob("*.deb"), root)
    code = "/arm64/usr/lib/python3.13", "/arm64/usr/lib/quorumdog/lib/site-packages"
    run("chroot", native, "/usr/bin/python3", "-m", "compileall", "-q", *code)
    return root


def test_the_arm64_package_installs_and_fails_over(root):
    results = []
    for line in emulate(QEMU, root, root, FIRST_PROCESS):
        print(line, flush=True)
        if line.startswith("RESULT "):
            results.append(line.removeprefix("RESULT "))
    assert results == [
        "aarch64 with pages of 16384 bytes",
        "a serves both VIPs",
        "b serves both VIPs",
        "the gate blocks the VIPs of a frozen node",
        "the exit tracepoint reports a process",
    ]
