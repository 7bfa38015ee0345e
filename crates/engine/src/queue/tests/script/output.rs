//! Prints tasks, outcomes and the rest of the state for scripts.

use std::fmt::Write as _;

use uuid::Uuid;

use super::Result;
use super::queries;
use crate::proto::durable;
use crate::queue::{Outcome, Rejection, TaskRow, schedule, schedule_outcomes};
use crate::store::counts::Counts;
use crate::store::rows::{
    Backoff, Deadline, Extras, Header, StepSource, StepValue, Task, group_key,
};
use crate::store::{View, reserved};

const NS_PER_S: i64 = 1_000_000_000;

pub fn print_backoff(backoff: &Backoff) -> String {
    let numbers = backoff.to_array().map(|number| number.to_string());
    numbers.join("/")
}

pub fn name_of(uuid: Uuid) -> String {
    let bytes = uuid.as_bytes().iter().take_while(|byte| **byte != 0);
    bytes.map(|byte| char::from(*byte)).collect()
}

pub fn print_time(ns: i64) -> String {
    match (ns / NS_PER_S, ns % NS_PER_S) {
        (seconds, 0) => seconds.to_string(),
        (seconds, ns) => format!("{seconds}+{ns}"),
    }
}

pub fn print_header(header: &Header) -> Result<String> {
    let mut out = String::new();
    let totals = header.totals;
    write!(out, "clock={} ", print_time(header.now.wall_ns))?;
    if header.now.steady_ns != header.now.wall_ns {
        write!(out, "steady={} ", print_time(header.now.steady_ns))?;
    }
    write!(
        out,
        "submitted={} completed={} ",
        totals.submitted, totals.completed
    )?;
    write!(
        out,
        "canceled={} timed_out={}",
        totals.canceled, totals.timed_out
    )?;
    if totals.failed != 0 {
        write!(out, " failed={}", totals.failed)?;
    }
    Ok(out)
}

/// Omits fields that are empty or 0.
pub fn print_task(task: &Task) -> Result<String> {
    let mut out = name_of(task.uuid);
    if &*task.queue != "default" {
        write!(out, " queue={}", task.queue)?;
    }
    write!(out, " {}>{}", task.current_state, task.auto_target_state)?;
    write!(out, " submitted={}", print_time(task.submit_time_ns))?;
    write!(out, " updated={}", print_time(task.update_time_ns))?;
    let given = Some(task.given_timeout_s).filter(|given| *given != task.timeout_s);
    let numbers = [
        ("priority", task.priority),
        ("timeout", task.timeout_s),
        ("given", given.unwrap_or(0)),
        ("claim_timeout", task.claim_timeout_s),
        ("attempt", task.attempt),
        ("max_attempts", task.max_attempts),
        ("failures", task.extras.failures),
    ];
    for (name, number) in numbers.iter().filter(|number| number.1 != 0) {
        write!(out, " {name}={number}")?;
    }
    if !task.worker.is_empty() {
        write!(out, " worker={}", task.worker)?;
    }
    if task.is_reserved() {
        out.push_str(" reserved");
    }
    if task.not_before_ns != 0 {
        write!(out, " not_before={}", print_time(task.not_before_ns))?;
    }
    if task.is_delayed {
        out.push_str(if task.is_suspended() {
            " suspended"
        } else {
            " delayed"
        });
    }
    let extras = &task.extras;
    if !extras.unique_key.is_empty() {
        write!(out, " unique={}", extras.unique_key)?;
    }
    if group_key::depth(&extras.group) > 0 {
        write!(out, " group={}", print_group(&extras.group))?;
    }
    out += &print_costs(task)?;
    for (key, value) in &extras.metadata {
        write!(out, " {key}={value}")?;
    }
    if let Some(backoff) = &extras.backoff {
        write!(out, " backoff={}", print_backoff(backoff))?;
    }
    print_error(&mut out, task)?;
    if extras.keeps_result {
        out.push_str(" result=kept");
    }
    if let Some(progress) = &extras.progress {
        write!(out, " progress={}", progress.text)?;
    }
    out += &print_links(extras)?;
    if let Some(start_by) = extras.start_by {
        write!(out, " start_by={}", print_time(start_by.wall_ns))?;
    }
    if !task.payload.is_empty() {
        let payload = task.payload.load()?;
        write!(out, " payload={}", String::from_utf8_lossy(&payload))?;
    }
    Ok(out)
}

fn print_error(out: &mut String, task: &Task) -> Result<()> {
    if let Some(details) = &task.extras.error_details {
        write!(out, " stack={:?}", details.stack_trace)?;
    }
    if !task.extras.last_error.is_empty() {
        write!(out, " error={:?}", task.extras.last_error)?;
    }
    Ok(())
}

/// Prints what an attempt may cost, and the actual cost of the last attempt.
fn print_costs(task: &Task) -> Result<String> {
    let mut out = String::new();
    for (what, units) in task.costs().map_or_else(Vec::new, |costs| {
        vec![("costs", &costs.most), ("used", &costs.used)]
    }) {
        for (unit, number) in units {
            write!(out, " {what}={number} {unit}")?;
        }
    }
    Ok(out)
}

/// Prints the task's run and dependencies.
pub fn print_links(extras: &Extras) -> Result<String> {
    let mut out = String::new();
    if !extras.run.is_empty() {
        write!(out, " run={}", extras.run)?;
    }
    if let Some(join) = &extras.join {
        let held = if join.is_held {
            "held back by"
        } else {
            "after"
        };
        write!(out, " {held} {}/{}", join.left, join.parts)?;
    }
    Ok(out)
}

pub fn print_schedule(schedule: &durable::Schedule) -> Result<String> {
    let mut out = format!("next={}", print_time(schedule.next_ns));
    if schedule.is_paused {
        out.push_str(" paused");
    }
    if schedule.last_ns != 0 {
        let uuid = Uuid::from_slice(&schedule.last_uuid)?;
        let last = print_time(schedule.last_ns);
        write!(out, " last={last} task={}", name_of(uuid))?;
    }
    let (submitted, skipped) = (schedule.submitted, schedule.skipped);
    write!(out, " submitted={submitted} skipped={skipped}")?;
    Ok(out)
}

pub fn print_schedule_outcomes(view: &impl View) -> Result<String> {
    let mut out = String::new();
    for (name, _) in view.documents().of_kind(reserved::SCHEDULE_OUTCOMES) {
        let all = schedule_outcomes::find(view, name)?;
        let (success, listed) = (print_time(all.last_success_ns), all.recent.len());
        let (failures, attempts) = (all.failures, all.failed_attempts);
        writeln!(
            out,
            "{name} success={success} failures={failures} failed_attempts={attempts} listed={listed}"
        )?;
        for task in all.recent.iter().take(2) {
            let summary = schedule_outcomes::summary(view, task)?;
            let by = if task.is_manual { "manual" } else { "tick" };
            let (at, ran) = (print_time(task.time_ns), print_time(summary.run_time_ns));
            writeln!(
                out,
                "  {by}={at} {} ran={ran} {:?}",
                summary.status, summary.error
            )?;
        }
    }
    Ok(out)
}

pub fn print_row(row: &Option<TaskRow>) -> Result<String> {
    let task = row.as_deref();
    task.map_or(Ok("nothing".to_owned()), print_task)
}

pub fn print_completed(task: &Option<TaskRow>, next_task: &Option<TaskRow>) -> Result<String> {
    Ok(match next_task {
        None => print_row(task)?,
        next_task => format!("{}\nnext: {}", print_row(task)?, print_row(next_task)?),
    })
}

pub fn print_counts(counts: &Counts) -> Result<String> {
    let mut output = String::new();
    for (queue, counts) in counts.queues().iter() {
        write!(output, "{queue}: {}", counts.total)?;
        for (state, count) in counts.states.iter() {
            write!(output, " {state}={}", count.live)?;
        }
        writeln!(output)?;
    }
    writeln!(output, "total: {}", counts.total())?;
    Ok(output)
}

/// Returns the text if the condition holds, otherwise an empty string.
pub fn only_if(is_so: bool, said: &str) -> &str {
    if is_so { said } else { "" }
}

fn print_group(group: &str) -> String {
    match group_key::is_side_lane(group) {
        true => group_key::to_text(group_key::parent(group)),
        false => group_key::to_text(group),
    }
}

pub fn print_outcome(outcome: &Outcome) -> Result<String> {
    Ok(match outcome {
        Outcome::Run(Some(_)) => "canceled".to_owned(),
        Outcome::Run(None) => "unknown".to_owned(),
        Outcome::CanceledRun {
            is_known,
            others_left,
        } => {
            let what = if *is_known { "canceled" } else { "unknown" };
            format!("{what}{}", only_if(*others_left, ", others are left"))
        }
        Outcome::Task(task) => print_row(task)?,
        Outcome::Held(task) => format!("held by {}", print_task(task)?),
        Outcome::Completed { task, next_task } => print_completed(task, next_task)?,
        Outcome::Version(version) => format!("version {version}"),
        Outcome::Tasks(rows) if rows.is_empty() => "no tasks".into(),
        Outcome::Tasks(rows) => {
            let rows: Result<Vec<String>> = rows.iter().map(|row| print_task(row)).collect();
            rows?.join("\n")
        }
        Outcome::Completions(results) => {
            let results = results.iter();
            let results: Result<Vec<String>> = results
                .map(|result| match result {
                    Ok(done) => print_completed(&done.task, &done.next_task),
                    Err(refusal) => Ok(print_rejection(refusal)),
                })
                .collect();
            results?.join("\n")
        }
        Outcome::Schedule(None) => "no schedule".into(),
        Outcome::Schedule(Some(schedule)) => print_schedule(&schedule::decode(schedule)?)?,
        Outcome::TimedOut {
            tasks,
            resume: None,
        } => format!("{tasks} timed out"),
        Outcome::TimedOut {
            tasks,
            resume: Some(Deadline { at_ns, seq }),
        } => {
            format!(
                "{tasks} timed out, looked as far as {}/{seq}",
                print_time(*at_ns)
            )
        }
        Outcome::Purged { tasks, more, .. } => {
            format!("{tasks} forgotten{}", only_if(*more, ", there are more"))
        }
        Outcome::Trimmed { .. } | Outcome::Records(_) => format!("{outcome:?}"),
        Outcome::Erased { tasks } => format!("{tasks} erased"),
        Outcome::Ripened { tasks, more } => {
            let more = only_if(*more, ", more are due");
            format!("{tasks} became claimable{more}")
        }
        Outcome::Forgotten { answers, more } => {
            let more = only_if(*more, ", there are more");
            format!("{answers} answers forgotten{more}")
        }
        Outcome::Bulk { .. } | Outcome::BulkWithSkips { .. } => queries::print_bulk(outcome),
        Outcome::Regrouped { tasks, more } => {
            let more = only_if(*more, ", others are left");
            format!("{tasks} moved to their groups{more}")
        }
        Outcome::Step { step, is_accepted } => print_write(step.as_deref(), *is_accepted),
        Outcome::Sent { is_submitted, .. } => print_sent(*is_submitted),
        Outcome::Suspension { task, steps } => print_suspension(task, steps),
        Outcome::Queue(settings) => print_settings(settings)?,
        Outcome::Limit { is_known } => if *is_known { "limit" } else { "no limit" }.into(),
        Outcome::Refused(refusal) => print_rejection(refusal),
    })
}

/// Omits settings that are empty or 0.
pub fn print_settings(settings: &durable::QueueSettings) -> Result<String> {
    let mut out = String::from("set");
    if settings.is_paused {
        write!(
            out,
            " paused since={}",
            print_time(settings.paused_since_ns)
        )?;
        if settings.paused_until_ns > 0 {
            write!(out, " until={}", print_time(settings.paused_until_ns))?;
        }
        if !settings.pause_reason.is_empty() {
            write!(out, " reason={:?}", settings.pause_reason)?;
        }
    }
    let states = settings.paused_states.iter();
    let states = states.map(|(state, pause)| (format!("state:{state}"), pause));
    let functions = settings.paused_functions.iter();
    let functions = functions.map(|(function, pause)| (function.clone(), pause));
    for (name, pause) in functions.chain(states) {
        let [since, until] = [pause.since_ns, pause.until_ns].map(print_time);
        write!(out, " {name}=({since}..{until} {:?})", pause.reason)?;
    }
    if !settings.group_by.is_empty() {
        write!(out, " group_by={}", settings.group_by)?;
    }
    out.push_str(only_if(settings.is_fair, " fair"));
    for (group, weight) in &settings.weights {
        write!(out, " {group}={weight}")?;
    }
    if !settings.order_by.is_empty() {
        write!(out, " order_by={}", settings.order_by.join("/"))?;
    }
    out.push_str(only_if(settings.dead_stops_order, " dead_stops"));
    out.push_str(only_if(settings.has_due_order, " due_order"));
    let limits = [
        ("max_in_flight", settings.max_in_flight),
        ("per_group", settings.max_in_flight_per_group),
        ("claims_per_s", settings.max_claims_per_s),
        ("max_waiting", settings.max_waiting),
        ("max_bytes", settings.max_bytes),
        ("dead_retention", settings.dead_retention_s.unsigned_abs()),
        ("timeout", settings.default_timeout_s.unsigned_abs()),
        (
            "claim_timeout",
            settings.default_claim_timeout_s.unsigned_abs(),
        ),
        ("retention", settings.retention_s.unsigned_abs()),
        ("max_attempts", settings.default_max_attempts.unsigned_abs()),
        ("time_limit", settings.time_limit_s.unsigned_abs()),
    ];
    for (name, number) in limits.iter().filter(|limit| limit.1 != 0) {
        write!(out, " {name}={number}")?;
    }
    if let Some(backoff) = settings.default_backoff {
        write!(out, " backoff={}", print_backoff(&Backoff::from(backoff)))?;
    }
    for (name, stage) in &settings.stages {
        out.push_str(&print_stage(name, stage)?);
    }
    if settings.regrouping.is_some() {
        out.push_str(" regrouping");
    }
    Ok(out)
}

/// As in ` stage:paid=(max_attempts=3 releases_key)`. The query `limits` shows a stage's concurrency and rate.
fn print_stage(name: &str, stage: &durable::StageSettings) -> Result<String> {
    let mut out = String::new();
    let numbers = [
        ("max_attempts", stage.max_attempts),
        ("claim_timeout", stage.claim_timeout_s),
        ("time_limit", stage.time_limit_s),
        ("acceptable_wait", stage.acceptable_wait_s),
        ("max_wait", stage.max_wait_s),
    ];
    for (key, number) in numbers.iter().filter(|it| it.1 != 0) {
        write!(out, " {key}={number}")?;
    }
    if !stage.after_max_wait.is_empty() {
        write!(out, " after_max_wait={}", stage.after_max_wait)?;
    }
    if let Some(backoff) = stage.backoff {
        write!(out, " backoff={}", print_backoff(&Backoff::from(backoff)))?;
    }
    if stage.releases_key {
        out.push_str(" releases_key");
    }
    Ok(format!(" stage:{name}=({})", out.trim_start()))
}

pub fn print_rejection(refusal: &Rejection) -> String {
    match refusal {
        Rejection::Mismatch { queue, state, .. } => format!("refused: in {queue}/{state}"),
        Rejection::LateCheckpoint { state, .. } => format!("refused: no longer held in {state}"),
        Rejection::StaleAttempt {
            uuid,
            attempt,
            worker,
        } => {
            let worker = if worker.is_empty() { "nobody" } else { worker };
            format!(
                "refused: {} is at attempt {attempt}, held by {worker}",
                name_of(*uuid)
            )
        }
        Rejection::LeaseEnded { attempt, .. } => format!("refused: attempt {attempt} has ended"),
        Rejection::UuidTaken { uuid } => format!("refused: {} is taken", name_of(*uuid)),
        Rejection::KeyTaken {
            uuid,
            unique_key,
            holder,
        } => format!(
            "refused: {} is not {}, which has {unique_key}",
            name_of(*uuid),
            name_of(*holder)
        ),
        Rejection::TooManySchedules { limit } => format!("refused: {limit} schedules"),
        Rejection::QueueFull { .. }
        | Rejection::GroupFull { .. }
        | Rejection::QueueBytesFull { .. }
        | Rejection::LargerThanQueue { .. }
        | Rejection::RecordTotal { .. }
        | Rejection::TooManySteps { .. }
        | Rejection::StepsTooLarge { .. }
        | Rejection::AcceptsNoSignal { .. }
        | Rejection::WrongWait { .. }
        | Rejection::InvalidChild { .. }
        | Rejection::NeverFits { .. }
        | Rejection::NeverHas { .. }
        | Rejection::TooManyLimits { .. }
        | Rejection::OtherLimit { .. }
        | Rejection::KeysCross { .. }
        | Rejection::OtherKey { .. }
        | Rejection::Requires { .. }
        | Rejection::WaitCycle { .. }
        | Rejection::NoGroups { .. }
        | Rejection::TooManyQueues { .. } => {
            format!("refused: {refusal}")
        }
        Rejection::KeyReused => "refused: the key is another request's".to_owned(),
        Rejection::NoPart { uuid } => format!("refused: no part {}", name_of(*uuid)),
        Rejection::NotHeldBack { uuid } => {
            format!("refused: nothing holds back {}", name_of(*uuid))
        }
        Rejection::WaitsElsewhere { part, join } => {
            let (part, join) = (name_of(*part), name_of(*join));
            format!("refused: {part} doesn't hold back {join}")
        }
        Rejection::TooManyLinks { uuid, limit } => {
            format!("refused: {} has {limit} links", name_of(*uuid))
        }
        Rejection::InboxFull { .. } => "refused: the inbox is full".into(),
        Rejection::Malformed { reason } => format!("refused: {reason}"),
    }
}

pub fn print_step(step: &StepValue) -> String {
    let value = match step.value.len() {
        ..100 => String::from_utf8_lossy(&step.value).into_owned(),
        bytes => format!("({bytes} bytes)"),
    };
    let source = match (&step.source, step.child) {
        (StepSource::Signal { caller }, _) => format!("signal {caller}"),
        (StepSource::Child { outcome, error }, Some(child)) => {
            format!("child {} {outcome} {error}", name_of(child.uuid))
        }
        (
            StepSource::Pending {
                failure: Some(failure),
                is_backing_off,
            },
            _,
        ) => format!(
            "pending after {}{}",
            failure.count,
            only_if(*is_backing_off, ", backing off")
        ),
        (source, _) => source.name().to_owned(),
    };
    format!(
        "{}={value} at {} by {}",
        step.name,
        print_time(step.at_ns),
        source.trim_end()
    )
}

pub fn print_write(step: Option<&StepValue>, is_accepted: bool) -> String {
    match step {
        Some(step) => format!(
            "{}{}",
            only_if(!is_accepted, "too late: "),
            print_step(step)
        ),
        None => "nothing".into(),
    }
}

pub fn print_suspension(task: &TaskRow, steps: &[StepValue]) -> String {
    let verdict = if task.is_in_flight() {
        "keeps its lease"
    } else {
        "suspended"
    };
    let steps = steps.iter().map(|step| format!("; {}", print_step(step)));
    verdict.to_owned() + &steps.collect::<String>()
}

fn print_sent(is_submitted: bool) -> String {
    format!("sent{}", only_if(is_submitted, " and submitted"))
}
