"""The key file alarm is raised exactly if a restart would not arrive at the key in use."""

import pytest

from watchdog.conditions import alarm_texts
from watchdog.conditions.occurrence import TEXT_ONLY
from watchdog.core.key_rotation import KeyRing
from watchdog.plan.feed import FileFindings
from watchdog.shell.handlers.reload import firewall_alarm, key_alarm
from watchdog.wire import keyring

CLUSTER = bytes(32)
KEYS = FIRST, SECOND, THIRD, FOREIGN = [keyring.key_of(bytes([n]) * 32, CLUSTER) for n in range(4)]
RINGS = [
    KeyRing(FIRST),
    KeyRing(FIRST, new=SECOND),
    KeyRing(SECOND, old=FIRST),
    KeyRing(SECOND, retired=(FIRST,)),
    KeyRing(THIRD, old=SECOND, retired=(FIRST,)),
    KeyRing(THIRD, retired=(FIRST, SECOND)),
]


@pytest.mark.parametrize("ring", RINGS)
def test_the_alarm_predicts_what_a_restart_does(ring):
    for configured in (*ring.retired, *ring.accepted):
        stored = keyring.pack_ring(ring, configured, CLUSTER, bytes(keyring.RANDOM_SIZE))
        for in_file in KEYS:
            alarm = key_alarm(FileFindings(key_id=in_file.number), ring, configured)
            if alarm and "retired" in alarm.cause:
                with pytest.raises(keyring.RetiredKeyError):
                    keyring.unpack_ring(stored, in_file, CLUSTER)
            else:
                assert keyring.unpack_ring(stored, in_file, CLUSTER) == (None if alarm else ring)


def test_an_unknown_key_is_no_alarm_but_an_unusable_file_is():
    assert key_alarm(FileFindings(), RINGS[0], FIRST) is None
    assert key_alarm(FileFindings(key_error="is gone"), RINGS[0], FIRST).cause == "is gone"


def test_each_file_alarm_gets_its_own_fields_unless_the_guardian_is_too_old_to_forward_them():
    key = alarm_texts.KEY_FILE_REFUSED.report(detail="is gone", advice="restore it")
    firewall = alarm_texts.FIREWALL_HAS_GATE.report(path="/etc/nftables.conf")
    for sent in ((key.occurrence, firewall.occurrence), ()):
        alarms = (
            key_alarm(FileFindings(key_error=key.text), RINGS[0], FIRST, sent),
            firewall_alarm(firewall.text, sent),
        )
        assert [one.text for one in alarms] == [key.text, firewall.text]
        assert tuple(one.occurrence for one in alarms) == (sent or (TEXT_ONLY, TEXT_ONLY))
        assert firewall_alarm("", sent) is None
