"""Encoding and decoding of the runner's payload."""

import json
import string
import zlib
from random import Random

import pytest

from ipc.requests import NOTE_MAX
from watchdog.child.resource_api import ElectionView, PeerView
from watchdog.resources.services.rules.operator_commands import BY_SIZE_MAX, REASON_SIZE_MAX
from watchdog.resources.services.rules.payload import (
    DataRank,
    LegacyOrder,
    RecordCopy,
    ServiceRecord,
    ServiceRow,
    ServicesPayload,
    StorageHolder,
    cut,
    election_state_of,
    read,
)
from watchdog.system.slot_format import RECORD_SIZE_MAX


@pytest.mark.parametrize(
    "text", ["", "[]", "{}", "[" * 9000, ServicesPayload().text.replace("0", '"0"')]
)
def test_other_text_is_not_a_payload(text: str) -> None:
    """For example that of a keeper."""
    assert read(text) is None


def test_the_largest_payload_fits_into_hello_and_the_state_file() -> None:
    """With 16 services, and long names and texts."""
    rng, number = Random(1), 2**41

    def word(size: int) -> str:
        return "".join(rng.choices(string.ascii_lowercase + string.digits, k=size))

    names, nodes = [word(32) for _ in range(16)], [word(63) for _ in range(9)]
    row = ServiceRow("stop_failed", 9999, 9999, cut("\N{DOG}" * 999), number, word(32), word(32))
    orders = {}
    for name in names:
        orders[f"stop {name}"] = LegacyOrder(
            number, "yes", word(BY_SIZE_MAX), word(REASON_SIZE_MAX)
        )
        orders[f"reset {name}"] = LegacyOrder(rng.randrange(number))
        orders[f"restart {name}"] = LegacyOrder(rng.randrange(number), rng.choice(nodes))
    machines = [f"{node}@fd00:1111:2222:3333:{rng.randbytes(8).hex(':', 2)}" for node in nodes]
    stored = ServicesPayload({}, orders, dict.fromkeys(machines, StorageHolder(number)))
    generation = rng.randrange(number) * 10**9
    ranks = {x: DataRank(*(generation + rng.randrange(99) for _ in range(3))) for x in names}
    records = {
        name: RecordCopy(ServiceRecord(x.generation, 10**6, x.generation, nodes[0], (*nodes[1:],)))
        for name, x in ranks.items()
    }
    stored = stored._replace(ranks=ranks, records=records)
    sent = stored._replace(rows=dict.fromkeys(names, row), waiting=word(300), machine=machines[0])
    assert read(sent.text) == sent
    assert len(sent.shortened(0).text) <= NOTE_MAX
    for name, rank in ranks.items():
        own, source = (rng.randrange(10**7) for _ in range(2))
        ranks[name] = rank._replace(
            stamp=own, source_stamp=source, stamp_generation=rank.generation
        )
    assert (
        len(zlib.compress(stored._replace(ranks=ranks).shortened(0).text.encode()))
        <= RECORD_SIZE_MAX
    )


@pytest.mark.parametrize("machine", ["a", "a\nport=1@::1", "-a@::1", "a@::1\n", "a@::1 -v"])
def test_a_payload_with_an_invalid_holder_is_rejected(machine: str) -> None:
    """So the name is neither stored nor passed on."""
    assert read(ServicesPayload(holders={machine: StorageHolder(1)}).text) is None


@pytest.mark.parametrize(("more", "score"), [([], None), ([None], None), ([-5], -5)])
def test_a_row_may_lack_the_score(more, score) -> None:
    """Version 0.2.0 sends none."""
    sent = json.loads(ServicesPayload().text)
    sent["rows"]["db"] = ["running", 0, 1, "", 0, "", "", *more]
    assert read(json.dumps(sent)) == ServicesPayload(
        {"db": ServiceRow("running", 0, 1, score=score)}
    )


def test_the_side_of_a_former_primary_survives_encoding() -> None:
    stored = ServicesPayload(ranks={"a": DataRank(5, side=7), "b": DataRank(5, was_held=True)})
    assert read(stored.text) == stored


@pytest.mark.parametrize("field", ["side", "ended", "recovered", "origin", "stamp_generation"])
def test_each_optional_item_of_a_rank_survives_encoding(field) -> None:
    stored = ServicesPayload(ranks={"a": DataRank(5)._replace(**{field: 7})})
    assert read(stored.text) == stored


@pytest.mark.parametrize("hung", [[], ["hung"]])
@pytest.mark.parametrize("stray", [[], ["stray"]])
def test_the_words_that_replace_a_payload_are_decoded(hung, stray) -> None:
    sender = PeerView("b", 1, " ".join([*hung, *stray, "unconfirmed"]))
    (peer,) = election_state_of("a", ElectionView(others=(sender,))).peers
    assert peer.is_stop_unconfirmed
    assert (peer.is_hung, peer.has_stray) == (bool(hung), bool(stray))
