"""All shipped providers run in the unit's sandbox, with HTTPS and the distribution's libraries."""

import json
import os
import ssl
from contextlib import ExitStack

from harness import staging
from harness.clouds import TOKEN, aws_cloud, hetzner_cloud, serve
from harness.hosts import create_hosts
from harness.name_servers import name_server
from harness.systemd import booted
from tests.boot.machines import configure
from tests.system.providers.calls import example_text
from watchdog.cli.demo.lab import CLIENT_ADDRESS, run

COMMAND = "/opt/quorumdog/bin/quorumdog"
TRUST = f"""
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=api -keyout /run/api.key -out /run/api.crt \\
    -addext subjectAltName=IP:{CLIENT_ADDRESS}
cat /run/api.crt >> /etc/ssl/certs/ca-certificates.crt
"""


def test_an_installed_node_claims_an_address_from_each_provider(tmp_path, tmp_path_factory):
    stage = tmp_path_factory.mktemp("stage")
    staging.install(stage, "/usr/bin/python3")  # no other Python finds the distribution's libraries
    with ExitStack() as stack:
        hosts = stack.enter_context(create_hosts(["alpha"]))
        hetzner = stack.enter_context(hetzner_cloud(hosts))
        aws = stack.enter_context(aws_cloud(hosts))
        dns = stack.enter_context(name_server(hosts))
        machine = stack.enter_context(booted(tmp_path, stage))
        place = hosts.lab.places["alpha"]
        machine.run("ip", "link", "delete", "eth0")
        run(["ip", "-n", place.namespace, "link", "set", "eth0", "netns", str(machine.pid)])
        machine.run("ip", "address", "add", f"{place.address}/24", "dev", "eth0")
        machine.run("ip", "link", "set", "eth0", "up")
        machine.run("sh", "-ec", TRUST)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(machine.root / "run/api.crt", machine.root / "run/api.key")
        for cloud, path in ((hetzner, "/v1"), (aws, "")):
            cloud.params["endpoint"] = stack.enter_context(serve(hosts, cloud.respond, tls)) + path
        secrets = {"authkey": os.urandom(32).hex(), "hetzner-token": TOKEN, "tsig.key": dns.key}
        for name, secret in secrets.items():
            (machine.root / "etc/quorumdog" / name).touch(0o600)
            (machine.root / "etc/quorumdog" / name).write_text(secret)
        examples = [
            example_text("quorumdog.conf", hetzner.params),
            example_text("aws.conf", {**aws.params, "route_tables": ",".join(aws.tables)}),
            example_text("dns.conf", {"server": CLIENT_ADDRESS}).replace(".web]", ".name]"),
        ]
        head = '[cluster]\nname = "web"\nscheduling = "normal"\ntiming = "relaxed"\n'
        head += f'[nodes]\nalpha = {{ address = "{place.address}" }}\n'
        configure(machine, head + "".join(text[text.index("[external") :] for text in examples))
        machine.run(COMMAND, "wait", "--ready", "--timeout", "60s")
        status = json.loads(machine.run(COMMAND, "status", "--json", check=False))
        assert [one["state"] for one in status["external"]] == ["here"] * 5
        assert hetzner.holder() == "alpha"
        assert aws.elastic_ip_target() == aws.interfaces["alpha"][0].id
        assert dns.lookup() == [f"10 {place.address}"]
        assert "privileges_kept" not in machine.log()
        machine.run(COMMAND, "check")
