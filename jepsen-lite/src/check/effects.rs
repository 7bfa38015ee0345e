//! The task and the record entry of a `FinishAttempt` take effect together, once, and as its responses report.
//!
//! `linearizability` checks that exactly the calls whose effects were applied have ended their attempts.

use std::collections::{BTreeMap, HashSet};

use crate::history::{NOT_RETURNED, Outcome, Request, Response};

use super::finding::Findings;
use super::history_index::HistoryIndex;
use super::op::Op;

/// What the history shows about one effect.
pub struct EffectHistory<'a> {
    /// The first operation that requested it. Any others repeat it after its acknowledgment.
    pub op: Op<'a>,
    /// The position of the first response that reports the attempt as finished.
    pub acknowledged: usize,
    /// How often the record contains it at the end.
    pub entries: usize,
    read: Op<'a>,
}

/// Effects by the payload of their task.
pub type Effects<'a> = BTreeMap<&'a str, EffectHistory<'a>>;

/// The name of a request's effect.
pub fn name_in(request: &Request) -> Option<&str> {
    match request {
        Request::Act(act) => Some(&act.effect.as_ref()?.payload),
        _ => None,
    }
}

fn final_read<'a>(view: &HistoryIndex<'a>) -> Option<(Op<'a>, &'a str, &'a [String])> {
    view.ops
        .iter()
        .find_map(|op| match (op.request, op.response()?) {
            (Request::Effects { queue }, Response::Effects(names)) => {
                Some((*op, queue.as_str(), names.as_slice()))
            }
            _ => None,
        })
}

/// The effects whose record was read at the end of the round.
pub fn collect<'a>(view: &HistoryIndex<'a>) -> Effects<'a> {
    let mut effects = Effects::new();
    let Some((read, queue, names)) = final_read(view) else {
        return effects;
    };
    for op in &view.ops {
        if let Some(name) = name_in(op.request)
            && matches!(op.request, Request::Act(act) if act.queue == queue)
        {
            effects.entry(name).or_insert(EffectHistory {
                op: *op,
                acknowledged: NOT_RETURNED,
                entries: 0,
                read,
            });
        }
    }
    for call in view.operations {
        if let Some(effect) = name_in(&call.request).and_then(|name| effects.get_mut(name))
            && call.outcome == Outcome::Ok(Response::Done)
        {
            effect.acknowledged = effect.acknowledged.min(call.returned);
        }
    }
    for name in names {
        effects.entry(name).and_modify(|effect| effect.entries += 1);
    }
    effects
}

/// Effects that are missing, repeated, partial, or applied despite a rejection.
pub fn check(view: &HistoryIndex, findings: &mut Findings) {
    let effects = collect(view);
    let touches = view.tasks.values().flat_map(|task| &task.touches);
    let payloads: HashSet<&str> = touches
        .filter_map(|touch| Some(touch.seen?.payload.as_str()))
        .collect();
    for (name, effect) in &effects {
        findings.count_checked();
        let problem = match (effect.entries, payloads.contains(name)) {
            (2.., _) => "was applied more than once",
            (1, false) => "wrote its record, but submitted no task",
            (0, true) => "submitted its task, but wrote no record",
            (0, false) if effect.acknowledged != NOT_RETURNED => "was acknowledged, but is lost",
            // An acknowledgment shows no task, so its operation also counts as unknown.
            (1, true) if !effect.op.is_unknown() => "was rejected, but applied",
            _ => continue,
        };
        let says = format!("the effect {name} {problem}");
        findings.report_violation(&[], says, &[&effect.op, &effect.read]);
    }
    if let Some((read, _, names)) = final_read(view) {
        for name in names
            .iter()
            .filter(|name| !effects.contains_key(name.as_str()))
        {
            findings.report_excess(format!("the effect {name} was never requested"), &read);
        }
    }
}
