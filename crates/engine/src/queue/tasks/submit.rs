//! Submit: creates a task, or returns the task that an earlier try of the same request created.

mod duplicates;
mod optional_fields;

use std::sync::Arc;

use prost::Message;
use uuid::Uuid;

use self::duplicates::{KeyUsers, plan_existing_uuid, plan_replacement, planned_row};
use self::optional_fields::new_extras;
use crate::now::Now;
use crate::proto::durable::Submit;
use crate::queue::base::step::{Step, parse_uuid, reject};
use crate::queue::base::{interned_names, lookup, payloads};
use crate::queue::limits::{grouping, queue_limits};
use crate::queue::rules::imported_deaths::{adopt_imported_death, starts_dead};
use crate::queue::rules::retry_policy::{self, DeclaredDefaults};
use crate::queue::rules::submit_defaults::apply_timeout_defaults;
use crate::queue::rules::unique_keys::{self, HolderDecision};
use crate::queue::workflows::dependencies::{AuthorizedQueues, Dependencies};
use crate::queue::{Outcome, Rejection, TaskRow};
use crate::store::keyed_limits::MAX_LIMIT_UNITS;
use crate::store::rows::digest::digest;
use crate::store::rows::{CachedHash, History, Name, Task};
use crate::store::{Change, StoreError, View};
use crate::traces;
pub(crate) use duplicates::duplicate_outcome;

/// What a submit does, given the tasks that already have its uuid or unique key.
pub(crate) enum SubmitPlan {
    /// It creates this task.
    New(NewTask),
    /// It returns the task that the same request created before.
    Existing(TaskRow),
    /// It returns the live task that holds the unique key.
    Held(Arc<Task>),
    /// It replaces the payload of the live task that holds the unique key.
    Replaced(Arc<Task>, Change),
    /// It is rejected.
    Refused(Rejection),
}

/// A task to be created.
pub(crate) struct NewTask {
    /// The task.
    pub task: Arc<Task>,
    /// Changes that must be recorded first: other tasks give up a unique key, or are linked to this one.
    pub first: Vec<Change>,
}

impl NewTask {
    /// All changes, in order.
    pub fn into_changes(mut self) -> Vec<Change> {
        self.first.push(Change::Submit(self.task));
        self.first
    }
}

pub(crate) fn step(view: &impl View, now: Now, submit: Submit) -> Result<Step, StoreError> {
    Ok(match plan(view, now, submit, None)? {
        SubmitPlan::New(new) => {
            let outcome = Outcome::Task(Some(TaskRow::Live(new.task.clone())));
            (outcome, new.into_changes())
        }
        SubmitPlan::Existing(task) => (Outcome::Task(Some(task)), Vec::new()),
        SubmitPlan::Held(task) => (duplicate_outcome(view, task), Vec::new()),
        SubmitPlan::Replaced(task, change) => (duplicate_outcome(view, task), vec![change]),
        SubmitPlan::Refused(refusal) => reject(refusal),
    })
}

/// Plans a submit. Only a client-supplied uuid can already exist, so other uuids are not looked up.
///
/// `ending` is the live task that the same step archives first; its unique key is treated as free.
pub(crate) fn plan(
    view: &impl View,
    now: Now,
    submit: Submit,
    ending: Option<&Task>,
) -> Result<SubmitPlan, StoreError> {
    plan_with_default_run(view, now, submit, ending, None)
}

/// Like [`plan`], with the run that the task joins if a limit requires one.
pub(crate) fn plan_with_default_run(
    view: &impl View,
    now: Now,
    mut submit: Submit,
    ending: Option<&Task>,
    default_run: Option<&Name>,
) -> Result<SubmitPlan, StoreError> {
    let uuid = match validate(&submit) {
        Ok(uuid) => uuid,
        Err(refusal) => return Ok(SubmitPlan::Refused(refusal)),
    };
    // Requests are compared with the server's defaults filled in: it doesn't matter which values the client left out.
    let is_default_timeout = std::mem::take(&mut submit.is_default_timeout);
    let times_out_waiting = std::mem::take(&mut submit.times_out_waiting);
    let unseen = std::mem::take(&mut submit.unseen);
    let checked = AuthorizedQueues::take(&mut submit);
    let defaults = DeclaredDefaults::take(&mut submit);
    let KeyUsers {
        holder,
        taken,
        follower,
    } = KeyUsers::find(view, &submit, ending)?;
    let mut request_digest = 0;
    if submit.client_uuid {
        // A retry may come from another span of the submitter's trace.
        let trace: Vec<_> = traces::context::take(&mut submit.metadata).collect();
        request_digest = digest(&submit.encode_to_vec());
        submit.metadata.extend(trace);
        if let Some(task) = lookup::find_by_uuid(view, uuid)? {
            let is_retry = task.request_digest == request_digest;
            return Ok(plan_existing_uuid(view, task, is_retry, submit, holder));
        }
    }
    let named = match Dependencies::take(view, &mut submit, &unseen, checked) {
        Ok(named) => named,
        Err(refusal) => return Ok(SubmitPlan::Refused(refusal)),
    };
    let mut ahead = None;
    if let Some(holder) = holder {
        match unique_keys::decide(view, &submit, holder, ending)? {
            HolderDecision::Keeps(holder) => return Ok(SubmitPlan::Held(holder)),
            HolderDecision::Replaces(task) => return Ok(plan_replacement(view, now, submit, task)),
            HolderDecision::Follows(holder) => ahead = Some(holder),
        }
    }
    let waits = !named.is_join() && (ahead.is_some() || !starts_dead(view, now, &submit));
    if waits && let Err(refusal) = queue_limits::check_max_waiting(view, &submit.queue, ending) {
        return Ok(SubmitPlan::Refused(refusal));
    }
    if let Some(before) = ending.filter(|_| submit.run.is_empty()) {
        submit.run = before.extras.run.to_string();
    }
    submit.times_out_waiting = times_out_waiting;
    let given_timeout_s = apply_timeout_defaults(view, &mut submit, is_default_timeout);
    let task = Task {
        given_timeout_s,
        ..new_task(view, now, uuid, submit, request_digest)
    };
    let mut task = retry_policy::for_new_task(view, task, defaults);
    adopt_imported_death(view, &mut task);
    let mut first: Vec<Change> = taken.into_iter().collect();
    if let Err(refusal) = named.link(view, &mut task, ending, &mut first)? {
        return Ok(SubmitPlan::Refused(refusal));
    }
    // Grouping depends on the task's run, which is set by now.
    if let Err(refusal) = grouping::admit(view, &mut task, ending, default_run) {
        return Ok(SubmitPlan::Refused(refusal));
    }
    if let Some(ahead) = ahead {
        let ahead = planned_row(&first, ahead);
        first.push(unique_keys::enqueue_behind(&mut task, ahead));
    } else if let Some(follower) = follower {
        let follower = planned_row(&first, follower);
        first.push(unique_keys::take_follower(&mut task, follower));
    }
    let task = Arc::new(task);
    Ok(SubmitPlan::New(NewTask { task, first }))
}

/// The task's uuid, if the submit is well formed.
fn validate(submit: &Submit) -> Result<Uuid, Rejection> {
    match submit.costs.iter().all(is_valid_cost) {
        true => parse_uuid(&submit.uuid),
        false => Err(Rejection::Malformed {
            reason: "a cost has no unit, or is too large to be summed",
        }),
    }
}

/// Whether a cost has a valid unit, and is small enough for the costs of all tasks to be summed.
fn is_valid_cost((unit, cost): (&String, &u64)) -> bool {
    !unit.is_empty() && !unit.contains(char::is_control) && *cost <= MAX_LIMIT_UNITS
}

fn new_task(
    view: &impl View,
    now: Now,
    uuid: Uuid,
    mut submit: Submit,
    request_digest: u128,
) -> Task {
    let counts = view.counts();
    let starts_ns = submit.not_before_ns.max(now.wall_ns);
    let starts = Now {
        wall_ns: starts_ns,
        steady_ns: now.steady_at(starts_ns),
    };
    let queue = interned_names::queue(counts, &submit.queue);
    let current_state = interned_names::state(counts, &queue, &[], &submit.current_state);
    let auto_target_state =
        interned_names::state(counts, &queue, &[&current_state], &submit.auto_target_state);
    Task {
        uuid,
        seq: view.header().next_seq,
        queue,
        current_state,
        auto_target_state,
        submit_time_ns: now.wall_ns,
        update_time_ns: now.wall_ns,
        timed_from: starts,
        timeout_s: match submit.times_out_waiting {
            true => submit.timeout_s.max(0),
            false => 0,
        },
        given_timeout_s: 0,
        priority: submit.priority,
        payload: payloads::detach(&std::mem::take(&mut submit.payload)),
        attempt: 0,
        worker: Name::default(),
        claim_timeout_s: submit.claim_timeout_s.max(0),
        request_digest,
        not_before_ns: submit.not_before_ns.max(0),
        max_attempts: submit.max_attempts.max(0),
        is_delayed: submit.not_before_ns > now.wall_ns,
        claimed_ns: 0,
        history: History::default(),
        extras: new_extras(view, starts, submit).into(),
        known_hash: CachedHash::default(),
    }
}
