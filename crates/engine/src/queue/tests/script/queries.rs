//! Histories, lists and bulk operations in scripts.

use std::fmt::Write as _;

use goldenscript::ArgumentConsumer;

use super::Result;
use super::args::{read_number, read_time};
use super::output::{name_of, print_task, print_time};
use crate::proto::durable;
use crate::proto::durable::bulk::Act;
use crate::proto::durable::{Bulk, BulkCursor, Condition, Filter, Number};
use crate::queue::base::lookup;
use crate::queue::rules::{kept_payloads, notices};
use crate::queue::tests::{bytes_of, uuid_of};
use crate::queue::workflows::{results, runs};
use crate::queue::{Outcome, TaskRow, records};
use crate::read::list::{Order, Scope, Search};
use crate::read::overview::{OverviewSnapshot, QueueSelection};
use crate::read::{joins, list, task_history, wait_reasons};
use crate::store::rows::{Direction, Task};
use crate::store::{MemoryStore, View};

/// `meta=k=v` is one pair; `held` and `delayed` are `yes` or `no`.
fn read_filter(args: &mut ArgumentConsumer) -> Result<Filter> {
    let mut filter = Filter {
        queue: args.take_key("queue").unwrap_or_default().into(),
        current_state: args.take_key("state").unwrap_or_default().into(),
        stage: args.take_key("stage").unwrap_or_default().into(),
        worker: args.take_key("worker").unwrap_or_default().into(),
        run: args.take_key("run").unwrap_or_default().into(),
        attempt: super::args::read_number(args, "attempt")?,
        ..Filter::default()
    };
    for entry in args.take_key("meta").unwrap_or_default().split_whitespace() {
        let (key, value) = entry.split_once('=').ok_or("no value")?;
        filter.metadata.insert(key.into(), value.into());
    }
    for (key, time) in [
        ("submitted_from", &mut filter.submitted_from_ns),
        ("submitted_before", &mut filter.submitted_before_ns),
        ("updated_from", &mut filter.updated_from_ns),
        ("updated_before", &mut filter.updated_before_ns),
    ] {
        *time = args.take_key(key).map_or(Ok(0), read_time)?;
    }
    for (key, condition) in [
        ("held", &mut filter.is_in_flight),
        ("delayed", &mut filter.is_delayed),
    ] {
        let word = args.take_key(key);
        *condition = word.map(|word| Condition {
            holds: word == "yes",
        });
    }
    Ok(filter)
}

/// `a:text/b` has a payload for the task `a`, and drops the notice of `b`.
fn read_notices(text: &str) -> durable::Notices {
    let payloads = text.split_terminator('/').map(|notice| {
        let (name, payload) = notice.split_once(':').unwrap_or((notice, ""));
        (uuid_of(name).to_string(), payload.to_owned().into())
    });
    durable::Notices {
        payloads: payloads.collect(),
    }
}

fn print_notices(store: &MemoryStore) -> Result<String> {
    let key = records::row_key("default", notices::KEY);
    let generation = records::get(store, &key)?.unwrap_or_default().generation;
    let (mut output, mut after) = (String::new(), String::new());
    while let Some((entry, notice)) = records::next_entry(store, &key, generation, &after)? {
        writeln!(output, "{}: {:?}", name_of(entry.parse()?), notice.value)?;
        after = entry;
    }
    Ok(output)
}

/// `cancel_tasks`, `requeue_tasks` and `update_tasks`; `after` is a task's name.
pub fn read_bulk(name: &str, args: &mut ArgumentConsumer) -> Result<Option<Bulk>> {
    let mut text = |key: &str| args.take_key(key).unwrap_or_default().to_owned();
    let (new_state, auto_target_state) = (text("to"), text("auto"));
    let act = match name {
        "cancel_tasks" => Act::Cancel(durable::CancelAll {
            force: text("force") == "yes",
            notices: args.take_key("notices").map(read_notices),
        }),
        "requeue_tasks" => Act::Requeue(durable::Requeue {
            from_step: text("from_step"),
            new_state,
            auto_target_state,
        }),
        "update_tasks" => {
            let mut number = |key: &str| -> Result<Option<Number>> {
                let value = args.take_key(key).map(str::parse).transpose()?;
                Ok(value.map(|value| Number { value }))
            };
            Act::Change(durable::Change {
                new_state,
                auto_target_state,
                priority: number("priority")?,
                timeout_s: number("timeout")?,
                payload: args.take_key("payload").map(|text| text.to_owned().into()),
                due_ns: args.take_key("due").map(read_time).transpose()?,
                new_queue: args.take_key("move").unwrap_or_default().into(),
            })
        }
        _ => return Ok(None),
    };
    let before_seq = read_number(args, "before_seq")?.try_into()?;
    let after = args.take_key("after").map(|name| BulkCursor {
        uuid: bytes_of(uuid_of(name)),
        before_seq,
    });
    Ok(Some(Bulk {
        filter: Some(read_filter(args)?),
        include_in_flight: args.take_key("in_flight") == Some("too"),
        act: Some(act),
        after,
        limit: read_number(args, "limit")?.try_into()?,
        max_tasks: read_number(args, "max")?.try_into()?,
        already_matched: read_number(args, "matched")?.try_into()?,
        already_skipped: Default::default(),
        already_changed: read_number(args, "changed")?.try_into()?,
        operator: args.take_key("operator").unwrap_or_default().into(),
    }))
}

pub fn print_bulk(outcome: &Outcome) -> String {
    let (outcome, skipped) = outcome.clone().split_skipped();
    let Outcome::Bulk {
        matched,
        changed,
        after,
        is_done,
    } = outcome
    else {
        return String::new();
    };
    let after = after.map_or_else(String::new, |after| {
        let (name, before_seq) = (name_of(after.uuid), after.before_seq);
        format!(", looked as far as {name} before_seq={before_seq}")
    });
    let done = if is_done { ", done" } else { "" };
    let skipped = skipped.into_iter().map(|(reason, tasks)| {
        format!(
            ", {tasks} {:?}",
            durable::SkipReason::try_from(reason).unwrap()
        )
    });
    let skipped = Vec::from_iter(skipped).concat();
    format!("{matched} matched, {changed} changed{skipped}{after}{done}")
}

/// When the longest wait in the default queue began.
fn longest_wait(store: &MemoryStore) -> Result<Option<i64>> {
    let choice = QueueSelection {
        limit: 1,
        ..QueueSelection::default()
    };
    let snapshot = OverviewSnapshot::last_hour(store, 0, Some(&"default".into()));
    let overview = snapshot.select(&choice, |_| true).with_details(store, 0)?;
    Ok(overview
        .queues
        .first()
        .and_then(|queue| queue.waiting_since_ns))
}

/// Prints the on-call overview of each queue, starting with those that most need attention.
pub fn print_overview(store: &MemoryStore, now_ns: i64) -> Result<String> {
    let choice = QueueSelection {
        limit: 100,
        ..QueueSelection::default()
    };
    let chosen = OverviewSnapshot::last_hour(store, now_ns, None).select(&choice, |_| true);
    let mut output = String::new();
    for queue in chosen.with_details(store, now_ns)?.queues {
        let needs = queue.needs.join(" ");
        writeln!(
            output,
            "{}: waiting={} needs=[{needs}]",
            queue.name, queue.tasks.waiting
        )?;
        if let Some((since_ns, analysis)) = &queue.late {
            let minutes_since = |at_ns: i64| (now_ns - at_ns) / 60_000_000_000;
            write!(
                output,
                "  late={}min began={}min",
                minutes_since(*since_ns),
                minutes_since(analysis.began_ns)
            )?;
            if let Some(slower) = analysis.slower {
                let (before, after) = (slower.before_us / 100_000, slower.now_us / 100_000);
                let minutes = minutes_since(slower.since_ns);
                write!(
                    output,
                    " slower={minutes}min median={before}00ms->{after}00ms"
                )?;
            }
            writeln!(output)?;
        }
    }
    Ok(output)
}

/// Runs the queries `history`, `list`, `parts`, `run`, `waits` and `result`.
pub fn run_query(
    store: &MemoryStore,
    name: &str,
    args: &mut ArgumentConsumer,
) -> Result<Option<String>> {
    Ok(match name {
        "history" => {
            let uuid = uuid_of(args.next_pos().ok_or("no name")?);
            let task = lookup::find_by_uuid(store, uuid)?.ok_or("unknown")?;
            Some(print_history(&task)?)
        }
        "list" => Some(print_list(store, args)?),
        "notices" => Some(print_notices(store)?),
        "longest_wait" => Some(match longest_wait(store)? {
            Some(since_ns) => format!("since {}", print_time(since_ns)),
            None => "none".to_owned(),
        }),
        "stage" => {
            let uuid = uuid_of(args.next_pos().ok_or("no name")?);
            let task = lookup::find_by_uuid(store, uuid)?.ok_or("unknown")?;
            let is_archived = matches!(task, crate::queue::TaskRow::Archived(_));
            Some(task.row_stage(is_archived).to_string())
        }
        "expired_lease" => {
            let task = store.live(uuid_of(args.next_pos().ok_or("no name")?))?;
            Some(format!("{:?}", task.ok_or("unknown")?.is_lease_expired()))
        }
        "parts" => Some(print_parts(store, args)?),
        "run" => Some(print_run(store, args.next_pos().ok_or("no run")?)?),
        "waits" => {
            let task = uuid_of(args.next_pos().ok_or("no name")?);
            let task = store.live(task)?.ok_or("unknown")?;
            let waits = wait_reasons::explain(store, &task, store.header().now)?;
            let unfinished: Vec<String> = waits.unfinished.into_iter().map(name_of).collect();
            Some(format!(
                "{} parts left: {}\n",
                waits.parts_left,
                unfinished.join(" ")
            ))
        }
        "result" => {
            let uuid = uuid_of(args.next_pos().ok_or("no name")?);
            let task = lookup::find_by_uuid(store, uuid)?.ok_or("unknown")?;
            Some(match results::get(store, store.header().now, &task)? {
                None => "none\n".to_owned(),
                Some(found) if !found.missing.is_empty() => format!("missing: {}\n", found.missing),
                Some(found) => format!("{}\n", String::from_utf8_lossy(&found.result)),
            })
        }
        _ => None,
    })
}

/// A line for each part of a join.
fn print_parts(store: &MemoryStore, args: &mut ArgumentConsumer) -> Result<String> {
    let join = uuid_of(args.next_pos().ok_or("no name")?);
    let join = store.live(join)?.ok_or("unknown")?;
    let mut output = String::new();
    joins::for_each_part(store, &join, 0, |part| {
        let row = part.row.as_ref();
        let state = row.map_or("forgotten", |row| &row.current_state);
        let found = part
            .found
            .as_ref()
            .map(|found| String::from_utf8_lossy(&found.result));
        output += &format!(
            "{} {state} {}\n",
            name_of(part.uuid),
            found.unwrap_or_default()
        );
        true
    })?;
    Ok(output)
}

/// Prints the outcomes of a run's tasks, and its live tasks.
fn print_run(store: &MemoryStore, name: &str) -> Result<String> {
    let mut output = match runs::get(store, name)? {
        None => "unknown\n".to_owned(),
        Some(run) => format!(
            "submitted={} completed={} canceled={} expired={} from={} to={}{}\n",
            run.submitted,
            run.completed,
            run.canceled,
            run.expired,
            print_time(run.first_ns),
            print_time(run.last_ns),
            if run.is_canceled { " is_canceled" } else { "" }
        ),
    };
    if let Some(counts) = store.counts().runs().get(name) {
        write!(
            output,
            "live={} unfinished={}",
            counts.live, counts.unfinished
        )?;
        for (queue, state, count) in counts.lanes() {
            write!(output, " {queue}/{state}={}", count.live)?;
        }
        output.push('\n');
    }
    for (queue, run) in runs::by_queue(store, name, "", usize::MAX)? {
        let (completed, canceled) = (run.completed, run.canceled);
        writeln!(
            output,
            "{queue}: submitted={} completed={completed} canceled={canceled}",
            run.submitted
        )?;
    }
    Ok(output)
}

/// A line for each transition.
fn print_history(task: &Task) -> Result<String> {
    let (transitions, dropped) = task_history::entries(task);
    let mut output = String::new();
    if dropped > 0 {
        writeln!(output, "{dropped} before")?;
    }
    for one in transitions {
        write!(output, "{} {} ", print_time(one.at_ns), one.kind)?;
        write!(output, "{}>{} attempt={}", one.from, one.to, one.attempt)?;
        if !one.worker.is_empty() {
            write!(output, " worker={}", one.worker)?;
        }
        if !one.operator.is_empty() {
            write!(output, " operator={}", one.operator)?;
        }
        writeln!(output)?;
    }
    Ok(output)
}

/// Prints one page; `in` is `live`, `archived` or `both`.
fn print_list(store: &MemoryStore, args: &mut ArgumentConsumer) -> Result<String> {
    let scope = match args.take_key("in") {
        Some("archived") => Scope::Archived,
        Some("both") => Scope::Both,
        _ => Scope::Live,
    };
    let after = args.take_key("after").map(uuid_of);
    let limit = match read_number(args, "limit")? {
        0 => 100,
        limit => limit.try_into()?,
    };
    let direction = match args.take_key("newest") {
        Some("first") => Direction::Backward,
        _ => Direction::Forward,
    };
    let search = Search {
        filter: &read_filter(args)?,
        scope,
        order: Order::Uuid,
        direction,
    };
    let piece = list::read_page(store, search, after.map(|uuid| (0, uuid)), limit)?;
    let mut output = String::new();
    for row in &piece.rows {
        let place = match row {
            TaskRow::Live(_) => "live",
            TaskRow::Archived(_) => "archived",
        };
        writeln!(output, "{place} {}", print_task(row)?)?;
    }
    if let Some((_, resume)) = piece.resume {
        writeln!(output, "looked as far as {}", name_of(resume))?;
    }
    Ok(output)
}

/// A task, with its kept payload.
pub fn print_found(store: &MemoryStore, args: &mut ArgumentConsumer) -> Result<String> {
    let uuid = uuid_of(args.next_pos().ok_or("no name")?);
    let Some(row) = lookup::find_by_uuid(store, uuid)? else {
        return Ok("unknown".into());
    };
    Ok(
        match kept_payloads::attach(store, store.header().now, row)? {
            TaskRow::Live(task) => format!("live {}", print_task(&task)?),
            TaskRow::Archived(task) => format!("archived {}", print_task(&task)?),
        },
    )
}
