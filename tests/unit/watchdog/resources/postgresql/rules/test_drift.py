"""A standby is compared with the primary by effect, and only a certain failure is a fault."""

import base64
import hashlib
import zlib

import pytest

from watchdog.resources.postgresql.rules import drift
from watchdog.resources.postgresql.rules.drift import (
    Clients,
    DatabaseLocale,
    DatabaseNeeds,
    HbaRule,
    Inventory,
    Survey,
)

CLIENTS = Clients(
    {"app": ["+app", "+shop", "/^a"], "shop": ["+shop"], "repl": ["+repl"]},
    {"shop": [], "postgres": []},
    {"a", "b", "10.0.0.1", "10.0.0.2"},
    "repl",
)
APP = "host all app 10.9.0.0/24 md5"
FAULT, WARNING = "clients_rejected", "hba_differs"


def server(rules="", ssl="on", **parts):
    rows = (line.replace(",", "\n").split(" ") for line in rules.split(";") if line)
    return Inventory({"ssl": ssl}, [HbaRule(*(x.strip("-") for x in row)) for row in rows], **parts)


def findings(primary, standby, **known):
    received = drift.decode_inventory(drift.encode_inventory(primary)[0])
    return drift.findings(Survey(standby, clients=CLIENTS, **known), received, "a")


def codes(primary, standby, **known):
    return " ".join(one.code for one in findings(primary, standby, **known))


@pytest.mark.parametrize(
    ("primary", "standby", "expected"),
    [
        (APP, "", FAULT),
        (APP, "host all app 10.9.0.0/25 md5", FAULT),
        (APP, "host postgres app 10.9.0.0/24 md5", FAULT),
        (APP, f"host all all 10.9.0.7/32 reject;{APP}", FAULT),
        ("host all app fd00::/64 md5", "host all app 0.0.0.0/0 md5", FAULT),
        ("host all app 10.0.0.0/24 md5", "host all app 10.0.0.1/32 md5", FAULT),
        ("host all +shop all md5", "host all app all md5", FAULT),
        ("host samerole all all md5", "host sameuser all all md5", FAULT),
        ("host all app all md5", APP, FAULT),
        (APP, "host all app 10.9.0.0/24 ldap", WARNING),
        (APP, "hostssl all app 10.9.0.0/24 md5", WARNING),
        (APP, "host all app .example.org md5", WARNING),
        (APP, "host all app samenet md5", WARNING),
        ("host all app web.example.org md5", APP, WARNING),
        ("host all nobody all md5", "", WARNING),
        ("local all app - peer", "", WARNING),
        ("host all app 127.0.0.1/32 md5", "", WARNING),
        (APP, f"{APP};host all all all reject", ""),
        (APP, f"host all shop all trust;{APP}", ""),
        (APP, "host all app 10.9.0.128/25 md5;host all app 10.9.0.0/25 md5", ""),
        (APP, "host shop,postgres +shop all md5", ""),
        (APP, "host all /^a all md5", ""),
        (f"host all all all reject;{APP}", "", ""),
        ("host all app 10.9.0.0/24 scram-sha-256", APP, ""),
        ("host all app all md5", "host all app 0.0.0.0/0 md5", ""),
        ("host sameuser all all md5", "host shop shop all md5", ""),
        ("host all all 10.0.0.2/32 md5", "host all all 10.0.0.1/32 md5", ""),
        ("host all all b.example.org md5", "host all all a.example.org md5", ""),
        ("host replication all all md5;host postgres repl 10.1.0.0/24 md5", "", ""),
    ],
)
def test_rules_are_compared_by_their_effect(primary, standby, expected):
    assert codes(server(primary), server(standby)) == expected


def test_a_standby_without_tls_has_one_fault():
    rule = "hostssl all app all md5"
    assert codes(server(rule), server(f"{rule};{APP}", "off")) == "ssl_off"
    assert not codes(server(rule, "off"), server())


def test_a_feature_that_only_the_new_primary_has_does_not_prevent_the_switch_back():
    old, new = server(ssl="off"), server(APP)
    assert codes(new, old) == f"{FAULT} ssl_off"
    surplus = drift.surplus(Survey(new, clients=CLIENTS), old)
    assert codes(new._replace(surplus=surplus), old) == f"{WARNING} setting_differs"


@pytest.mark.parametrize(
    ("name", "primary", "standby", "differs"),
    [
        ("timezone", "Etc/UTC", "GMT", False),
        ("timezone", "UTC", "Etc/GMT+1", True),
        ("datestyle", "ISO, MDY", "iso", False),
        ("datestyle", "iso, mdy", "iso, dmy", True),
        ("lc_time", "en_US.UTF-8", "en_US.utf8", False),
        ("lc_messages", "en_US.UTF-8", "C", False),
        ("search_path", "a, b", "b, a", True),
        ("shared_preload_libraries", "a,b", "c, $libdir/b.so, a", False),
        ("shared_preload_libraries", "pg_cron", "", True),
        ("wal_level", "logical", "replica", True),
        ("wal_level", "replica", "logical", False),
        ("max_replication_slots", "9", "10", False),
        ("archive_mode", "on", "always", False),
        ("archive_command", "set", "unset", True),
        ("app.key", "set", None, True),
        ("added.in_a_minor_version", "on", None, False),
    ],
)
def test_settings_are_compared_by_their_meaning(name, primary, standby, differs):
    own = Inventory({} if standby is None else {name: standby})
    assert codes(Inventory({name: primary}), own) == "setting_differs" * differs


@pytest.mark.parametrize(
    ("primary", "standby", "expected"),
    [
        ({"de": "2.27"}, {}, "locale_missing"),
        ({"de": "2.27"}, {"de": "2.28"}, "collation_differs"),
        ({"de": "2.28"}, {"de": "2.28"}, ""),
        ({"de": "2.28"}, {"de": "2.27"}, ""),
        ({}, {}, ""),
    ],
)
def test_a_locale_is_a_fault_only_if_the_standby_is_worse_off(primary, standby, expected):
    used = [DatabaseLocale("de", "shop", recorded="2.27")]
    assert codes(Inventory(locales=primary), Inventory(locales=standby), locales=used) == expected


def test_a_missing_library_is_a_fault_only_if_it_is_used_and_the_primary_has_it():
    primary = Inventory(extensions=["gis"], libraries=["gis-3", "llvmjit"])
    standby = Inventory(extensions=[], libraries=[])
    needs = {"shop": DatabaseNeeds({"gis-3": "gis"})}
    assert codes(primary, standby) == "extension_missing"
    assert codes(primary, standby, needs=needs) == "library_missing"
    assert not codes(standby, standby, needs=needs)


@pytest.mark.parametrize("sent", [b"[]", b"[" * 9999, b'{"rules":[[1]],"settings":{"a":1}}', b""])
def test_an_older_or_malformed_inventory_raises_nothing(sent):
    for text in (None, 1, "é", base64.b64encode(zlib.compress(sent)).decode()):
        assert not drift.findings(Survey(server(APP)), drift.decode_inventory(text), "a")


def test_too_many_rules_are_left_out_instead_of_overflowing_a_message():
    names = (hashlib.sha256(b"%d" % n).hexdigest() for n in range(1000))
    large = server(";".join(f"host {name} {name} all md5" for name in names))
    text, omitted = drift.encode_inventory(large)
    assert (drift.decode_inventory(text), omitted) == (large._replace(rules=None), ["rules"])
    assert codes(server(APP), large) == "not_compared"
