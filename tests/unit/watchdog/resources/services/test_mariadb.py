"""The output of MariaDB's client is parsed into columns, which enter SQL only as values."""

import pytest

from watchdog.resources.services.mariadb import relay_options
from watchdog.resources.services.mariadb_driver import source_options
from watchdog.resources.services.mariadb_session import columns_of, error_of, password_of
from watchdog.resources.services.rules.health import Health, health_of


def test_the_columns_of_all_results_are_merged_and_keep_their_escapes():
    output = b"pos\terror\n4\tpos: 5\\npos\\t6\r\x0c\xe2\x80\xa8\xff\nwritten\n\n"
    error = "pos: 5\\npos\\t6\r\x0c\u2028\ufffd"
    assert columns_of(output) == {"pos": "4", "error": error, "written": ""}


@pytest.mark.parametrize("output", [b"a\n", b"a\n1\n2\n", b"a\tb\n1\n", b"a\n1\t2\n"])
def test_output_that_is_not_one_row_per_result_is_refused(output):
    with pytest.raises(OSError, match="not a table"):
        columns_of(output)


def test_the_name_of_the_relay_log_stays_inside_its_string():
    status = columns_of(b"Relay_Log_File\tRelay_Log_Pos\na\\\\'; DO 0\t4\n")
    assert relay_options(status) == r"RELAY_LOG_FILE = 'a\\''; DO 0', RELAY_LOG_POS = 4"


@pytest.mark.parametrize("offset", ["", "NULL", "-4", "4; DO 0"])
def test_a_relay_log_position_that_is_not_a_number_is_refused(offset):
    with pytest.raises(OSError, match="not a number"):
        relay_options({"Relay_Log_File": "relay.000001", "Relay_Log_Pos": offset})


@pytest.mark.parametrize(
    ("errors", "health"),
    [
        ("ERROR 1040 (08004): Too many connections", Health.TOO_MANY_CLIENTS),
        ("ERROR 2002 (HY000): Can't connect through socket '/s' (2)", Health.NOT_LISTENING),
        ("ERROR 2002 (HY000): Can't connect through socket '/s' (11)", Health.UNKNOWN),
        ("ERROR 2002 (HY000): Can't connect through socket '/s' (13)", Health.UNKNOWN),
        ("ERROR 1146 (42S02) at line 1: Table 'a\nERROR 1040 b' doesn't exist", Health.UNKNOWN),
        ("", Health.UNKNOWN),
    ],
)
def test_an_error_is_classified_by_its_code(errors, health):
    assert health_of(error_of(f"{errors}\n")) is health


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("replication_port", "3306; DO 0"),
        ("replication_port", "0"),
        ("replication_port", "65536"),
        ("replication_passwd", "x" * 97),
        ("replication_passwd", "two\nlines"),
        ("replication_master_ssl_verify", "maybe"),
    ],
)
def test_an_invalid_parameter_is_named_without_its_value(name, value):
    with pytest.raises(OSError, match=name) as caught:
        source_options({name: value})
    assert value not in str(caught.value)


def test_a_password_is_the_first_line_of_its_file(tmp_path):
    (tmp_path / "file").write_text("a b \nc\n")
    params = {"admin_passwd_file": str(tmp_path / "file")}
    assert password_of(params, "admin") == "a b "
    with pytest.raises(OSError, match="either"):
        password_of(params | {"admin_passwd": "d"}, "admin")


@pytest.mark.parametrize("content", [None, b"", b"a\0", b"\xff"])
def test_a_bad_password_file_does_not_look_like_a_stopped_server(tmp_path, content):
    if content is not None:
        (tmp_path / "file").write_bytes(content)
    with pytest.raises(OSError, match="admin_passwd_file") as caught:
        password_of({"admin_passwd_file": str(tmp_path / "file")}, "admin")
    assert caught.type is OSError
