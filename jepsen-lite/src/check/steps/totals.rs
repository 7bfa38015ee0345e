//! The share of the cluster's totals that belongs to tasks with steps.

use std::ops::RangeInclusive;

use super::workflow::{StepOp, Workflow, final_list, step_ops, workflows};
use crate::check::history_index::HistoryIndex;
use crate::check::op::Op;
use crate::history::{NOT_RETURNED, StepCall};

/// For each task, the positions in the history between which it was submitted, or finished.
#[derive(Default)]
pub struct Events(Vec<(usize, usize)>);

impl Events {
    /// The fewest and the most events that a read can count.
    pub fn counted_by(&self, read: &Op) -> RangeInclusive<i64> {
        let certain = self.0.iter().filter(|(_, latest)| *latest < read.invoked);
        let possible = self
            .0
            .iter()
            .filter(|(earliest, _)| *earliest < read.returned);
        certain.count() as i64..=possible.count() as i64
    }

    /// Adds an event that one of these operations caused before `latest`. Without any, no read may count it.
    fn add<'a>(&mut self, causes: impl Iterator<Item = &'a StepOp<'a>>, mut latest: usize) {
        let mut earliest = NOT_RETURNED;
        for cause in causes.filter(|cause| !cause.op.had_no_effect()) {
            earliest = earliest.min(cause.op.invoked);
            latest = latest.min(cause.op.returned);
        }
        self.0.push((earliest, latest));
    }
}

/// Returns the submits and the ends of the tasks in the final list.
pub fn submits_and_ends(view: &HistoryIndex) -> [Events; 2] {
    let [mut submits, mut ends] = <[Events; 2]>::default();
    let Some(list) = final_list(view) else {
        return [submits, ends];
    };
    let (workflows, none) = (workflows(view), Workflow::default());
    let workflow = |uuid: &str| workflows.get(uuid).unwrap_or(&none);
    for task in list.tasks() {
        let calls = |call| {
            workflow(&task.uuid)
                .ops
                .iter()
                .filter(move |one| one.request.call == call)
        };
        if let Some((parent, name)) = &task.parent {
            let spawns = workflow(parent)
                .suspensions()
                .filter(|(_, wait)| wait.names.contains(name));
            submits.add(spawns.map(|(one, _)| one), list.op.returned);
        } else if let Some(chat) = &task.chat {
            // Any message or completion of the chat may have submitted it.
            let first_send = step_ops(view)
                .find(|one| matches!(&one.request.call, StepCall::Send(to, _) if to == chat));
            let claimed = calls(StepCall::Claim).map(|one| one.op.returned).min();
            let earliest = first_send.map_or(NOT_RETURNED, |send| send.op.invoked);
            submits
                .0
                .push((earliest, claimed.unwrap_or(list.op.returned)));
        } else {
            submits.add(calls(StepCall::Start), list.op.returned);
        }
        if task.is_archived {
            ends.add(workflow(&task.uuid).completions(), list.op.returned);
        }
    }
    [submits, ends]
}
