"""The output of MariaDB's client is parsed into columns, which enter SQL only as values."""

import pytest

from watchdog.resources.services.mariadb import relay_options
from watchdog.resources.services.mariadb_session import columns_of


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
