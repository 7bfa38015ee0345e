//! Each acknowledged message is received once and in order, across all tasks of its chat.

use std::collections::BTreeMap;

use super::values::check_source;
use super::workflow::{StepOp, final_list, step_ops, workflows};
use crate::check::finding::Findings;
use crate::check::history_index::HistoryIndex;
use crate::check::op::Op;
use crate::history::{NOT_RETURNED, StepCall};

/// A message that is the value of a task's name.
struct Receipt<'a> {
    uuid: &'a str,
    chat: Option<&'a str>,
    value: &'a str,
    shown: Op<'a>,
}

/// Order is checked between any two sends that don't overlap, which includes those of one sender.
pub fn check(view: &HistoryIndex, findings: &mut Findings) {
    let sends = possible_sends(view);
    let mut received = BTreeMap::new();
    // For each chat, the received message whose send began last.
    let mut newest: BTreeMap<&str, (Op, Op)> = BTreeMap::new();
    for Receipt {
        uuid,
        chat,
        value,
        shown,
    } in receipts(view, findings)
    {
        let send = sends.get(value).filter(|(to, _)| Some(*to) == chat);
        let Some((chat, send)) = send else {
            let says = format!("{uuid} received {value}, which was not sent to its chat");
            findings.report_violation(&[uuid], says, &[&shown]);
            continue;
        };
        let (other, other_shown) = newest.entry(chat).or_insert((send.op, shown));
        if let Some(first) = received.insert(value, shown) {
            let says = format!("{chat} received {value} twice");
            findings.report_violation(&[uuid], says, &[&first, &shown]);
        } else if send.op.is_before(other) {
            let says = format!("{chat} received {value} after a later message");
            findings.report_violation(&[uuid], says, &[&send.op, other, other_shown, &shown]);
        } else if send.op.invoked > other.invoked {
            (*other, *other_shown) = (send.op, shown);
        }
    }

    let Some(list) = final_list(view) else { return };
    for (value, (chat, send)) in sends {
        findings.count_checked();
        if send.response.is_some() && !received.contains_key(value) {
            let says = format!("{chat} never received {value}");
            findings.report_violation(&[], says, &[&send.op, &list.op]);
        }
    }
}

/// The sends that may have taken effect and their chats, by value.
fn possible_sends<'a>(view: &HistoryIndex<'a>) -> BTreeMap<&'a str, (&'a str, StepOp<'a>)> {
    let possible = step_ops(view).filter(|one| !one.op.had_no_effect());
    let sends = possible.filter_map(|one| match &one.request.call {
        StepCall::Send(chat, value) => Some((value.as_str(), (chat.as_str(), one))),
        _ => None,
    });
    sends.collect()
}

/// Checks that received values never change, and returns them in each chat's order. A handler has seen all of its
/// task's messages before it completes the task, and the chat's next task exists only after that.
fn receipts<'a>(view: &HistoryIndex<'a>, findings: &mut Findings) -> Vec<Receipt<'a>> {
    let mut receipts = BTreeMap::new();
    for (uuid, workflow) in workflows(view) {
        check_source(uuid, &workflow, "message", findings);
        let end = workflow
            .completions()
            .next()
            .map_or(NOT_RETURNED, |one| one.op.invoked);
        let mut tasks = workflow.ops.iter().flat_map(StepOp::tasks);
        let chat = tasks.find_map(|task| task.chat.as_deref());
        for (name, (shown, step)) in &workflow.values {
            if step.source == "message" {
                let (value, shown) = (step.value.as_str(), *shown);
                receipts.insert(
                    (end, uuid, *name),
                    Receipt {
                        uuid,
                        chat,
                        value,
                        shown,
                    },
                );
            }
        }
    }
    receipts.into_values().collect()
}
