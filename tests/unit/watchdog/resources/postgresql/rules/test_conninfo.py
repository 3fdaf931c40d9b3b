"""Pointing a standby at another server."""

import pytest

from watchdog.resources.postgresql.rules import conninfo
from watchdog.resources.postgresql.rules.conninfo import (
    ServerRoute,
    application_name,
    effective_name,
    literal,
    primary_conninfo,
    read,
    route_of,
    write,
)

ROUTE = ServerRoute("10.0.0.2", "10.0.0.2", "5432")
OPTIONS = {"user": "rep", "password": "it's \\ a secret", "sslmode": "prefer", "passfile": ""}


def test_all_options_are_kept_except_the_target() -> None:
    """Above all the password."""
    text = "host=10.0.0.1 hostaddr=10.0.0.1 port=5433 " + write(OPTIONS)
    found = read(primary_conninfo({"primary_conninfo": text}, ROUTE, "b"))
    assert found == {"host": "10.0.0.2", "port": "5432", "application_name": "b", **OPTIONS}


def test_a_standby_keeps_its_own_name() -> None:
    """`synchronous_standby_names` may have it."""
    settings = {"primary_conninfo": "application_name=mine"}
    assert read(primary_conninfo(settings, ROUTE, "b"))["application_name"] == "mine"


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("", {}),
        ("host = a  port=1", {"host": "a", "port": "1"}),
        (r"password=a\ b\'c", {"password": "a b'c"}),
        ("password='a b' user=''", {"password": "a b", "user": ""}),
    ],
)
def test_every_way_to_write_an_option_is_read(text: str, expected: dict[str, str]) -> None:
    """As the manual of libpq has them."""
    assert read(text) == expected


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("postgresql://", {}),
        ("postgres://rep@10.0.0.1", {"user": "rep", "host": "10.0.0.1"}),
        (
            "postgresql://rep:a%20b%27c@[fd00::1]:5433/db?sslmode=verify-ca&sslrootcert=%2Fca",
            {
                "user": "rep",
                "password": "a b'c",
                "host": "fd00::1",
                "port": "5433",
                "dbname": "db",
                "sslmode": "verify-ca",
                "sslrootcert": "/ca",
            },
        ),
        ("postgresql://a:1,b/?user=rep", {"host": "a,b", "port": "1,", "user": "rep"}),
        ("postgresql://%2Frun%2Fpg/?ssl=true", {"host": "/run/pg", "sslmode": "require"}),
    ],
)
def test_a_uri_is_read(text: str, expected: dict[str, str]) -> None:
    """Otherwise its standby could not take over."""
    assert read(text) == expected
    assert read(write(expected)) == expected


@pytest.mark.parametrize("text", ["postgresql://a:x", "postgresql://a/?user"])
def test_a_uri_that_postgresql_refuses_is_refused(text: str) -> None:
    """A wrong guess could lose the password."""
    with pytest.raises(ValueError, match="URI"):
        read(text)


@pytest.mark.parametrize("text", ["mysql://rep@a/", "host", "=a"])
def test_a_malformed_connection_string_is_refused(text: str) -> None:
    """A wrong guess could lose the password."""
    with pytest.raises(ValueError, match="key=value"):
        read(text)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("host=10.0.0.1", True),
        ("user=rep host=db hostaddr='10.0.0.1' port=5432", True),
        ("host=10.0.0.1 port=5433", False),
        ("host=10.0.0.2", False),
        ("", False),
    ],
)
def test_a_standby_with_the_right_target_is_recognised(text: str, expected: bool) -> None:
    """An existing standby must not be interrupted."""
    assert (route_of(text)[1:] == ("10.0.0.1", "5432")) is expected


@pytest.mark.parametrize(
    ("text", "cluster_name", "expected"),
    [
        ("host=a", "15/main", False),
        ("host=a", "", False),
        ("host=a", "B", True),
        ("host=a", "Old", True),
        ("host=a application_name=mine", "15/main", True),
    ],
)
def test_an_application_name_in_synchronous_standby_names_is_kept(
    text: str, cluster_name: str, expected: bool
) -> None:
    """`old` is in `synchronous_standby_names`."""
    settings = {"primary_conninfo": text, "cluster_name": cluster_name}
    assert (application_name(settings, "b", "b, old") == effective_name(settings)) is expected


def test_a_value_is_quoted_for_sql() -> None:
    """A password may have any character."""
    assert literal(r"a'b\c") == r"E'a''b\\c'"


def test_the_password_source_is_the_one_that_libpq_prefers() -> None:
    inline = "password=a:b passfile=/own"
    moved, contents = conninfo.split_password(inline, "/data")
    assert contents == "*:*:*:*:a\\:b\n"
    sources = [conninfo.password_source(text) for text in (inline, moved, "user=rep")]
    assert sources == ["primary_conninfo", "/data/quorumdog.pgpass", "~/.pgpass"]


@pytest.mark.parametrize("text", ["", "user=rep", "password=''", "password='a\nb'"])
def test_only_a_password_that_fits_a_password_file_is_moved(text: str) -> None:
    assert conninfo.split_password(text, "/data") == (text, "")
