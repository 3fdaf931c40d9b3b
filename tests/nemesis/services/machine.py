"""A systemd machine on the nemesis's network that loses unsynced writes with its power."""

import os
import shutil
import signal
import subprocess
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

from harness.disks import Disk
from harness.systemd import UNIT, Systemd, booted, cgroup_of
from tests.nemesis.victims import NotInjectedError
from watchdog.cli.demo.lab import SUBNET, bridge_port, run

LINK: Final = "eth1"
ADDRESSES: Final = {name: f"{SUBNET}.{11 + index}" for index, name in enumerate("abc")}
LOG: Final = "var/log/quorumdog"
DISK_SIZE: Final = 1 << 30
PACEMAKER_TOOLS: Final = ("crm*", "cibadmin", "attrd_updater", "pacemakerd")


class ServiceMachine:
    """One machine. `network` is the namespace of the bridge; `cleanup` removes the machine."""

    def __init__(
        self, name: str, folder: Path, stage: Path, network: str, cleanup: ExitStack
    ) -> None:
        self.name = name
        self._folder, self._stage, self._network = folder / name, stage, network
        self._power = ExitStack()
        self.systemd: Systemd | None = None
        """None while the machine is off."""
        self.disk = self._folder / "machine/upper"
        """The files that the machine has changed."""
        self._logs: dict[Path, bytes] | None = None
        """The complete log files at the last power loss; None if there was none."""
        self._folder.mkdir()
        run(["mount", "-t", "tmpfs", "none", str(self._folder)])
        cleanup.callback(run, ["umount", "--lazy", str(self._folder)])
        self._device = Disk(self._folder / "image", self.disk.parent)
        cleanup.callback(self._device.remove)
        self._device.make(DISK_SIZE, has_journal=True)
        cleanup.enter_context(self._power)

    def run(self, *words: str, check: bool = True) -> str:
        assert self.systemd, f"{self.name} is off"
        return self.systemd.run(*words, check=check)

    def write(self, path: str, text: str, mode: str = "w") -> None:
        assert self.systemd, f"{self.name} is off"
        file = self.systemd.root / path
        file.parent.mkdir(parents=True, exist_ok=True)
        with file.open(mode, encoding="utf-8") as output:
            output.write(text)

    def sync(self) -> None:
        self._device.sync()

    def boot(self) -> None:
        """Boot the machine, connect it, and start logind. The daemon is not started."""
        is_new = self._logs is None
        if not is_new:
            self._device.restore_power()
            for file in filter(Path.exists, self._logs):
                file.write_bytes(self._logs[file])
        self.systemd = self._power.enter_context(booted(self._folder, self._stage))
        if is_new:
            self._install(self.systemd.root)
        address, port = ADDRESSES[self.name], bridge_port(self.name)
        mac = f"02:00:00:00:00:{address.rpartition('.')[2]}"
        pair = f"type veth peer name {LINK} address {mac} netns {self.systemd.pid}"
        run(["ip", "-n", self._network, "link", "add", port, "up", "master", "br0", *pair.split()])
        self.run(
            "sh",
            "-ec",
            f"hostname {self.name}; ip address add {address}/24 dev {LINK}; ip link set {LINK} up;"
            "systemd-tmpfiles --create --prefix=/run/mysqld;"
            "systemctl start dbus.socket systemd-logind",
        )

    def _install(self, root: Path) -> None:
        """Remove the host's enabled units, name servers and Pacemaker, and keep the log on disk."""
        for directory in ("etc", "usr/lib"):
            for wants in root.glob(f"{directory}/systemd/system/*.wants"):
                shutil.rmtree(wants)
        for pattern in PACEMAKER_TOOLS:
            for tool in root.glob(f"usr/sbin/{pattern}"):
                tool.unlink()
        for name in ("resolv.conf", "fstab", "hosts"):
            (root / "etc" / name).unlink(missing_ok=True)
            self.write(f"etc/{name}", "")
        hosts = "".join(f"{address} {name}\n" for name, address in ADDRESSES.items())
        self.write("etc/hosts", f"127.0.0.1 localhost\n{hosts}")
        (root / "etc/systemd/system/systemd-journald-audit.socket").symlink_to("/dev/null")
        drop_in = f"[Service]\nStandardOutput=append:/{LOG}\n"
        self.write(f"etc/systemd/system/{UNIT}.d/zz-log.conf", drop_in)
        self.run("systemctl", "daemon-reload")

    def power_off(self) -> None:
        """Kill all processes at once, and drop unsynced writes. No packet reports it to peers."""
        self.freeze(True)
        run(["ip", "-n", self._network, "link", "delete", bridge_port(self.name)])
        self.systemd = None
        files = self.disk / LOG, *self.disk.glob("var/log/*/*.log")
        self._logs = {file: file.read_bytes() for file in files}
        self._device.cut_power()
        (cgroup_of(self._folder) / "cgroup.kill").write_text("1")
        self._power.close()

    def freeze(self, is_frozen: bool) -> None:
        (cgroup_of(self._folder) / "cgroup.freeze").write_text(str(int(is_frozen)))

    def pids(self, *words: str) -> list[int]:
        """Return the processes whose command line contains these consecutive arguments."""
        wanted, found = "\0".join(("", *words, "")).encode(), []
        for directory, _, _ in os.walk(cgroup_of(self._folder)):
            with suppress(OSError):
                for pid in Path(directory, "cgroup.procs").read_text().split():
                    with suppress(OSError):
                        line = Path(f"/proc/{pid}/cmdline").read_bytes().replace(b" ", b"\0")
                        found += [int(pid)] if wanted in b"\0" + line + b"\0" else []
        return found

    def kill(self, pids: list[int], number: int = signal.SIGKILL) -> None:
        if not pids:
            raise NotInjectedError(f"the process to kill does not run on {self.name}")
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, number)

    def quorumdog(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Run a command of the product, whose output and exit code the caller judges."""
        script = 'quorumdog "$@" 2>&1; printf "\\n%s" $?'
        output, _, code = self.run("sh", "-c", script, "sh", *words).rpartition("\n")
        return subprocess.CompletedProcess(words, int(code), output)

    def text_of(self, path: str) -> str:
        if self.systemd is None and self._logs:
            return self._logs.get(self.disk / path, b"").decode(errors="replace")
        with suppress(FileNotFoundError):
            return (self.disk / path).read_text(encoding="utf-8", errors="replace")
        return ""
