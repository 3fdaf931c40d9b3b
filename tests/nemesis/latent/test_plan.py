"""The selection of latent faults from a seed."""

import pytest

from tests.nemesis.latent.fault import NODES_OF
from tests.nemesis.latent.plan import LATENT_FAULTS, named, trials
from tests.nemesis.plan import PlanError


def test_a_default_run_tries_every_kind_once():
    tried = [fault.name for trial in trials(1, None, []) for fault, _ in trial.faults]
    assert sorted(tried) == sorted({fault.name for fault in LATENT_FAULTS})


def test_the_seed_determines_the_trials():
    assert trials(1, 40, []) == trials(1, 40, []) != trials(2, 40, [])


def test_two_faults_of_one_trial_hit_different_nodes_of_one_cluster():
    pairs = [trial for trial in trials(1, 300, []) if len(trial.faults) == 2]
    assert len(pairs) > 20
    for trial in pairs:
        (_, first), (_, second) = trial.faults
        assert first != second
        assert NODES_OF[first] == NODES_OF[second]


def test_the_printed_name_repeats_a_trial():
    for trial in trials(1, 300, []):
        assert named(trial.name).name == trial.name


@pytest.mark.parametrize(
    "name", ["typo@one", "hung-disk", "drained@witness", "drained@one + hung-disk@witness"]
)
def test_an_impossible_trial_is_refused(name):
    with pytest.raises(PlanError):
        named(name)
