"""The providers `aws-elastic-ip` and `aws-route`, which point an address at this EC2 instance.

Region, network interface and the role's credentials all come from the instance metadata service
(IMDSv2), so the configuration is the same on every node. Both providers name a network interface
as the target, because EC2 refuses an instance that has several.

EC2's reads are eventually consistent. A claim therefore writes even if the address seems to be
here, and answers `pending`: after `here`, a stale read would count as a lost address.
"""

import fcntl
import json
import os
import socket
import struct
from ipaddress import ip_network
from typing import Any, Final

import botocore.config
import botocore.exceptions
import botocore.parsers
import botocore.session

from watchdog.providers.catalog import split_list
from watchdog.providers.common import (
    CONNECT_S,
    RATE_LIMIT_PAUSE_S,
    ProviderError,
    is_access_test,
    misconfigured,
    read_metadata,
    unreachable,
)
from watchdog.providers.protocol import Answer, Request, State

SIOCGIFHWADDR: Final = 0x8927
INTERFACES: Final = "network/interfaces/macs"
Json = dict[str, Any]


class InstanceMetadata:
    """A client for the EC2 instance metadata service, with an IMDSv2 session token."""

    def __init__(self, request: Request) -> None:
        self._request = request
        lifetime = {"X-aws-ec2-metadata-token-ttl-seconds": "300"}
        self._token = read_metadata(request, "/latest/api/token", "PUT", lifetime)
        if not self._token:
            remedy = "enable the metadata endpoint in the options of this EC2 instance"
            raise misconfigured("the metadata service issues no IMDSv2 token", remedy)

    def get(self, item: str) -> str:
        """Return the metadata value at the path `item`, or "" if it does not exist."""
        headers = {"X-aws-ec2-metadata-token": self._token}
        return read_metadata(self._request, f"/latest/meta-data/{item}", headers=headers)

    def require(self, item: str) -> str:
        if not (value := self.get(item)):
            raise ProviderError(Answer(State.UNKNOWN, f"the instance metadata has no {item}"))
        return value

    def credentials(self) -> Json:
        if not (role := self.get("iam/security-credentials/")):
            remedy = "attach an instance profile with the policy in docs/cloud.md"
            raise misconfigured("this instance has no IAM role", remedy)
        found: Json = json.loads(self.require(f"iam/security-credentials/{role}"))
        if "AccessKeyId" not in found:
            remedy = "allow ec2.amazonaws.com in the role's trust policy"
            raise misconfigured(f"EC2 cannot assume the role {role}", remedy)
        return found

    def macs(self) -> list[str]:
        return self.require(f"{INTERFACES}/").replace("/", "").split()

    def interface_id(self, mac: str) -> str:
        return self.require(f"{INTERFACES}/{mac}/interface-id")

    def vpc_id(self, mac: str) -> str:
        return self.get(f"{INTERFACES}/{mac}/vpc-id")

    def subnet_id(self, mac: str) -> str:
        return self.get(f"{INTERFACES}/{mac}/subnet-id")

    def mac_with(self, private_address: str) -> str:
        for mac in self.macs():
            if private_address in self.get(f"{INTERFACES}/{mac}/local-ipv4s").split():
                return mac
        problem = f"{private_address} is not a private address of this instance"
        raise misconfigured(problem, "give each node its own value in `params.private_address`")


class Ec2:
    """The EC2 API. Every failure raises ProviderError."""

    def __init__(self, request: Request, metadata: InstanceMetadata) -> None:
        # botocore must not find other settings, or query the default metadata address.
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            del os.environ[name]
        os.environ.update(
            AWS_EC2_METADATA_DISABLED="true",
            AWS_CONFIG_FILE=os.devnull,
            AWS_SHARED_CREDENTIALS_FILE=os.devnull,
        )
        role = metadata.credentials()
        self.region = metadata.require("placement/region")
        self._client = botocore.session.get_session().create_client(
            "ec2",
            region_name=self.region,
            endpoint_url=request.params.get("endpoint"),
            aws_access_key_id=role["AccessKeyId"],
            aws_secret_access_key=role["SecretAccessKey"],
            aws_session_token=role["Token"],
            config=botocore.config.Config(
                connect_timeout=CONNECT_S, retries={"total_max_attempts": 1}
            ),
        )

    def call(self, operation: str, **arguments: object) -> Json:
        endpoint = self._client.meta.endpoint_url
        try:
            reply: Json = getattr(self._client, botocore.xform_name(operation))(**arguments)
        except botocore.exceptions.ClientError as error:
            details = error.response.get("Error", {})
            if details.get("Code") == "DryRunOperation":  # the request would have succeeded
                return {}
            raise self._explain(operation, details.get("Code") or "", details) from error
        except botocore.parsers.ResponseParserError as error:
            problem = f"the reply of {endpoint} is not XML"
            raise ProviderError(Answer(State.UNKNOWN, problem)) from error
        except botocore.exceptions.BotoCoreError as error:
            remedy = "give each node a path to the EC2 API, such as a VPC endpoint (docs/cloud.md)"
            raise unreachable(endpoint, error, remedy) from error
        return reply

    def _explain(self, operation: str, code: str, details: Json) -> ProviderError:
        problem = f"{operation} failed with {code}: {details.get('Message')}".rstrip(".")
        if code in {"UnauthorizedOperation", "AccessDenied"}:
            problem = f"the instance's IAM role may not call ec2:{operation}"
            return misconfigured(problem, "allow it in the role's policy (docs/cloud.md)")
        if code in {"AuthFailure", "RequestExpired", "SignatureDoesNotMatch"}:
            return misconfigured(problem, "check the instance's clock and its IAM role")
        if code == "InvalidAddress.NotFound":
            return misconfigured(problem, f"set `address` to an Elastic IP in {self.region}")
        if code.lower().startswith("invalidroutetableid."):
            return misconfigured(problem, "correct `params.route_tables`")
        pause_s = RATE_LIMIT_PAUSE_S if code in {"RequestLimitExceeded", "Throttling", "429"} else 0
        return ProviderError(Answer(State.UNKNOWN, problem, "", pause_s), code)


def elastic_ip(request: Request) -> Answer:
    metadata = InstanceMetadata(request)
    private = request.params.get("private_address") or metadata.require("local-ipv4")
    mac = metadata.mac_with(private)
    interface = metadata.interface_id(mac)
    ec2 = Ec2(request, metadata)
    address = ec2.call("DescribeAddresses", PublicIps=[request.address])["Addresses"][0]
    holder = address.get("NetworkInterfaceId")
    is_here = holder == interface and address.get("PrivateIpAddress", private) == private
    association = {
        "AllocationId": address["AllocationId"],
        "NetworkInterfaceId": interface,
        "PrivateIpAddress": private,
        "AllowReassociation": True,
    }
    if is_access_test(request):
        ec2.call("AssociateAddress", DryRun=True, **association)
    if request.action == "claim":
        ec2.call("AssociateAddress", **association)
        return Answer(State.PENDING, f"it is being associated with {interface}")
    if is_here or is_access_test(request):
        _require_public_subnet(ec2, metadata.vpc_id(mac), metadata.subnet_id(mac))
    if is_here:
        return Answer(State.HERE)
    where = address.get("InstanceId") or holder or "no instance"
    return Answer(State.ELSEWHERE, f"it is associated with {where}")


def _require_public_subnet(ec2: Ec2, vpc: str, subnet: str) -> None:
    """Raise ProviderError if replies from `subnet` certainly cannot reach an internet gateway."""
    try:
        tables = _find_tables(ec2, {"association.subnet-id": subnet})
        tables = tables or _find_tables(ec2, {"vpc-id": vpc, "association.main": "true"})
    except ProviderError:
        return  # the role need not have this permission
    if tables and not any(map(_may_lead_to_internet, tables[0]["Routes"])):
        raise misconfigured(
            f"{subnet} has no route to an internet gateway, so an Elastic IP does not work there",
            f"route 0.0.0.0/0 to one in {tables[0]['RouteTableId']}, or use a public subnet",
        )


def _find_tables(ec2: Ec2, wanted: dict[str, str]) -> list[Json]:
    filters = [{"Name": name, "Values": [value]} for name, value in wanted.items()]
    return list(ec2.call("DescribeRouteTables", Filters=filters)["RouteTables"])


def _may_lead_to_internet(entry: Json) -> bool:
    if entry.get("State") == "blackhole" or entry.get("NatGatewayId"):
        return False
    if destination := entry.get("DestinationCidrBlock"):
        # Any other target may be a firewall in front of the gateway.
        first = ip_network(destination)[0]
        return entry.get("GatewayId") != "local" and (first.is_unspecified or first.is_global)
    return "DestinationPrefixListId" in entry and entry.get("GatewayId", "").startswith("igw-")


def route(request: Request) -> Answer:
    metadata = InstanceMetadata(request)
    # The address may be on lo, a bridge or a dummy device, which EC2 does not know.
    mac = _mac_address(request.interface)
    mac = mac if mac in metadata.macs() else metadata.require("mac")
    interface, vpc = metadata.interface_id(mac), metadata.vpc_id(mac)
    ec2 = Ec2(request, metadata)
    network = ip_network(request.address)
    key = "DestinationCidrBlock" if network.version == 4 else "DestinationIpv6CidrBlock"
    destination = {key: str(network)}
    errors, elsewhere = [], []
    # Each table is handled alone, so that an error in one does not cut off the others' clients.
    for table in split_list(request.params["route_tables"]):
        try:
            target = _route_target(ec2, table, vpc, key, str(network))
            change = {"RouteTableId": table, **destination}
            if is_access_test(request):
                # With the present target, because emulators of EC2 ignore DryRun here.
                present = target or interface
                ec2.call("ReplaceRoute", DryRun=True, NetworkInterfaceId=present, **change)
            if target != interface:
                elsewhere.append(f"{table} routes it to {target or 'no running instance'}")
            if request.action == "claim":
                ec2.call("ReplaceRoute", NetworkInterfaceId=interface, **change)
        except ProviderError as error:
            is_unreachable = error.answer.state is State.UNKNOWN and not error.code
            if is_unreachable or error.answer.retry_after_s:
                raise  # the other tables would fail too
            errors.append(error)
    # Only this answer makes the coordinator claim again, so it comes before the errors.
    if elsewhere and request.action == "report" and not is_access_test(request):
        return Answer(State.ELSEWHERE, elsewhere[0])
    if errors:
        raise errors[0]
    _require_no_source_dest_check(ec2, interface)
    if request.action == "claim":
        return Answer(State.PENDING, f"it is being routed to {interface}")
    return Answer(State.ELSEWHERE, elsewhere[0]) if elsewhere else Answer(State.HERE)


def _route_target(ec2: Ec2, table: str, vpc: str, key: str, network: str) -> str:
    """Return the network interface to which `table` delivers `network`; "" if there is none."""
    found = ec2.call("DescribeRouteTables", RouteTableIds=[table])["RouteTables"][0]
    if vpc and found["VpcId"] != vpc:
        problem = f"{table} belongs to {found['VpcId']}, but this node is in {vpc}"
        raise misconfigured(problem, "list only tables of the nodes' VPC in `params.route_tables`")
    for entry in found["Routes"]:
        if entry.get(key) == network:
            return "" if entry.get("State") == "blackhole" else entry.get("NetworkInterfaceId", "")
    remedy = "correct `address`, or create that route with any node's network interface as target"
    raise misconfigured(f"{table} has no route for {network}", remedy)


def _require_no_source_dest_check(ec2: Ec2, interface: str) -> None:
    reply = ec2.call("DescribeNetworkInterfaces", NetworkInterfaceIds=[interface])
    if reply["NetworkInterfaces"][0].get("SourceDestCheck"):
        raise misconfigured(
            f"the source/destination check of {interface} drops the packets for this address",
            "run `aws ec2 modify-network-interface-attribute --no-source-dest-check "
            f"--network-interface-id {interface}`",
        )


def _mac_address(device: str) -> str:
    try:
        with socket.socket(type=socket.SOCK_DGRAM) as handle:
            reply = fcntl.ioctl(handle, SIOCGIFHWADDR, struct.pack("40s", device.encode()))
    except OSError as error:
        raise misconfigured(f"there is no interface {device}", "correct `interface`") from error
    return reply[18:24].hex(":")
