"""The check of a saga's shared list, with given prompts."""

import pytest
from branch_model.generator import BranchProgram
from branch_model.ledger import BranchRun

PARTIAL = {"task": "saga", "attempt": 1, "tag": "show", "value": [1]}
EFFECT = {"task": "saga", "attempt": 1, "tag": "undo-1", "key": "saga/undo-1"}
COMPLETE = {"task": "saga", "attempt": 2, "tag": "show", "value": [1, 2]}


@pytest.mark.parametrize(
    ("prompts", "interrupted", "is_wrong"),
    [
        ([PARTIAL, COMPLETE], set(), True),
        ([PARTIAL, COMPLETE], {("saga", 1)}, False),
        ([EFFECT, PARTIAL, COMPLETE], {("saga", 1)}, False),
        ([PARTIAL, EFFECT, COMPLETE], {("saga", 1)}, True),
    ],
)
def test_only_an_interrupted_attempt_without_a_further_effect_may_see_a_partial_list(prompts, interrupted, is_wrong):
    run = BranchRun(BranchProgram(0, 3), prompts=prompts, interrupted=interrupted, state="completed")
    assert bool(run.violations()) == is_wrong, run.violations()
