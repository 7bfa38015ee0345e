//! Submit: creates a task, or returns the task that an earlier try of the same request created.

use std::sync::Arc;

use prost::Message;
use uuid::Uuid;

use crate::now::Now;
use crate::proto::durable::Submit;
use crate::queue::base::step::{Step, parse_uuid, reject};
use crate::queue::base::{interned_names, lookup, payloads};
use crate::queue::limits::{grouping, queue_limits};
use crate::queue::rules::backoff;
use crate::queue::rules::unique_keys::{self, HolderDecision};
use crate::queue::steps::handover;
use crate::queue::workflows::dependencies::{AuthorizedQueues, Dependencies};
use crate::queue::{Outcome, Rejection, TaskRow};
use crate::store::keyed_limits::MAX_LIMIT_UNITS;
use crate::store::rows::digest::digest;
use crate::store::rows::{Backoff, CachedHash, DEAD, Extras, History, Name, Task};
use crate::store::{Change, StoreError, View};
use crate::traces;
use crate::version;

const NS_PER_S: i64 = 1_000_000_000;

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

/// Returns the outcome of a submit that created no task because its unique key is held.
pub(crate) fn duplicate_outcome(view: &impl View, holder: Arc<Task>) -> Outcome {
    let holder = TaskRow::Live(holder);
    match view.has(version::DUPLICATE_OUTCOME) {
        true => Outcome::Held(holder),
        false => Outcome::Task(Some(holder)),
    }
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
    let queues_attempts = submit.queue_max_attempts.take();
    let queues_backoff = submit.queue_backoff.take();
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
    apply_retry_defaults(view, &mut submit, queues_attempts, queues_backoff);
    let mut task = Task {
        given_timeout_s,
        ..new_task(view, now, uuid, submit, request_digest)
    };
    mark_unlimited_attempts(view, &mut task, queues_attempts);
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

/// The live task that a submit meets under its unique key. At most one field is set.
struct KeyUsers {
    holder: Option<Arc<Task>>,
    /// Takes the key from a dead task.
    taken: Option<Change>,
    /// Waits behind the canceled task that the submit continues. The continuation must compensate before it starts.
    follower: Option<Arc<Task>>,
}

impl KeyUsers {
    fn find(view: &impl View, submit: &Submit, ending: Option<&Task>) -> Result<Self, StoreError> {
        let holder = unique_keys::find_holder(view, submit, ending)?;
        let taken = holder
            .as_ref()
            .and_then(|holder| unique_keys::take_key_from_dead(view, holder));
        let mut holder = holder.filter(|_| taken.is_none());
        let canceled = ending.filter(|ending| {
            unique_keys::is_canceled(view, ending)
                && handover::inherits_cancellation(ending, submit.metadata.get("function"))
        });
        let follower = holder
            .take_if(|holder| canceled.is_some_and(|it| unique_keys::waits_for(holder, it.uuid)));
        Ok(Self {
            holder,
            taken,
            follower,
        })
    }
}

/// A task's row after the planned changes, which may have made it a part of the new task.
fn planned_row(changes: &[Change], task: Arc<Task>) -> Arc<Task> {
    let mut rows = changes
        .iter()
        .rev()
        .filter_map(|change| change.live_rows().1);
    rows.find(|row| row.uuid == task.uuid)
        .cloned()
        .unwrap_or(task)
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

/// Replaces a waiting task's payload, unless the new costs exceed a limit.
fn plan_replacement(view: &impl View, now: Now, submit: Submit, task: Arc<Task>) -> SubmitPlan {
    let costs = unique_keys::to_costs(view, submit.costs.clone());
    if let Err(refusal) = queue_limits::check_costs(view, &task, costs.as_deref()) {
        return SubmitPlan::Refused(refusal);
    }
    let (task, change) = unique_keys::replace_payload(view, now, submit, task);
    SubmitPlan::Replaced(task, change)
}

/// Whether a cost has a valid unit, and is small enough for the costs of all tasks to be summed.
fn is_valid_cost((unit, cost): (&String, &u64)) -> bool {
    !unit.is_empty() && !unit.contains(char::is_control) && *cost <= MAX_LIMIT_UNITS
}

/// Whether a submit creates a task that is already dead. Dead tasks don't count towards `max_waiting`; in earlier
/// cluster versions they did.
fn starts_dead(view: &impl View, now: Now, submit: &Submit) -> bool {
    let is_dead = *submit.current_state == *DEAD && submit.not_before_ns <= now.wall_ns;
    is_dead && view.has(version::EXACT_WAITING_COUNTS)
}

/// Plans a submit whose uuid already exists.
fn plan_existing_uuid(
    view: &impl View,
    task: TaskRow,
    is_retry: bool,
    submit: Submit,
    holder: Option<Arc<Task>>,
) -> SubmitPlan {
    let uuid = task.uuid;
    let is_behind = |holder: &Task| {
        unique_keys::waits_for(&task, holder.uuid) && view.has(version::CANCELED_HOLDERS)
    };
    match holder {
        Some(holder) if holder.uuid != uuid && !is_behind(&holder) => {
            SubmitPlan::Refused(Rejection::KeyTaken {
                uuid,
                unique_key: submit.unique_key.into(),
                holder: holder.uuid,
            })
        }
        _ if is_retry => SubmitPlan::Existing(task),
        _ => SubmitPlan::Refused(Rejection::UuidTaken { uuid }),
    }
}

/// Replaces the server's default timeout with the queue's. Returns the timeout that the task's claims start with: the
/// same one, or 0 if it is a default and the queue has its own default for claims.
fn apply_timeout_defaults(view: &impl View, submit: &mut Submit, is_default: bool) -> i64 {
    let settings = view.controls().get(&submit.queue);
    if let Some(settings) = settings
        .map(|control| &control.settings)
        .filter(|_| is_default)
    {
        if settings.default_timeout_s > 0 {
            submit.timeout_s = settings.default_timeout_s;
        }
        if settings.default_claim_timeout_s > 0 {
            return 0;
        }
    }
    submit.timeout_s.max(-1)
}

/// Applies the queue's retry defaults where the submit requests them or specifies no value.
fn apply_retry_defaults(
    view: &impl View,
    submit: &mut Submit,
    queues_attempts: Option<bool>,
    queues_backoff: Option<bool>,
) {
    let control = view.controls().get(&submit.queue);
    let settings = control.map(|control| &control.settings);
    let backoff = settings.and_then(|settings| settings.default_backoff);
    if backoff.is_some() && queues_backoff.unwrap_or(submit.backoff.is_none()) {
        submit.backoff = backoff;
    }
    let max_attempts = settings.map_or(0, |settings| settings.default_max_attempts);
    if max_attempts > 0 && queues_attempts.unwrap_or(submit.max_attempts <= 0) {
        submit.max_attempts = max_attempts;
    } else if queues_attempts == Some(true)
        && submit.max_attempts > 0
        && view.has(version::DEFAULT_RETRY_CAPS)
        && let Some(given) = &mut submit.backoff
    {
        let has_no_cap = given.cap_s == backoff::NO_CAP_S;
        if has_no_cap && given.jitter_percent == 0 && !view.has(version::EXACT_JITTER) {
            given.jitter_percent = backoff::LIBRARY_BACKOFF.jitter_percent;
        }
        given.cap_s = backoff::with_default_cap((*given).into()).cap_s;
    }
}

fn mark_unlimited_attempts(view: &impl View, task: &mut Task, queues_attempts: Option<bool>) {
    let is_explicit = queues_attempts == Some(false);
    if is_explicit && task.max_attempts == 0 && view.has(version::RETRY_FALLBACKS) {
        task.extras = task
            .extras
            .with(|extras| extras.has_unlimited_attempts = true);
    }
}

/// A task that died in another system has its error in a label, and the time of its death in `not_before`.
fn adopt_imported_death(view: &impl View, task: &mut Task) {
    if !task.is_dead() || !view.has(version::IMPORTED_DEATHS) {
        return;
    }
    let Some(error) = task.extras.metadata.get("imported_error") else {
        return;
    };
    let error = Name::from(error.as_str());
    task.extras.edit(|extras| extras.last_error = error);
    if task.not_before_ns > 0 && !task.is_delayed {
        let died_ns = std::mem::take(&mut task.not_before_ns);
        (task.submit_time_ns, task.update_time_ns) = (died_ns, died_ns);
    }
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

/// Builds a new task's optional fields. The pattern lists every field of a submit, so that a new field doesn't compile
/// until it is handled.
fn new_extras(view: &impl View, starts: Now, submit: Submit) -> Extras {
    let Submit {
        unique_key,
        metadata,
        backoff,
        keeps_result,
        expires_s,
        run,
        costs,
        // Used by `new_task`.
        queue: _,
        current_state: _,
        auto_target_state: _,
        timeout_s: _,
        priority: _,
        payload: _,
        claim_timeout_s: _,
        not_before_ns: _,
        max_attempts: _,
        times_out_waiting: _,
        // Used by `plan`.
        uuid: _,
        client_uuid: _,
        is_default_timeout: _,
        queue_max_attempts: _,
        queue_backoff: _,
        unique_mode: _,
        after: _,
        before: _,
        if_part_fails: _,
        unseen: _,
        after_queues: _,
        before_queues: _,
    } = submit;
    let has_results = view.has(version::WORKFLOWS);
    let waits_s = Some(expires_s).filter(|waits_s| has_results && *waits_s > 0);
    Extras {
        has_indexed_id: view.has(version::FRAMEWORK_TASKS)
            && Extras::ID_KEYS
                .iter()
                .any(|key| metadata.contains_key(*key)),
        keeps_result: keeps_result && has_results,
        start_by: waits_s.map(|waits_s| {
            let waits_ns = waits_s.saturating_mul(NS_PER_S);
            Now {
                wall_ns: starts.wall_ns.saturating_add(waits_ns),
                steady_ns: starts.steady_ns.saturating_add(waits_ns),
            }
        }),
        unique_key: unique_key.into(),
        run: match has_results {
            true => run.into(),
            false => Name::default(),
        },
        metadata,
        costs: unique_keys::to_costs(view, costs),
        backoff: backoff.map(Backoff::from),
        ..Extras::default()
    }
}
