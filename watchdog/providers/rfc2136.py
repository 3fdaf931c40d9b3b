"""The provider `dns`: points a name at this node with a dynamic update (RFC 2136) signed by TSIG.

The TXT record `_quorumdog.NAME` stores the epoch of the last claim. A claim reads it, refuses to
replace a higher epoch, and makes the value that it read a prerequisite of the update. The server
tests prerequisites and applies an update atomically, and every new coordinator changes the record.
So once a coordinator's claim has succeeded, no update of a predecessor can.
"""

import base64
import re
import socket
from ipaddress import ip_address
from typing import Final

import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.query
import dns.rcode
import dns.rdata
import dns.rdatatype
import dns.tsig
import dns.update

from watchdog.providers.catalog import split_list
from watchdog.providers.common import (
    CONNECT_S,
    ProviderError,
    is_access_test,
    misconfigured,
    read_credentials,
    unreachable,
)
from watchdog.providers.protocol import Answer, ProviderWarning, Request, State

TTL_S: Final = 10
EPOCH_LABEL: Final = "_quorumdog"
ALGORITHM: Final = r"hmac-(?:md5|sha1|sha224|sha256|sha384|sha512)"
UNUSED_VALUES: Final = {"A": "0.0.0.0", "AAAA": "::", "TXT": "unused"}  # noqa: S104
CHECK_SERVER: Final = "correct `address`, or set `params.server` to the zone's primary server"


def parse_key(text: str) -> dns.tsig.Key:
    """Parse the output of BIND's `tsig-keygen` or Knot's `keymgr -t`, or ALGORITHM:NAME:SECRET."""
    one_line = rf"(?P<algorithm>{ALGORITHM}):(?P<name>[\w.-]+):(?P<secret>\S+)"
    statement = (
        rf'key\s+"?(?P<name>[\w.-]+)"?\s*\{{(?=[^}}]*algorithm\s+"?(?P<algorithm>{ALGORITHM}))'
        r'[^}]*secret\s+"(?P<secret>[^"]+)"'
    )
    knot = (
        rf'id:\s*"?(?P<name>[\w.-]+)"?\s+algorithm:\s*(?P<algorithm>{ALGORITHM})'
        r'\s+secret:\s*"?(?P<secret>[^"\s]+)'
    )
    invalid = misconfigured(
        "the credentials file contains no valid TSIG key",
        "write hmac-sha256:NAME:SECRET into it, or the output of `tsig-keygen` or `keymgr -t`",
    )
    active = re.sub(r"(?m)^\s*(#|//).*", "", text)  # a comment may contain the previous key
    matches = (re.search(form, active, re.IGNORECASE) for form in (one_line, statement, knot))
    found = next(filter(None, matches), None)
    if not found:
        raise invalid
    algorithm = found["algorithm"].lower().replace("md5", "md5.sig-alg.reg.int")
    try:
        return dns.tsig.Key(found["name"], base64.b64decode(found["secret"]), algorithm)
    except (ValueError, dns.exception.DNSException) as error:
        raise invalid from error


class NameServer:
    """The zone's primary server. Every failure raises ProviderError.

    Queries are signed too, which authenticates the epoch and selects the same view as the update.
    """

    def __init__(self, request: Request) -> None:
        self._key = parse_key(read_credentials(request))
        self._key_name = self._key.name.to_text(omit_final_dot=True)
        self._host = request.params["server"]
        self._port = int(request.params.get("port", 53))

    def zone_of(self, name: str) -> dns.name.Name:
        reply = self._query(name, "SOA")
        for records in (*reply.answer, *reply.authority):
            if records.rdtype == dns.rdatatype.SOA:
                return records.name
        raise misconfigured(f"{self._host} has no zone for {name}", CHECK_SERVER)

    def records(self, name: str, kind: str) -> list[dns.rdata.Rdata]:
        return [record for records in self._query(name, kind).answer for record in records]

    def epoch_records(self, zone: dns.name.Name, name: str) -> list[dns.rdata.Rdata]:
        """Return the TXT records at `name`, or none if only a wildcard CNAME covers it."""
        try:
            return self.records(name, "TXT")
        except ProviderError as error:
            if error.code != "CNAME":
                raise
        # Unlike a query, a prerequisite does not match a wildcard (RFC 2136, section 1.1.3).
        test = dns.update.UpdateMessage(zone)
        test.absent(f"{name}.", "CNAME")
        if not self.update(test):
            raise misconfigured(f"{name} is a CNAME", "delete it")
        return []

    def update(self, message: dns.update.UpdateMessage) -> bool:
        """Send an update, and return whether its prerequisites were met."""
        try:
            code = dns.rcode.to_text(self._exchange(message).rcode())
        except ProviderError as error:
            # The key was valid for the queries. This is how Knot reports a denial by its ACL.
            if not isinstance(error.__cause__, dns.tsig.PeerBadKey):
                raise
            code = "BADKEY"
        if code not in {"NOERROR", "NXRRSET", "YXRRSET", "NXDOMAIN", "YXDOMAIN"}:
            raise misconfigured(
                f"{self._host} refuses the update with the key {self._key_name} ({code})",
                f"on the primary server, let the key update the name and TXT at {EPOCH_LABEL}.NAME",
            )
        return bool(code == "NOERROR")

    def _query(self, name: str, kind: str) -> dns.message.Message:
        reply = self._exchange(dns.message.make_query(name, kind, flags=0))
        if not reply.flags & dns.flags.AA:
            raise misconfigured(f"{self._host} is not authoritative for {name}", CHECK_SERVER)
        if any(records.rdtype == dns.rdatatype.CNAME for records in reply.answer):
            # The server would report success, and silently ignore the new records.
            remedy = f"replace it with an A record for {name}"
            raise ProviderError(Answer(State.MISCONFIGURED, f"{name} is a CNAME", remedy), "CNAME")
        return reply

    def _exchange(self, message: dns.message.Message) -> dns.message.Message:
        message.use_tsig(self._key)
        try:
            with socket.create_connection((self._host, self._port), CONNECT_S) as connection:
                connection.setblocking(False)
                reply = dns.query.tcp(message, connection.getpeername()[0], sock=connection)
        except (dns.tsig.PeerBadTime, dns.tsig.BadTime) as error:
            problem = f"the clocks of this node and {self._host} differ too much for TSIG"
            raise misconfigured(problem, "synchronize them") from error
        except (dns.tsig.PeerError, dns.tsig.BadSignature) as error:
            # Knot also replies like this if its ACL does not cover the zone.
            raise misconfigured(
                f"{self._host} rejects the TSIG key {self._key_name}",
                "compare its name, algorithm and secret with the server's, and check that the "
                "server allows it for the zone of `address`",
            ) from error
        except dns.exception.FormError as error:
            # Knot does not sign its refusal of an unknown zone, which recent dnspython rejects.
            problem = f"{self._host} has no zone for the name, or its reply is invalid: {error}"
            raise misconfigured(problem, CHECK_SERVER) from error
        except (OSError, EOFError, dns.exception.DNSException) as error:
            raise unreachable(f"{self._host} on TCP port {self._port}", error, "") from error
        if reply.rcode() == dns.rcode.SERVFAIL:
            problem = f"{self._host} returned SERVFAIL"
            raise ProviderError(Answer(State.UNKNOWN, problem, "see the name server's log"))
        if not reply.had_tsig and reply.rcode() in {dns.rcode.NOERROR, dns.rcode.NXDOMAIN}:
            raise misconfigured(f"{self._host} does not sign its replies", CHECK_SERVER)
        return reply


def address_records(request: Request) -> Answer:
    server = NameServer(request)
    name, epoch_name = request.address, f"{EPOCH_LABEL}.{request.address}"
    targets = _targets(request)
    stamp = f'"cluster={request.cluster} epoch={request.epoch} node={request.node}"'
    zone = server.zone_of(name)
    stored = server.epoch_records(zone, epoch_name)
    is_claimed = _verify_stored_epoch(request, epoch_name, [txt.to_text() for txt in stored])
    update = dns.update.UpdateMessage(zone)
    if request.action == "claim":
        # Other text may come from a wildcard, which a query matches and a prerequisite does not.
        if is_claimed:
            update.present(f"{epoch_name}.", *stored)
        else:
            update.absent(f"{epoch_name}.", "TXT")
            update.absent(f"{epoch_name}.", "CNAME")
        ttl_s = int(request.params.get("ttl", TTL_S))
        update.replace(f"{epoch_name}.", ttl_s, "TXT", stamp)
        for kind, addresses in targets.items():
            update.replace(f"{name}.", ttl_s, kind, *addresses)
        if server.update(update):
            return Answer(State.HERE)
        if stored and not is_claimed and server.records(epoch_name, "TXT") == stored:
            raise misconfigured(f"the TXT record {epoch_name} contains no epoch", "delete it")
        return Answer(State.UNKNOWN, "another update came first, so the server rejected this one")
    if is_access_test(request):
        # Deleting records that do not exist changes nothing, not even the serial. An update with
        # only prerequisites would not test the server's permissions for these names and types.
        for owner, kind in [(epoch_name, "TXT"), *((name, kind) for kind in targets)]:
            update.delete(f"{owner}.", kind, UNUSED_VALUES[kind])
        server.update(update)
    warning = _unmanaged_records(server, name, targets)
    for kind, addresses in targets.items():
        found = sorted(str(ip_address(record.address)) for record in server.records(name, kind))
        if found != sorted(addresses):
            detail = f"its {kind} record is {', '.join(found) or 'missing'}"
            return Answer(State.ELSEWHERE, detail, warning)
    if request.epoch and [txt.to_text() for txt in stored] != [stamp]:
        # A predecessor's late update could still succeed, so the daemon must claim again.
        return Answer(State.PENDING, "the current epoch is not stored yet")
    return Answer(State.HERE, "", warning)


def _unmanaged_records(server: NameServer, name: str, targets: dict[str, set[str]]) -> str:
    """Return a warning if `name` has an address of a family that no claim replaces, or "".

    Such a record is not deleted, because it may be intended, such as that of a proxy.
    """
    for kind in {"A", "AAAA"} - targets.keys():
        if records := server.records(name, kind):
            text = f"its {kind} record {records[0]} does not follow the coordinator"
            remedy = "delete it, or put both families in `params.target`"
            return ProviderWarning(text, remedy).encoded()
    return ""


def _targets(request: Request) -> dict[str, set[str]]:
    """Return this node's addresses by record type."""
    found: dict[str, set[str]] = {}
    for text in split_list(request.params.get("target", request.node_address)):
        try:
            address = ip_address(text.partition("%")[0])
        except ValueError as error:
            problem = f"this node's address in [nodes] is a name: {text}"
            raise misconfigured(problem, "set `params.target` to each node's IP address") from error
        found.setdefault("A" if address.version == 4 else "AAAA", set()).add(str(address))
    return found


def _verify_stored_epoch(request: Request, epoch_name: str, texts: list[str]) -> bool:
    """Return True if the TXT records `texts` contain the epoch of an earlier claim.

    Raises ProviderError if that claim is from another cluster, or from a later epoch than this
    coordinator's.
    """
    claims = re.findall(r'"cluster=(\S+) epoch=([0-9]+) node=(\S+)"', " ".join(texts))
    for cluster, epoch, node in claims:
        if cluster != request.cluster:
            raise misconfigured(
                f"the name belongs to the cluster {cluster}",
                f"if that cluster no longer uses it, delete the TXT record {epoch_name}",
            )
        if int(epoch) > request.epoch and not is_access_test(request):
            raise misconfigured(
                f"{node} claimed the name in epoch {epoch}, and this node has only {request.epoch}",
                f"if the cluster was re-created, delete the TXT record {epoch_name}",
            )
    return bool(claims)
