"""Credentials files as editors and shells save them."""

from types import SimpleNamespace

import pytest

from watchdog.providers.common import read_credentials


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_a_byte_order_mark_and_line_ends_are_not_part_of_a_secret(tmp_path, encoding) -> None:
    file = tmp_path / "token"
    file.write_bytes("\ufeffsecret\r\n\r\n".encode(encoding))
    assert read_credentials(SimpleNamespace(credentials_file=file)) == "secret"
