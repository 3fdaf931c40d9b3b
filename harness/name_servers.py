"""A real Knot or BIND on the bridge of a lab, configured by the files in examples/cloud-address."""

import re
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from harness.hosts import Hosts
from harness.processes import REPOSITORY, binary
from watchdog.cli.demo.lab import CLIENT_ADDRESS, LabError, run

NAME: Final = "www.example.com"
EPOCH_NAME: Final = f"_quorumdog.{NAME}"
START_S: Final = 30.0
ZONE: Final = f"""$TTL 60
@ SOA ns admin 1 60 60 600 60
@ NS ns
ns A {CLIENT_ADDRESS}
alias CNAME ns
* TXT "v=spf1 -all"
"""
KNOT: Final = """
server:
    rundir: {folder}
    listen: {address}
database:
    storage: {folder}
log:
  - target: stderr
    any: warning
"""
# Without recursion and validation, BIND does not try to contact the root servers.
BIND: Final = """
options {{
    directory "{folder}"; pid-file none; session-keyfile none;
    listen-on {{ {address}; }}; listen-on-v6 {{ none; }};
    recursion no; dnssec-validation no; notify no;
}};
controls {{ }};
"""
SOFTWARE: Final = {
    "knot": ("knot.conf", KNOT, ["keymgr", "-t"], ["knotd"]),
    "bind": ("named.conf", BIND, ["tsig-keygen"], ["named", "-g", "-n", "1"]),
}


@dataclass
class NameServer:
    """Reads and edits the zone with Knot's tools, which share no code with the provider."""

    hosts: Hosts
    key: str
    """The key file, as the server's own tool wrote it."""

    @property
    def secret(self) -> str:
        return str(re.findall(r'secret:? "?([^"\s]+)', self.key)[0])

    def lookup(self, name: str = NAME, kind: str = "A") -> list[str]:
        """Return each record as "TTL VALUE"."""
        argv = ["kdig", f"@{CLIENT_ADDRESS}", "+tcp", "+noall", "+answer", name, kind]
        records = re.findall(r"(\d+)\s+IN\s+\S+\s+(.*)", run(self.hosts.as_client(*argv)))
        return sorted(map(" ".join, records))

    def update(self, *commands: str) -> None:
        lines = [f"server {CLIENT_ADDRESS}", "zone example.com.", *commands, "send", ""]
        key = f"hmac-sha256:quorumdog:{self.secret}"
        run(self.hosts.as_client("knsupdate", "-y", key), "\n".join(lines))

    def is_up(self) -> bool:
        with suppress(LabError):
            return bool(self.lookup("example.com", "SOA"))
        return False


@contextmanager
def name_server(
    hosts: Hosts, software: str = "knot", zone: str = ZONE, name: str = NAME
) -> Iterator[NameServer]:
    """Serve `zone`, and let the key update `name`."""
    # Where AppArmor is active, BIND may use only its own directories.
    parent = "/var/cache/bind" if software == "bind" else str(hosts.folder)
    with tempfile.TemporaryDirectory(prefix="quorumdog-test-", dir=parent) as folder:
        yield from _run_server(hosts, software, Path(folder), zone, name)


def _run_server(
    hosts: Hosts, software: str, folder: Path, zone: str, name: str
) -> Iterator[NameServer]:
    file, options, (keygen, *keygen_options), (program, *arguments) = SOFTWARE[software]
    server = NameServer(hosts, run([binary(keygen, "/usr/sbin"), *keygen_options, "quorumdog"]))
    example = (REPOSITORY / "examples/cloud-address" / file).read_text().replace(NAME, name)
    example = re.sub(r"/(etc|var/lib)/(knot|bind)", str(folder), example)
    (folder / file).write_text(options.format(folder=folder, address=CLIENT_ADDRESS) + example)
    (folder / "tsig.key").write_text(server.key)
    (folder / "example.com.zone").write_text(zone)
    daemon = binary(program, "/usr/sbin")
    with subprocess.Popen(hosts.as_client(daemon, *arguments, "-c", str(folder / file))) as process:
        try:
            hosts.wait(software, server.is_up, START_S)
            yield server
        finally:
            process.kill()
