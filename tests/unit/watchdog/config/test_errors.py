"""The text of an error on a terminal."""

from watchdog.config.errors import ConfigDiagnostic, ConfigError, dotted


def test_a_diagnostic_shows_location_problem_reason_and_remedy() -> None:
    """The first line can stand alone; the others appear only if they have content."""
    fault = ConfigDiagnostic("f.conf:3", "is wrong", "it breaks", "mend it")
    assert str(fault) == "f.conf:3: is wrong\n    why: it breaks\n    do:  mend it"
    assert str(ConfigDiagnostic("f.conf:3", "is wrong")) == "f.conf:3: is wrong"


def test_error_holds_all_errors_and_the_exit_code() -> None:
    error = ConfigError([ConfigDiagnostic("a", "b"), ConfigDiagnostic("c", "d")])
    assert (len(error.errors), error.exit_code, str(error)) == (2, 2, "a: b\nc: d")
    assert dotted(("a", "b")) == "a.b"
