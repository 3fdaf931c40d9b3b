"""The setting `synchronous_standby_names`."""

import pytest

from watchdog.resources.postgresql.rules.synchronous import (
    CommitPolicy,
    SynchronousStandbys,
    encoded_policy,
    policy_of,
    read,
    turned,
)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("", SynchronousStandbys()),
        ("b", SynchronousStandbys(1, ("b",))),
        ("b, c", SynchronousStandbys(1, ("b", "c"))),
        ("2 (b, c, d)", SynchronousStandbys(2, ("b", "c", "d"))),
        ("FIRST 2 (b,c)", SynchronousStandbys(2, ("b", "c"))),
        ("any 1 ( b , c )", SynchronousStandbys(1, ("b", "c"))),
        ("ANY 1(*)", SynchronousStandbys(1, ("*",))),
        ('"my ""b""", c', SynchronousStandbys(1, ('my "b"', "c"))),
        ("first, any", SynchronousStandbys(1, ("first", "any"))),
    ],
)
def test_every_form_of_the_setting_is_read(text: str, expected: SynchronousStandbys) -> None:
    """As the manual of PostgreSQL has them."""
    assert read(text) == expected


@pytest.mark.parametrize("text", ["b c", "2 (b", "(b)", ", b"])
def test_an_unknown_form_is_refused(text: str) -> None:
    """A wrong guess could lose commits."""
    with pytest.raises(ValueError, match="cannot be read"):
        read(text)


@pytest.mark.parametrize(
    ("text", "answering", "missing"),
    [
        ("", "", ()),
        ("ANY 1 (b, c)", "b", ("c",)),
        ("ANY 1 (b, c)", "bc", ()),
        ("ANY 1 (a, b, c)", "bc", ()),
        ("ANY 2 (b, c, d)", "bc", ()),
        ("ANY 2 (b, c, d)", "b", ("c", "d")),
        ("2 (B, C)", "b", ()),
        ("*", "b", ("c",)),
        ("*", "bc", ()),
        ("b", "c", ("b",)),
    ],
)
def test_absent_standbys_are_awaited_if_they_alone_could_confirm_a_commit(
    text: str, answering: str, missing: tuple[str, ...]
) -> None:
    """`missing` is awaited then."""
    assert read(text).missing(answering, "a", ("a", "b", "c")) == missing


@pytest.mark.parametrize(
    ("setting", "changed"),
    [
        ("FIRST 1 (b, c)", 'FIRST 1 ("a", c)'),
        ('ANY 1 ("B", c)', 'ANY 1 ("a", c)'),
        ("b", '"a"'),
        ("ANY 1 (a, b, c)", "ANY 1 (a, b, c)"),
        ("2 (c, d)", "2 (c, d)"),
        ("*", "*"),
        ("", ""),
    ],
)
def test_a_promoted_standby_lists_the_old_primary_in_place_of_itself(
    setting: str, changed: str
) -> None:
    """It takes over the rule of the last primary, a."""
    assert turned(setting, "a", "b") == changed


@pytest.mark.parametrize(
    ("names", "senders", "missing"),
    [
        ("ANY 2 (*)", "bcd", ()),
        ("ANY 2 (*)", "bcdx", ("d",)),
        ("ANY 2 (b, c, d)", "bbcd", ("d",)),
        ("ANY 2 (b, c, x)", "bcx", ()),
    ],
)
def test_a_standby_is_awaited_if_it_and_a_non_member_could_confirm_a_commit(
    names, senders, missing
):
    policy = CommitPolicy(names).with_members({node: node for node in "bcd"}, senders)
    assert policy_of(encoded_policy(policy)).standbys.missing("bc", "a", "abcd") == missing
