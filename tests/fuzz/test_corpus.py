"""Replays inputs that once caused a failure, and validates the corpus files."""

import pytest

from tests.fuzz import corpus, registry
from tests.fuzz.engine import Run

KEPT = sorted(corpus.FOLDER.rglob("*.hex"))


@pytest.mark.parametrize("name", sorted({file.parent.name for file in KEPT}))
def test_corpus_inputs_no_longer_fail(name: str) -> None:
    """Each file caused a fault when it was written."""
    inputs = corpus.read(name)
    assert inputs
    tally = Run(registry.make(name), 0).replay(inputs)
    assert tally.faults == []
    assert tally.inputs == tally.weighed == len(inputs)


def test_every_corpus_file_has_a_target_and_describes_its_failure() -> None:
    """The directory of a renamed target would not be tested any more."""
    assert KEPT
    for file in KEPT:
        assert file.parent.name in registry.PLACES
        first = file.read_text(encoding="utf-8").splitlines()[0]
        assert first.startswith("# "), f"{file}: no first line that says what was wrong"
