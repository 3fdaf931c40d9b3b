"""Lists of members have one order, and a digest that changes with them."""

import pytest

from watchdog.core.members.membership import (
    ONLINE_MEMBERS_MAX,
    MemberEntry,
    MemberRole,
    Membership,
    are_same,
    members_digest,
    objection_to,
)

A, B, C = (MemberEntry(name, f"10.0.0.{i}", 9000, 1) for i, name in enumerate("abc", 1))
NEW_C = C._replace(address="10.0.0.24", joining=True)


def test_member_lists_are_ordered_by_era_then_term_then_number() -> None:
    """An unfinished change must not come back."""
    begun, confirmed = Membership(0, 7, 9, (A, B)), Membership(0, 8, 8, (A, B, C))
    assert begun < confirmed < begun.replaced_by((A,))


def test_an_accepted_list_has_the_digest_of_its_file() -> None:
    """A new node with that file and an empty disk must agree with the others."""
    accepted = Membership(0, 7, 9, (A,)).replaced_by((B, A))
    assert accepted.digest(b"id") == members_digest(b"id", [("a", 1), ("b", 1)])


def test_every_part_of_a_changed_list_is_in_its_digest() -> None:
    """Votes and stored lists are compared by it."""
    one = Membership(0, 7, 2, (A, C))
    changes = {"era": 1, "term": 8, "number": 3, "entries": (A, NEW_C), "before": (A,)}
    lists = [one, *(one._replace(**{key: value}) for key, value in changes.items())]
    assert len({each.digest(b"id") for each in lists}) == len(lists)


def test_a_machine_with_the_same_name_at_another_address_is_another_member() -> None:
    """It has not given the promises of the former one."""
    joint = Membership(0, 7, 2, (A, NEW_C), (A, C))
    assert [joint.role_of(entry) for entry in (A, NEW_C, C, B)] == list(MemberRole)
    assert not are_same(joint.entries, joint.before)
    assert are_same((A, B), (B._replace(joining=True), A))


@pytest.mark.parametrize(
    ("entries", "words"),
    [
        ((), "no member would be left"),
        ((A._replace(witness=True), NEW_C), "no member would be left"),
        ((C, NEW_C), "same name"),
        ((A, B._replace(address=A.address)), "same address"),
        ((A,) * (ONLINE_MEMBERS_MAX + 1), "more than 16"),
    ],
)
def test_impossible_members_are_refused(entries, words) -> None:
    """The coordinator checks them itself, whatever sent the request."""
    assert words in objection_to(entries)
