//! The calls of the workload `steps`, by task.

use std::collections::BTreeMap;

use crate::check::history_index::HistoryIndex;
use crate::check::op::Op;
use crate::history::{
    ObservedStep, Request, Response, StepCall, StepRequest, StepResponse, StepTask, Suspension,
};

/// An operation of the workload.
#[derive(Clone, Copy)]
pub struct StepOp<'a> {
    pub op: Op<'a>,
    pub request: &'a StepRequest,
    pub response: Option<&'a StepResponse>,
}

impl<'a> StepOp<'a> {
    pub fn steps(&self) -> &'a [ObservedStep] {
        self.response.map_or(&[], |response| &response.steps)
    }

    pub fn tasks(&self) -> &'a [StepTask] {
        self.response.map_or(&[], |response| &response.tasks)
    }

    pub fn is_accepted(&self) -> bool {
        self.response.is_some_and(|response| response.is_accepted)
    }
}

/// The operations on one task.
#[derive(Default)]
pub struct Workflow<'a> {
    pub ops: Vec<StepOp<'a>>,
    /// For each name, the response that first showed its value.
    pub values: BTreeMap<&'a str, (Op<'a>, &'a ObservedStep)>,
}

impl<'a> Workflow<'a> {
    /// The operations with this call that have a response.
    pub fn answered(&self, call: StepCall) -> impl Iterator<Item = &StepOp<'a>> {
        self.ops
            .iter()
            .filter(move |one| one.request.call == call && one.response.is_some())
    }

    /// The completions that may have taken effect, in the order in which they began.
    pub fn completions(&self) -> impl Iterator<Item = &StepOp<'a>> {
        let ops = self.ops.iter().filter(|one| !one.op.had_no_effect());
        ops.filter(|one| matches!(one.request.call, StepCall::Complete | StepCall::Continue(_)))
    }

    /// The suspensions that may have taken effect, in the order in which they began.
    pub fn suspensions(&self) -> impl Iterator<Item = (&StepOp<'a>, &'a Suspension)> {
        self.ops.iter().filter_map(|one| match &one.request.call {
            StepCall::Suspend(suspension) if !one.op.had_no_effect() => Some((one, suspension)),
            _ => None,
        })
    }

    /// A response that showed the name's value before an operation began.
    pub fn shown_before(&self, name: &str, later: &Op) -> Option<&Op<'a>> {
        self.values
            .get(name)
            .map(|(op, _)| op)
            .filter(|op| op.is_before(later))
    }
}

pub fn step_ops<'a>(view: &HistoryIndex<'a>) -> impl Iterator<Item = StepOp<'a>> {
    view.ops.iter().filter_map(|op| {
        let Request::Steps(request) = op.request else {
            return None;
        };
        let response = match op.response() {
            Some(Response::Steps(response)) => Some(response),
            _ => None,
        };
        Some(StepOp {
            op: *op,
            request,
            response,
        })
    })
}

/// Groups the operations by the uuid of their task.
pub fn workflows<'a>(view: &HistoryIndex<'a>) -> BTreeMap<&'a str, Workflow<'a>> {
    let mut all: BTreeMap<&str, Workflow> = BTreeMap::new();
    for one in step_ops(view) {
        let uuid = match (&one.request.call, one.tasks()) {
            (StepCall::Claim, [task]) => &task.uuid,
            _ if one.request.uuid.is_empty() => continue,
            _ => &one.request.uuid,
        };
        let workflow = all.entry(uuid).or_default();
        workflow.ops.push(one);
        for step in one.steps() {
            let first = workflow.values.entry(&step.name).or_insert((one.op, step));
            if one.op.returned < first.0.returned {
                *first = (one.op, step);
            }
        }
    }
    all
}

/// The list of all the workload's tasks at the end of the round.
pub fn final_list<'a>(view: &HistoryIndex<'a>) -> Option<StepOp<'a>> {
    step_ops(view).find(|one| one.request.call == StepCall::ListFinal && one.response.is_some())
}
