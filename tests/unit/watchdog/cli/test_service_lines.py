"""Services in `status`."""

from tests.unit.watchdog.test_service_view import with_app
from watchdog.cli.service_lines import lines, table


def test_the_probe_is_shown_beside_its_timeout() -> None:
    """So an operator sees how much room is left."""
    assert list(table(with_app(), 100)) == [
        "  SERVICE  STATE    NODE   FAILED  PROBE HERE     AGENT",
        "  app      running  alpha  1       12 ms of 20 s  lsb:app",
    ]
    assert not list(table({}, 100))


def test_each_sentence_names_the_command_that_ends_it() -> None:
    """Orders and failures are easily forgotten."""
    body = with_app(stopped={"by": "ann", "reason": "upgrade"}, place={"barred_s": 590})
    stopped, barred = lines(body)
    assert "by ann: upgrade (`quorumdog service start app`" in stopped
    assert "for 10 min (`quorumdog service reset app`" in barred
