"""Fencing with a witness that runs without privileges."""

from pathlib import Path

from tests.boot.machines import CONFIGURATION, LINK, configure, connected

FENCE = 'fence = ["/usr/bin/touch", "/run/fenced-{node}"]\n[nodes]'
SERVICE = '[service.app]\nagent = "ocf:heartbeat:Dummy"\nshared_storage = true\n'


def test_the_survivor_fences_with_the_help_of_an_unprivileged_witness(
    tmp_path: Path, stage: Path
) -> None:
    """The survivor needs the witness to store that it runs the services."""
    with connected(tmp_path, stage) as found:
        found["gamma"].drop_in("witness.conf")
        for machine in found.values():
            configure(machine, CONFIGURATION.replace("[nodes]", FENCE) + SERVICE)

        def runs(name: str) -> bool:
            return bool(found[name].run("find", "/run", "-name", "Dummy-app.state").strip())

        found["alpha"].run("quorumdog", "wait", "--ready", "--timeout", "100s")
        survivor, holder = sorted(("alpha", "beta"), key=runs)
        found[holder].run("ip", "link", "set", LINK, "down")
        found[survivor].wait("the service", lambda: runs(survivor))
        assert (found[survivor].root / f"run/fenced-{holder}").exists()
        assert "event=helper_exited" not in found["gamma"].log()
