"""Runs `make demo` and `make test` in a new clone, as a newcomer without full privileges would.

    python -m tests.newcomer user [OMIT=...]      the arguments after the first go to `make test`

This needs an unrestricted root. The clone's path has a space, the umask is 077, PATH lacks the sbin
directories, and the limit of open files is that of a login. Each command must succeed, and must
leave out no more than its newcomer lacks.
"""

import ctypes
import errno
import html
import json
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from harness.disks import mounted
from harness.staging import everybodys_python
from tests.suites import durations
from tests.support import REPOSITORY

UID: Final = 23456
DOCKER_CAPABILITIES: Final = (
    "-all,+audit_write,+chown,+dac_override,+fowner,+fsetid,+kill,+mknod,+net_bind_service,"
    "+net_raw,+setfcap,+setgid,+setpcap,+setuid,+sys_chroot"
)
WITH_DOCKER_CAPABILITIES: Final = (
    "setpriv",
    f"--bounding-set={DOCKER_CAPABILITIES}",
    "--inh-caps=-all",
)
READ_ONLY_KERNEL: Final = """
mount --bind /proc/sys /proc/sys
for place in /proc/sys $(findmnt --submounts --list --noheadings --output TARGET /sys); do
    mount -o remount,bind,ro "$place"
done
exec "$@"
"""


class Newcomer(NamedTuple):
    """`uid` owns the clone, and `prefix` restricts a command. `kept` must not be left out."""

    uid: int
    prefix: tuple[str, ...]
    kept: str
    has_our_python: bool = False
    """Otherwise it has the system's `python3`, which may be an older version."""


NEWCOMERS: Final = {
    "user": Newcomer(
        UID,
        ("setpriv", f"--reuid={UID}", f"--regid={UID}", "--clear-groups"),
        "VIP|partition|namespaces|netns|mounts|nftables|raw sockets|/proc/sys|shellcheck",
    ),
    "container": Newcomer(
        0,
        (
            *(sys.executable, "-c", "from tests.newcomer import filtered; filtered()"),
            *("unshare", "--pid", "--fork", "--kill-child", "--mount-proc"),
            *("sh", "-ec", READ_ONLY_KERNEL, "sh"),
            *WITH_DOCKER_CAPABILITIES,
        ),
        "raw sockets|switching users|shellcheck",
        has_our_python=True,
    ),
    "capabilities": Newcomer(0, WITH_DOCKER_CAPABILITIES, "VIP|partition|raw sockets|shellcheck"),
}
"""`container` is root as in a default Docker container, on a kernel without IPv6. `capabilities` is
a root with the same capabilities, who may create user namespaces."""

CACHES: Final = (
    "tests/**/__pycache__/*-pytest-*.pyc",
    ".hypothesis/constants/[!.]*",
    ".hypothesis/unicode_data/*/*.gz",
)
"""What pytest and Hypothesis derive from source files and Unicode tables. It depends on neither the
user nor the path, and is used only if the source's hash or the Unicode version matches. The
product's bytecode is not among it: a newcomer's processes must start without it."""
LOCK_FILES: Final = ("requirements.lock", "requirements-dev.lock")

CLONE_NEWUSER: Final = 0x10000000
SCMP_ACT_ALLOW: Final = 0x7FFF0000
SCMP_ACT_ERRNO: Final = 0x00050000
SCMP_CMP_MASKED_EQ: Final = 7
SCMP_FLTATR_CTL_NNP: Final = 3


class Comparison(ctypes.Structure):
    """`struct scmp_arg_cmp` of libseccomp, which apt depends on."""

    _fields_ = (
        ("argument", ctypes.c_uint),
        ("operator", ctypes.c_int),
        ("mask", ctypes.c_uint64),
        ("value", ctypes.c_uint64),
    )


def filtered() -> None:
    """Become the command in the arguments, without user namespaces and without IPv6."""
    library = ctypes.CDLL("libseccomp.so.2")
    library.seccomp_init.restype = ctypes.c_void_p
    rules = ctypes.c_void_p(library.seccomp_init(SCMP_ACT_ALLOW))
    for call, mask, value, error in (
        (b"unshare", CLONE_NEWUSER, CLONE_NEWUSER, errno.EPERM),
        (b"socket", 0xFFFFFFFF, socket.AF_INET6, errno.EAFNOSUPPORT),
    ):
        first = ctypes.byref(Comparison(0, SCMP_CMP_MASKED_EQ, mask, value))
        number = library.seccomp_syscall_resolve_name(call)
        assert library.seccomp_rule_add_array(rules, SCMP_ACT_ERRNO | error, number, 1, first) == 0
    assert library.seccomp_attr_set(rules, SCMP_FLTATR_CTL_NNP, 0) == 0
    assert library.seccomp_load(rules) == 0
    os.execvp(sys.argv[1], sys.argv[1:])


def search_path() -> str:
    return os.pathsep.join(
        one for one in os.get_exec_path() if not re.search("^/root/|/sbin$", one)
    )


def shares_wheels(python: str) -> bool:
    """Return whether a newcomer's `python` can use the wheels of this interpreter."""
    ask = [python, "-c", "import sys; print(sys.implementation.cache_tag)"]
    tag = subprocess.check_output(ask, env={"PATH": search_path()}, text=True)
    return tag.strip() == sys.implementation.cache_tag


def make(newcomer: Newcomer, clone: Path, *arguments: str, variables: Sequence[str] = ()) -> None:
    """Run make in the clone, and pass its output on. Exit unless it ends as it should."""
    environment = {name: text for name, text in os.environ.items() if not name.startswith("MAKE")}
    environment.pop(durations.VARIABLE, None)  # a newcomer may not write that file
    environment.pop("PYTHON", None)  # only `variables` may name one
    settings = [f"HOME={clone.parent}", f"PATH={search_path()}", *variables]
    command = [
        *newcomer.prefix,
        "prlimit",
        "--nofile=1024:",
        "env",
        f"--chdir={clone}",
        *settings,
        "make",
        *arguments,
    ]
    began, line = time.monotonic(), ""
    with subprocess.Popen(
        command, cwd=REPOSITORY, env=environment, stdout=subprocess.PIPE, text=True, umask=0o077
    ) as process:
        for line in process.stdout:
            print(line, end="", flush=True)
    print(f"`make {arguments[0]}` took {time.monotonic() - began:.0f} s", flush=True)
    if process.returncode != 0:
        sys.exit(process.returncode)
    if not line.startswith("Left out: "):
        sys.exit("its last line does not report what it left out")
    if found := re.search(newcomer.kept, line):
        sys.exit(f"it left out too much: {found[0]}")


def copy_caches(clone: Path) -> None:
    for file in (file for pattern in CACHES for file in REPOSITORY.glob(pattern)):
        copy = clone / file.relative_to(REPOSITORY)
        if file.suffix != ".pyc" or copy.parents[1].exists():  # its package may have been removed
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(file, copy)


def link_wheels(checkout: Path, page: Path) -> list[str]:
    """List the URLs of the locked wheels in `page`, and return the variables that make pip use it.

    pip spends most of its time parsing the index, which lists every file of every release. It still
    downloads and verifies each wheel. It needs the index unless the last setup of `checkout` has
    installed every locked package, and from a wheel.
    """
    urls = {
        _normalized("{name}=={version}".format_map(one["metadata"])): one["download_info"]["url"]
        for report in checkout.glob(".venv/installed*.json")
        for one in json.loads(report.read_bytes())["install"]
    }
    locks = "\n".join((checkout / name).read_text(encoding="utf-8") for name in LOCK_FILES)
    wanted = {urls.get(_normalized(pin), "") for pin in re.findall(r"(?m)^\S+==\S+", locks)}
    if not all(url.endswith(".whl") for url in wanted):
        return []
    page.write_text("".join(f'<a href="{html.escape(url)}"></a>\n' for url in wanted), "utf-8")
    return ["PIP_NO_INDEX=1", f"PIP_FIND_LINKS={page.as_uri()}"]


def _normalized(pin: str) -> str:
    return re.sub(r"[-_.]+", "-", pin).lower()


def main() -> None:
    if len(sys.argv) < 2 or sys.argv[1] not in NEWCOMERS:
        sys.exit(f"usage: python -m tests.newcomer {'|'.join(NEWCOMERS)} [VARIABLE=VALUE...]")
    newcomer = NEWCOMERS[sys.argv[1]]
    with (
        tempfile.TemporaryDirectory(prefix="quorumdog-newcomer-") as home,
        mounted(Path(home), "4g"),
    ):
        Path(home).chmod(0o700)
        clone = Path(home, "my projects", "quorumdog")
        git = ["git", "-c", "safe.directory=*", "clone", "--quiet", "--no-hardlinks"]
        subprocess.run([*git, REPOSITORY, clone], check=True, umask=0o077)
        copy_caches(clone)
        page = Path(home, "wheels.html")
        python = everybodys_python() if newcomer.has_our_python else "python3"
        variables = [f"PYTHON={python}"] if newcomer.has_our_python else []
        pip_variables = link_wheels(REPOSITORY, page) if shares_wheels(python) else []
        subprocess.run(["chown", "-R", f"{newcomer.uid}:{newcomer.uid}", home], check=True)
        make(newcomer, clone, "demo", variables=variables + pip_variables)
        make(newcomer, clone, "test", *sys.argv[2:], variables=variables)


if __name__ == "__main__":
    main()
