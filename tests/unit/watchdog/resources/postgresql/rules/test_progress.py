"""How far the last primary was, as the keepers know it after its death."""

from watchdog.resources.postgresql.rules.payload import KeeperPayload, WalProgress
from watchdog.resources.postgresql.rules.record import PrimaryRecord
from watchdog.resources.postgresql.rules.server import ServerRole, ServerState

LINE = PrimaryRecord(5, 7, 1, "a")
STANDBY = ServerState(ServerRole.STANDBY, "", 7, 1, 100)


def primary(position: int) -> ServerState:
    """The server of `a`."""
    return ServerState(ServerRole.PRIMARY, "", 7, 1, position)


def test_the_primary_reports_its_position_at_most_once_a_second() -> None:
    """Each change is sent to all nodes."""
    own, said = WalProgress("a"), []
    for now_ms, position in ((0, 100), (400, 200), (999, 300), (1000, 400)):
        own.update(primary(position), LINE, (), now_ms)
        said.append(own.to_report(primary(position), is_asked=False))
    assert said == [100, 100, 100, 400]


def test_in_a_takeover_the_highest_known_position_is_repeated() -> None:
    """So all keepers make the same choice. At other times only the primary speaks."""
    other = WalProgress("b")
    other.update(STANDBY, LINE, [KeeperPayload(LINE, reached=300)], 0)
    other.update(STANDBY, LINE, [KeeperPayload(LINE, reached=200)], 10)
    assert other.to_report(STANDBY, is_asked=False) == 0
    assert other.to_report(STANDBY, is_asked=True) == 300


def test_the_position_belongs_to_one_primary() -> None:
    """A new timeline begins where the last one was left. A new epoch changes nothing."""
    other = WalProgress("b")
    other.update(STANDBY, LINE, [KeeperPayload(LINE, reached=300)], 0)
    other.update(STANDBY, LINE._replace(epoch=6), (), 10)
    assert other.reached == 300
    other.update(STANDBY, LINE._replace(timeline=2), [KeeperPayload(LINE, reached=300)], 20)
    assert other.reached == 0
