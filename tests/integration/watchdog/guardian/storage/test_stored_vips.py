"""The stored VIP list: root removes what it lists, so only the guardian's own file counts."""

from pathlib import Path

import pytest

from tests.integration.namespaces import private_network
from watchdog.guardian.network.vip import VipSet
from watchdog.guardian.storage import locks, stored_vips
from watchdog.plan.model import VipPlan

VIPS = tuple(VipPlan(f"v{last}", f"10.8.0.{last}", 32, 4, "lo") for last in (1, 2, 3))


@pytest.mark.parametrize(
    ("old", "new", "mode"),
    [
        ('"boot": "', '"boot": "earlier', 0o600),
        ("10.8.0.1", "any", 0o600),
        ("]]}", "", 0o600),
        ("", "", 0o666),
    ],
)
def test_an_untrusted_list_is_ignored(tmp_path: Path, old: str, new: str, mode: int) -> None:
    """It is of an earlier boot, damaged, or open to other users."""
    assert stored_vips.write(str(tmp_path), VIPS) == ""
    assert stored_vips.read(str(tmp_path)) == VIPS
    file = tmp_path / stored_vips.FILE
    file.write_text(file.read_text().replace(old, new))
    file.chmod(mode)
    assert stored_vips.read(str(tmp_path)) is None


@pytest.mark.root
def test_a_former_vip_stays_if_a_node_or_another_cluster_has_it_now() -> None:
    """The list may be days old."""
    with private_network(), locks.reserve_vips(VIPS[:1])[0]:
        each = [VipSet.unwatched((vip,)) for vip in VIPS]
        assert all(one.add(600).ok for one in each)
        assert stored_vips.remove(VIPS, {VIPS[1].address}) == ""
        assert [one.present() for one in each] == [1, 1, 0]
        for one in each:
            one.close()
