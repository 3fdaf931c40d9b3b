"""`make install` and `make uninstall`, with DESTDIR and on an overlay of this machine.

Installing again is the upgrade, and keeps the configuration. Uninstalling keeps the data. The real
install runs in a mount namespace whose root is an overlay, so this machine does not change.
"""

import shutil
import stat
import subprocess
import sys
import sysconfig
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.staging import NOT_UNDER_MAKE, installing
from tests.conventions.test_docs import LINK
from tests.support import REPOSITORY

pytestmark = pytest.mark.host_network

SECONDS_MAX = 240
UNIT = "usr/lib/systemd/system/quorumdog.service"


ON_AN_OVERLAY = """
set -eu
mount -t overlay overlay -o lowerdir=/,upperdir=$1/upper,workdir=$1/work $1/root
mount --rbind /proc $1/root/proc
mount --rbind /dev $1/root/dev
exec chroot $1/root sh -c "cd $2 && $3"
"""
REAL_INSTALL = """
set -eu
make install >/tmp/first
test -x /usr/local/bin/quorumdog
test -x /usr/bin/quorumdog
test -s /etc/needrestart/conf.d/zz-quorumdog-local.conf
quorumdog --help >/dev/null
getent passwd quorumdog >/dev/null
stat -c '%a %U %G %n' /etc/quorumdog /var/lib/quorumdog
# What it says of units of other packages is no news.
systemd-analyze verify /usr/lib/systemd/system/quorumdog.service 2>&1 | grep quorumdog || true
echo '# mine' > /etc/quorumdog/quorumdog.conf
echo state > /var/lib/quorumdog/state
echo ledger > /var/lib/quorumdog/guardian.ledger
make install | grep restart
stat -c '%U %n' /var/lib/quorumdog/guardian.ledger
cat /etc/quorumdog/quorumdog.conf
make uninstall | grep Kept
test ! -e /opt/quorumdog
test ! -e /usr/local/bin/quorumdog
test ! -L /usr/bin/quorumdog
test ! -e /etc/needrestart/conf.d/zz-quorumdog-local.conf
test ! -e /usr/lib/systemd/system/quorumdog.service
cat /var/lib/quorumdog/state
make uninstall PURGE=1
test ! -e /etc/quorumdog
test ! -e /var/lib/quorumdog
! getent passwd quorumdog
"""


PACKAGE = """
set -eu
install -D /dev/null /opt/quorumdog/bin/quorumdog
if dpkg --install $1 2>&1 | tee /tmp/refused | grep -q 'Setting up'; then exit 1; fi
grep -o 'rm -r /opt/quorumdog /usr/local/bin/quorumdog' /tmp/refused
rm -r /opt/quorumdog
dpkg --install $1 | grep 'nothing runs yet'
dpkg --verify quorumdog
test -s /etc/needrestart/conf.d/zz-quorumdog.conf
test -e /usr/share/zsh/vendor-completions/_quorumdog
quorumdog --version >/dev/null
stat -c '%a %U %G %n' /etc/quorumdog /var/lib/quorumdog
quorumdog init --nodes a=10.0.0.1,b=10.0.0.2,c=10.0.0.3 --vip 10.0.0.9/24@eth0 >/tmp/init
grep systemctl /tmp/init
if make install 2>/tmp/refused; then exit 1; fi
grep -o 'apt remove quorumdog' /tmp/refused
echo state > /var/lib/quorumdog/state
dpkg --install $1 >/dev/null
dpkg --remove quorumdog >/dev/null
test ! -e /usr/lib/quorumdog
test ! -e /usr/bin/quorumdog
cat /var/lib/quorumdog/state
grep -c nodes /etc/quorumdog/quorumdog.conf
dpkg --purge quorumdog >/dev/null
test ! -e /etc/quorumdog
test ! -e /var/lib/quorumdog
"""

WHEEL = """
set -eu
$PYTHON -m venv --without-pip /srv/qd
$PIP --python /srv/qd/bin/python install -q --no-deps --no-index /wheel/quorumdog-*.whl
export PYTHONPATH=$LIBRARIES
nodes=a=10.0.0.1,b=10.0.0.2,c=10.0.0.3
/srv/qd/bin/quorumdog init --nodes $nodes --vip 10.0.0.9/24@eth0 --dir /tmp/none --name x >/dev/null
/srv/qd/bin/quorumdog init --nodes $nodes --vip 10.0.0.9/24@eth0 >/tmp/init
grep -o 'sh .*units.sh' /tmp/init
sh /srv/qd/share/quorumdog/units.sh >/dev/null
test -x /usr/bin/quorumdog
test -s /etc/needrestart/conf.d/zz-quorumdog-local.conf
grep ^Exec /etc/systemd/system/quorumdog.service
/srv/qd/bin/python -I /srv/qd/share/quorumdog/clear_vips.py
stat -c '%a %U %G %n' /etc/quorumdog /var/lib/quorumdog
test -x /srv/qd/share/quorumdog/scripts/vip.sh
test -e /srv/qd/share/quorumdog/sample.conf
test -e /srv/qd/share/quorumdog/prometheus/quorumdog.rules.yml
test -e /srv/qd/share/quorumdog/prometheus/quorumdog.dashboard.json
"""


def _make(*arguments: str, is_offline: bool = True) -> str:
    done = subprocess.run(
        ["make", "-s", *arguments],
        cwd=REPOSITORY,
        capture_output=True,
        text=True,
        timeout=SECONDS_MAX,
        check=False,
        env=installing() if is_offline else NOT_UNDER_MAKE,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def _mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


def test_a_staged_install_has_every_file_with_its_mode(stage: Path) -> None:
    """As in a package."""
    assert _mode(stage / "etc/quorumdog") == 0o750
    assert not list((stage / "etc/quorumdog").iterdir())  # `quorumdog init` would write it
    assert _mode(stage / "var/lib/quorumdog") == 0o700
    assert (stage / "opt/quorumdog/share/docs/reference/configuration.md").exists()
    command = stage / "usr/local/bin/quorumdog"
    assert str(command.readlink()) == "/opt/quorumdog/bin/quorumdog"
    assert (stage / UNIT).read_bytes() == (REPOSITORY / "packaging/quorumdog.service").read_bytes()
    assert (stage / UNIT).with_name("quorumdog-awake.service").exists()
    assert (stage / UNIT).with_name("quorumdog@.service").exists()
    assert (stage / "opt/quorumdog/share/systemd/witness.conf").exists()
    assert (stage / "opt/quorumdog/share/prometheus/quorumdog.rules.yml").exists()
    assert (stage / "opt/quorumdog/share/prometheus/quorumdog.dashboard.json").exists()
    assert _mode(stage / "usr/local/share/man/man8/quorumdog.8") == 0o644
    assert (stage / "usr/local/share/bash-completion/completions/quorumdog").exists()


def test_the_links_of_the_installed_documents_lead_somewhere(stage: Path) -> None:
    """An operator reads them on a machine without the checkout."""
    share = stage / "opt/quorumdog/share"
    documents = sorted(share.rglob("*.md"))
    assert share / "README.md" in documents
    for document in documents:
        for target in LINK.findall(document.read_text(encoding="utf-8")):
            assert (document.parent / target).exists(), f"{document.name} links to {target}"


def test_a_staged_install_does_not_contain_its_build_path(stage: Path) -> None:
    """It is copied to another machine, where the staging directory does not exist."""
    script = (stage / "opt/quorumdog/bin/quorumdog").read_text(encoding="utf-8")
    assert script.startswith("#!/opt/quorumdog/bin/python -I\n")
    found = subprocess.run(
        ["grep", "-rlF", str(stage), str(stage / "opt/quorumdog")],
        capture_output=True,
        text=True,
        check=False,
    )
    assert found.stdout == ""


def test_a_staged_interpreter_has_our_packages_and_nothing_of_the_tests(stage: Path) -> None:
    """The service must not depend on the checkout."""
    python = str(stage / "opt/quorumdog/bin/python")
    text = "import watchdog, ipc, lifecheck, msgpack, transitions, cryptography, pydantic, click"
    ask = [python, "-I", "-c", f"{text}; print(watchdog.__file__)"]
    shown = subprocess.run(ask, capture_output=True, text=True, check=True)
    assert shown.stdout.startswith(str(stage))
    refused = subprocess.run(
        [python, "-I", "-c", "import pytest"], capture_output=True, check=False
    )
    assert refused.returncode != 0


def test_make_install_needs_no_development_tools() -> None:
    """A production machine only gets what it needs, also in the clone."""
    commands = _make("--dry-run", "install", "VENV=/nowhere")
    assert "packaging/install.sh" in commands
    assert "/nowhere" not in commands
    assert "requirements-dev.lock" not in commands


def test_installing_again_keeps_the_configuration(stage: Path) -> None:
    """An upgrade is the same command."""
    conf = stage / "etc/quorumdog/quorumdog.conf"
    conf.write_text("# mine\n", encoding="utf-8")
    _make("install", f"DESTDIR={stage}")
    assert conf.read_text(encoding="utf-8") == "# mine\n"
    conf.unlink()
    assert not list((stage / "opt").glob("quorumdog.*"))


def test_uninstalling_keeps_the_data_unless_purged(tmp_path: Path, stage: Path) -> None:
    """After another install the same node continues."""
    root = tmp_path / "stage"
    shutil.copytree(stage, root, symlinks=True)
    (root / "etc/quorumdog/quorumdog.conf").write_text("# mine", encoding="utf-8")
    (root / "var/lib/quorumdog/state").write_bytes(b"x")
    _make("uninstall", f"DESTDIR={root}")
    kept = sorted(str(p.relative_to(root)) for p in root.rglob("*") if not p.is_dir())
    assert kept == ["etc/quorumdog/quorumdog.conf", "var/lib/quorumdog/state"]
    _make("uninstall", f"DESTDIR={root}", "PURGE=1")
    assert [p for p in root.rglob("*") if not p.is_dir()] == []


@pytest.fixture
def overlay(tmp_path: Path) -> Iterator[Path]:
    """The directories of an overlay, on a file system of their own: overlays cannot be nested."""
    subprocess.run(["mount", "-t", "tmpfs", "none", tmp_path], check=True)
    for name in ("upper", "work", "root"):
        (tmp_path / name).mkdir()
    try:
        yield tmp_path
    finally:
        subprocess.run(["umount", tmp_path], check=True)


def _on_the_overlay(overlay: Path, script: str) -> list[str]:
    """Run commands on a copy of this machine. Returns the output lines."""
    done = subprocess.run(
        ["unshare", "-m", "sh", "-c", ON_AN_OVERLAY, "sh", overlay, REPOSITORY, script],
        capture_output=True,
        text=True,
        timeout=SECONDS_MAX,
        check=False,
        env=installing(),
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.splitlines()


def test_a_real_install_creates_user_command_unit_and_directories(overlay: Path) -> None:
    """As an administrator does it: install, upgrade, and both ways to uninstall."""
    assert _on_the_overlay(overlay, REAL_INSTALL) == [
        "750 root quorumdog /etc/quorumdog",
        "700 quorumdog quorumdog /var/lib/quorumdog",
        "    systemctl restart quorumdog    (one node after the other, standbys first)",
        "root /var/lib/quorumdog/guardian.ledger",
        "# mine",
        "Kept /etc/quorumdog and /var/lib/quorumdog (PURGE=1 removes them).",
        "state",
        "Removed quorumdog with its configuration, key and state.",
    ]


def test_the_debian_package_installs_upgrades_and_is_removed(overlay: Path, stage: Path) -> None:
    """Only for the Python of this machine, which takes seconds."""
    ask = ["/usr/bin/python3", "-c", "import sys; print('%d.%d' % sys.version_info[:2])"]
    version = subprocess.run(ask, capture_output=True, text=True, check=True).stdout.strip()
    fetched = stage / f"opt/quorumdog/lib/python{version}/site-packages"
    options = ["PYTHON=/usr/bin/python3", f"VERSIONS={version}", f"DEB_DIR={overlay / 'upper'}"]
    if fetched.exists():  # not if the tests run on another version of Python
        libraries = overlay / "libraries"
        libraries.mkdir()
        (libraries / version).symlink_to(fetched)
        options.append(f"LIBRARIES={libraries}")
    _make("deb", *options, is_offline=fetched.exists())
    (package,) = (overlay / "upper").glob("quorumdog_*.deb")
    assert _on_the_overlay(overlay, PACKAGE.replace("$1", f"/{package.name}")) == [
        "rm -r /opt/quorumdog /usr/local/bin/quorumdog",
        "quorumdog: nothing runs yet. Write a configuration (`quorumdog init --help`), then:",
        "750 root quorumdog /etc/quorumdog",
        "700 quorumdog quorumdog /var/lib/quorumdog",
        "  systemctl enable --now quorumdog",
        "apt remove quorumdog",
        "state",
        "1",
    ]


def test_a_wheel_has_the_unit_and_says_how_to_install_it(overlay: Path) -> None:
    """pip installs no unit into the system, so `quorumdog init` must not mention one."""
    wheel = overlay / "upper/wheel"
    pip = [sys.executable, "-m", "pip", "--disable-pip-version-check"]
    build = [*pip, "wheel", "-q", "--no-deps", "--no-build-isolation", "-w", str(wheel), "."]
    stale = REPOSITORY / "build/lib/watchdog/removed_module.py"  # from an earlier version's build
    stale.parent.mkdir(parents=True, exist_ok=True)
    stale.touch()
    subprocess.run(build, cwd=REPOSITORY, check=True, capture_output=True)
    assert stale.name.encode() not in next(wheel.glob("*.whl")).read_bytes()
    script = WHEEL.replace("$PYTHON", sys.executable).replace("$PIP", " ".join(pip))
    script = script.replace("$LIBRARIES", sysconfig.get_path("purelib"))
    assert _on_the_overlay(overlay, script) == [
        "sh /srv/qd/share/quorumdog/units.sh",
        """ExecStartPre=+/bin/sh -c 'install -d -m 2750 "$$0" && \\""",
        "ExecStart=/srv/qd/bin/quorumdog run",
        "ExecReload=/srv/qd/bin/quorumdog reload --pid $MAINPID",
        "ExecStopPost=/srv/qd/bin/python -I /srv/qd/share/quorumdog/clear_vips.py",
        "ExecStopPost=-+/usr/bin/find /run/quorumdog -mindepth 1 -delete",
        "750 root quorumdog /etc/quorumdog",
        "700 quorumdog quorumdog /var/lib/quorumdog",
    ]
