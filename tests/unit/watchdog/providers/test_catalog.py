"""The tables of the shipped providers are validated without running them."""

import re

import pytest

from tests.support import REPOSITORY
from tests.unit.watchdog.config.samples import errors
from watchdog.providers.catalog import SHIPPED

EXAMPLES = REPOSITORY / "examples/cloud-address"
GUIDE = (REPOSITORY / "docs/cloud.md").read_text()


def test_the_guide_has_valid_tables_every_parameter_and_the_tested_policy(tmp_path):
    head = (EXAMPLES / "quorumdog.conf").read_text().partition("[external")[0]
    tables = re.findall(r"```toml\n(.*?)```", GUIDE, re.DOTALL)
    assert [errors(tmp_path, head + table) for table in tables] == [[]] * len(SHIPPED)
    assert all(f"`{key}`" in GUIDE for provider in SHIPPED.values() for key in provider.params)
    assert (EXAMPLES / "aws-policy.json").read_text() in GUIDE


@pytest.mark.parametrize(
    ("example", "start", "line", "expected"),
    [
        ("quorumdog", "credentials", "", "`credentials` is missing"),
        ("quorumdog", "interface", "", "`interface` is missing"),
        ("aws", "address", 'address = "2001:db8::1"', "not an IPv4 address"),
        ("aws", "stateless", 'interface = "eth0"', "AWS translates"),
        ("aws", "stateless", 'credentials = "/etc/key"', "IAM role"),
        ("aws", "stateless", 'params.endpoint = "ec2.example"', "`params.endpoint` is invalid"),
        ("aws", "stateless", 'params.endpoint = "http://a:99999"', "`params.endpoint` is invalid"),
        ("aws", "stateless", 'params.metadata_endpoint = ""', "metadata_endpoint"),
        ("aws", "params", "", "`params.route_tables` is missing"),
        ("aws", "params", 'params.route_tables = "rtb-1 rtb-2"', "is invalid"),
        ("dns", "address", 'address = "192.0.2.1"', "not a DNS name"),
        ("dns", "params", "", "`params.server` is missing"),
        ("dns", "params", 'params.server = "10.0.0.1:53"', "`params.server` is invalid"),
        ("dns", "stateless", 'params.ttl = "10s"', "`params.ttl` is invalid"),
        ("dns", "stateless", 'params.target = { alpha = "::2", beta = "192.0.2.2" }', "families"),
    ],
)
def test_a_mistake_is_reported_once(tmp_path, example, start, line, expected):
    text = (EXAMPLES / f"{example}.conf").read_text()
    (error,) = errors(tmp_path, re.sub(rf"(?m)^{start}.*", line, text, count=1))
    assert expected in error


def test_two_elastic_ips_cannot_share_a_private_address(tmp_path):
    text = (EXAMPLES / "aws.conf").read_text()
    text += '[external.more]\nprovider = "aws-elastic-ip"\naddress = "203.0.113.21"\n'
    (error,) = errors(tmp_path, text)
    assert "displace" in error
    text += 'params.private_address = { alpha = "10.0.0.21", beta = "10.0.0.22" }\n'
    assert not errors(tmp_path, text)
