//! The sentences that explain why a task is not running. The command line and the dashboard only display them.
//!
//! `task get` also prints them to pipes, so they keep the phrases of released versions.

use crate::access::{Caller, RoleScope};
use crate::api::convert::formatting::{escape_bidi, format_key_remedy, format_list, format_number};
use crate::api::convert::responses::saturating_i64;
use crate::api::queues::{limit_usage, settings};
use crate::api::request::authorization::READ;
use crate::now::Now;
use crate::proto::v1alpha1::{LimitUse, PausedFunction, QueueSettings, WaitReason, Waiting};
use crate::queue::rules::return_state::{self, Displaced};
use crate::queue::steps::rows::awaited;
use crate::read::held_keys;
use crate::read::wait_reasons::{self, HungHandler, MAX_COUNTED_AHEAD, WaitReasons};
use crate::store::keyed_limits::Limit;
use crate::store::rows::{Delay, OpenWait, Status, Task, TaskCondition, group_key};
use crate::store::{StoreError, View};

const MAX_AWAITED_NAMES: usize = 10;

/// Explains a live task that is not in flight, to a caller who has a role on its queue.
pub fn explain(
    view: &dyn View,
    task: &Task,
    caller: Option<&Caller>,
    now: Now,
) -> Result<Waiting, StoreError> {
    let facts = wait_reasons::explain(view, task, now)?;
    let blocked_by = limit_usage::blocking_limits_to_proto(view, facts.blocked_by.clone(), caller)?;
    let awaited = awaited(view, task)?;
    let mut reasons = match task.status(false) {
        Status::Dead => vec![reason(
            "dead",
            "it is in the dead-letter queue; requeue or cancel it",
        )],
        _ if !awaited.is_empty() => vec![suspension(&awaited, facts.delayed_until_ns)],
        _ => claim_reasons(view, task, &facts, &blocked_by, caller, now)?,
    };
    for reason in &mut reasons {
        reason.text = escape_bidi(&reason.text);
    }
    let awaited = awaited.iter().take(MAX_AWAITED_NAMES);
    Ok(Waiting {
        reasons,
        awaited: awaited.map(|wait| wait.name.to_string()).collect(),
        delayed_until: facts.delayed_until_ns,
        limits: facts.limits.into_iter().map(str::to_owned).collect(),
        ahead: saturating_i64(facts.ahead),
        ahead_by_priority: saturating_i64(facts.ahead_by_priority),
        claims_in_last_hour: saturating_i64(facts.claims_in_last_hour),
        parts_left: saturating_i64(facts.parts_left),
        unfinished_parts: facts.unfinished.iter().map(ToString::to_string).collect(),
        blocked_by,
        behind_uuid: facts
            .behind
            .map_or_else(String::new, |uuid| uuid.to_string()),
    })
}

fn reason(kind: &str, text: impl Into<String>) -> WaitReason {
    WaitReason {
        kind: kind.to_owned(),
        text: text.into(),
        ..WaitReason::default()
    }
}

fn with_time(mut reason: WaitReason, label: &str, time: i64) -> WaitReason {
    if (1..i64::MAX).contains(&time) {
        (reason.time_label, reason.time) = (label.to_owned(), time);
    }
    reason
}

/// Adds those of the tasks that the text names.
fn with_tasks(mut reason: WaitReason, uuids: impl IntoIterator<Item: ToString>) -> WaitReason {
    let uuids = uuids.into_iter().map(|uuid| uuid.to_string());
    let named = uuids.filter(|uuid| !uuid.is_empty() && reason.text.contains(uuid));
    reason.uuids = named.collect();
    reason
}

fn pause(kind: &str, subject: &str, why: &str, until_ns: i64) -> WaitReason {
    WaitReason {
        note: escape_bidi(why),
        ..with_time(
            reason(kind, format!("{subject} is paused")),
            "until",
            until_ns,
        )
    }
}

fn suspension(waits: &[OpenWait], deadline_ns: i64) -> WaitReason {
    let describe = |wait: &OpenWait| {
        let event = match (&wait.child, &*wait.details.topic) {
            _ if wait.details.pending.is_some() => "a retry".to_owned(),
            _ if wait.is_sleep => "a sleep".to_owned(),
            (Some(child), _) => format!("child {}", child.uuid),
            (None, "") => "a signal".to_owned(),
            (None, topic) => format!("a message on {topic}"),
        };
        format!("{} ({event})", wait.name)
    };
    let names: Vec<String> = waits.iter().map(describe).collect();
    let names = format_list(names.iter().map(String::as_str), "wait");
    let reason = reason("suspended", format!("it is suspended, waiting for {names}"));
    let children = waits.iter().flat_map(|wait| &wait.child).map(|it| it.uuid);
    with_time(
        with_tasks(reason, children),
        "with its next deadline at",
        deadline_ns,
    )
}

fn claim_reasons(
    view: &dyn View,
    task: &Task,
    facts: &WaitReasons,
    blocked_by: &[LimitUse],
    caller: Option<&Caller>,
    now: Now,
) -> Result<Vec<WaitReason>, StoreError> {
    let settings = settings::current_settings(view, &task.queue);
    let mut reasons = Vec::from_iter(own_reason(task, facts));
    reasons.extend(
        settings
            .paused_functions
            .iter()
            .filter_map(|it| function_pause(task, facts, it)),
    );
    let mut states = settings.paused_states.iter();
    if let Some(it) = states.find(|it| *it.state == *task.current_state) {
        let subject = format!("its state {}", it.state);
        reasons.push(pause("state_paused", &subject, &it.reason, it.paused_until));
    }
    for name in &facts.limits {
        reasons.extend(match *name {
            "order_by" => Some(order_reason(view, task, &settings, caller, now)?),
            name => setting_reason(name, &settings),
        });
    }
    let limits = facts.blocked_by.iter().zip(blocked_by);
    reasons.extend(limits.map(|(usage, visible)| WaitReason {
        limit: visible.limit.clone(),
        key: visible.key.clone(),
        ..with_tasks(
            limit_reason(task, &usage.limit, visible),
            [&visible.first_uuid],
        )
    }));
    reasons.extend(
        facts
            .hung_handler
            .as_ref()
            .map(|it| hold_reason(it, caller)),
    );
    if facts.ahead > 0 {
        reasons.push(position(
            facts,
            view.claimable(&task.queue, &task.current_state),
        ));
    }
    if facts.claims_in_last_hour == 0 {
        let text = "no worker has claimed a task in this queue and state in the last hour";
        reasons.push(reason("unclaimed", text));
        reasons.extend(return_state::displaced(view, task).map(displacement));
    }
    if reasons.is_empty() {
        let text = match settings.fair {
            true => "it is next in its group, and the groups are served in rotation",
            false => "it is next in line to be claimed",
        };
        reasons.push(reason("next", text));
    }
    Ok(reasons)
}

fn displacement(
    Displaced {
        states: (state, _),
        is_timed_out,
    }: Displaced,
) -> WaitReason {
    let text = match is_timed_out {
        true => format!(
            "its timeout moved it here from {state} while it waited; requeue it to move it back, and submit with claim_timeout instead of timeout to limit only the lease"
        ),
        false => format!("it was left in a working state; requeue it to return it to {state}"),
    };
    reason("displaced", text)
}

/// Why the task is not claimable, whatever its queue's settings are.
fn own_reason(task: &Task, facts: &WaitReasons) -> Option<WaitReason> {
    match task.condition() {
        TaskCondition::Claimable | TaskCondition::InFlight(_) | TaskCondition::Dead { .. } => None,
        TaskCondition::Behind => facts.behind.map(|uuid| {
            let text = format!("task {uuid} with the same unique key must finish first");
            with_tasks(reason("unique_key", text), [uuid])
        }),
        TaskCondition::HeldBack => (facts.parts_left > 0).then(|| {
            let mut parts: Vec<_> = facts.unfinished.iter().map(ToString::to_string).collect();
            parts.extend((facts.parts_left > parts.len() as u64).then(|| "…".to_owned()));
            let (left, parts) = (format_number(facts.parts_left), parts.join(", "));
            let text = format!("it is blocked by unfinished dependencies: {left} ({parts})");
            with_tasks(reason("dependencies", text), &facts.unfinished)
        }),
        TaskCondition::Delayed(delay) => {
            (facts.delayed_until_ns != 0).then(|| delay_reason(delay, facts.delayed_until_ns))
        }
    }
}

fn delay_reason(delay: Delay, until_ns: i64) -> WaitReason {
    // A skipped task's timer only makes claims look at it again.
    let (text, until_ns) = match delay {
        Delay::Scheduled | Delay::Suspended => ("it is delayed", until_ns),
        Delay::Backoff => ("its next attempt is delayed", until_ns),
        Delay::Declined => (
            "a worker could not run it; unless another one can, its next attempt is delayed",
            until_ns,
        ),
        Delay::Suspected => (
            "its next attempt is delayed because its worker crashed, and tasks that may have caused a crash run apart",
            0,
        ),
        Delay::EarlierHandler => (
            "its next attempt is delayed because an earlier handler of this task or its unique key is still running",
            0,
        ),
    };
    with_time(reason("delayed", text), "until", until_ns)
}

fn function_pause(task: &Task, facts: &WaitReasons, paused: &PausedFunction) -> Option<WaitReason> {
    let function = &*paused.function;
    let (kind, subject) = if task.extras.function() == Some(function) {
        ("function_paused", format!("its function {function}"))
    } else if facts.earlier_paused_function.as_deref() == Some(function) {
        (
            "order",
            format!(
                "an earlier task with the same ordering key must finish first, and its function {function}"
            ),
        )
    } else {
        return None;
    };
    Some(pause(kind, &subject, &paused.reason, paused.paused_until))
}

fn setting_reason(name: &str, settings: &QueueSettings) -> Option<WaitReason> {
    let reached = |subject: &str, limit: &str, amount: i64, period: &str| {
        let amount = format_number(amount.unsigned_abs());
        let text = format!("its {subject} has reached its {limit} limit of {amount}{period}");
        reason("queue_limit", text)
    };
    Some(match name {
        "paused" => pause(
            name,
            "its queue",
            &settings.pause_reason,
            settings.paused_until,
        ),
        "regrouping" => reason(name, "its queue's tasks are being regrouped"),
        "max_in_flight" => reached("queue", "concurrency", settings.max_in_flight, ""),
        "max_in_flight_per_group" => {
            reached("group", "concurrency", settings.max_in_flight_per_group, "")
        }
        "max_claims_per_s" => reached("queue", "rate", settings.max_claims_per_s, " per second"),
        _ => return None,
    })
}

fn order_reason(
    view: &dyn View,
    task: &Task,
    settings: &QueueSettings,
    caller: Option<&Caller>,
    now: Now,
) -> Result<WaitReason, StoreError> {
    let key = wait_reasons::ordering_key(view, task);
    let holder = wait_reasons::find_order_holder(view, task)?;
    let remedy =
        (holder.as_ref()).map_or_else(String::new, |it| locate_holder(view, it, task, now));
    let holder = holder.filter(|_| may_learn_uuids(caller, &task.queue));
    let earlier = match &holder {
        Some(row) if row.is_in_flight() && !row.worker.is_empty() => {
            format!("{} (claimed by {})", row.uuid, row.worker)
        }
        Some(row) => format!("{} ({})", row.uuid, row.status(false).name()),
        None => "an earlier task".to_owned(),
    };
    let (names, values) = (settings.order_by.join("/"), group_key::to_text(key));
    let text = format!(
        "tasks with {names}={values} are processed sequentially: {earlier} must finish first{remedy}"
    );
    Ok(with_tasks(
        reason("order", text),
        holder.map(|row| row.uuid),
    ))
}

/// Says where the holder of `task`'s key waits, and why, unless it is running or in the same stage.
fn locate_holder(view: &dyn View, holder: &Task, task: &Task, now: Now) -> String {
    let (queue, state) = (&holder.queue, &holder.current_state);
    if is_stalled(view, holder, task, now) {
        format!("; it {}", format_key_remedy(queue, state))
    } else if holder.is_in_flight() || *state == task.current_state {
        String::new()
    } else if view.controls().is_state_paused(queue, state) {
        format!("; it waits in the stage {state}, which is paused")
    } else {
        format!("; it waits in the stage {state}")
    }
}

/// Whether the holder of `task`'s key is dead, or rests in another stage that has no workers.
fn is_stalled(view: &dyn View, holder: &Task, task: &Task, now: Now) -> bool {
    let (queue, state) = (&holder.queue, &holder.current_state);
    holder.is_dead()
        || (holder.is_claimable()
            && *state != task.current_state
            && !view.controls().is_state_paused(queue, state)
            && held_keys::claims_in_last_hour(view, queue, state, now.wall_ns) == 0)
}

fn hold_reason(handler: &HungHandler, caller: Option<&Caller>) -> WaitReason {
    let task = match may_learn_uuids(caller, &handler.queue) {
        true => format!("task {}", handler.uuid),
        false => "a task".to_owned(),
    };
    let text = format!(
        "the hung handler of {task} holds the key or limit for up to ten minutes, unless its worker is restarted or its task is canceled with --force"
    );
    with_tasks(reason("hung_handler", text), [&handler.uuid])
}

/// A uuid gives any role access to the task, so only a caller who may list tasks learns it.
fn may_learn_uuids(caller: Option<&Caller>, queue: &str) -> bool {
    caller.is_some_and(|it| it.has_role(READ, RoleScope::Queue(queue)))
}

/// `usage` contains only what the caller may see.
fn limit_reason(task: &Task, limit: &Limit, usage: &LimitUse) -> WaitReason {
    let name = match &*usage.key {
        "" => format!("`{}`", usage.limit),
        key => format!("`{}` of {}", usage.limit, group_key::for_display(key)),
    };
    if usage.paused_until > 0 {
        return pause(
            "limit",
            &format!("the limit {name}"),
            &usage.pause_reason,
            usage.paused_until,
        );
    }
    let number = |units: i64| format_number(units.max(0).unsigned_abs());
    let with_unit = |units: i64| {
        format!("{} {}", number(units), limit.kept.unit)
            .trim_end()
            .to_owned()
    };
    let amount = number(usage.amount);
    let (first, is_first) = (&usage.first_uuid, usage.first_uuid == task.uuid.to_string());
    if !usage.oversized_uuid.is_empty() {
        let subject = match is_first {
            true => "it".to_owned(),
            false => format!("the earlier task {first}"),
        };
        let needs = with_unit(usage.oversized_needs);
        let text = format!(
            "{subject} can never fit in {name}: it needs {needs}, but the whole amount is {amount}; raise the amount or cancel the task"
        );
        return reason("limit", text);
    }
    let needs = saturating_i64(limit.cost_of(task.costs()));
    let left = usage.amount - usage.reserved - usage.spent;
    if limit.kept.is_smooth && needs.max(usage.first_needs) <= left {
        let reason = reason("limit", format!("the limit {name} spreads claims evenly"));
        return with_time(reason, "and allows the next one at", usage.next_back);
    }
    let mut text = format!(
        "it waits for {name}: needs {}, {} of {amount} remaining",
        with_unit(needs),
        number(left)
    );
    if usage.next_back == 0 {
        text += "; capacity is released when an in-flight task ends";
    }
    if first.is_empty() {
        text += "; another task is first in line";
    } else if !is_first {
        text += &format!(
            "; task {first} is first in line, and needs {}",
            number(usage.first_needs)
        );
    }
    if usage.next_back != 0 {
        text += "; more capacity will be released";
    }
    with_time(reason("limit", text), "at", usage.next_back)
}

fn position(facts: &WaitReasons, waiting: u64) -> WaitReason {
    let [ahead, higher] = [facts.ahead, facts.ahead_by_priority].map(|count| match count {
        MAX_COUNTED_AHEAD.. => format!("at least {count}"),
        _ => count.to_string(),
    });
    let tasks = if facts.ahead == 1 {
        "task is"
    } else {
        "tasks are"
    };
    let mut text = format!("{ahead} {tasks} ahead of it ({higher} with a higher priority)");
    if facts.ahead >= MAX_COUNTED_AHEAD {
        text += &format!(", of {waiting} that are waiting");
    }
    reason("ahead", text)
}
