//! The commands and output of durable steps in scripts.
//!
//! `save TASK NAME value=V` and `signal TASK NAME value=V` write a value. `suspend TASK "WAIT WAIT"` takes waits of the
//! form `NAME`, `NAME:TIMEOUT`, `NAME:TIMEOUT:sleep` or `NAME>CHILD`; children are in the queue `children`, and take the
//! arguments of a submit. `steps TASK` prints the values and open waits.
//!
//! `NAME<TOPIC` receives what `send TASK TOPIC` has sent, and `NAME~OTHER` cancels a child. `begin` and `suspend` take
//! `cancel=raise|always|strict|defer` and `caught="NAME NAME!"`, where `!` marks the failure of a step without a policy. `save` takes
//! `failure=N of=MAX`. `status TASK` prints a summary, and `value` reads one value. `suspend` also takes `race=NAME`
//! or `poll=NUMBER`, and `protected=yes` applies to the caught errors.

use goldenscript::ArgumentConsumer;

use super::Result;
use super::args::{read_backoff, read_number, read_submit, read_time};
use super::limits::read_names;
use super::output::{name_of, print_step, print_time};
use crate::now::Now;
use crate::proto::durable::{
    BeginStep, CaughtError, OnCancel, Retention, SaveStep, SendMessage, Signal, StepFailure,
    Submit, Suspend, Target, Wait, command::Kind,
};
use crate::queue::TaskRow;
use crate::queue::base::lookup;
use crate::queue::steps::published::ValueQuery;
use crate::queue::steps::{inbox, rows};
use crate::queue::tests::{bytes_of, submit, uuid_of};
use crate::store::{MemoryStore, View};

pub fn read_command(command: &str, args: &mut ArgumentConsumer) -> Result<Kind> {
    let target = Some(Target {
        uuid: bytes_of(uuid_of(args.next_pos().ok_or("no task")?)),
        attempt: read_number(args, "attempt")?,
        checked_queue: args.take_key("checked").unwrap_or_default().into(),
        ..Target::default()
    });
    let name = args.next_pos().ok_or("no name")?.to_owned();
    let value = match read_number(args, "bytes")? {
        0 => args.take_key("value").unwrap_or_default().to_owned().into(),
        bytes => vec![b'x'; bytes.try_into()?].into(),
    };
    let on_cancel = i32::from(match args.take_key("cancel") {
        None => OnCancel::Stop,
        Some("raise") => OnCancel::Raise,
        Some("always") => OnCancel::Always,
        Some("strict") => OnCancel::Strict,
        Some(_) => OnCancel::Defer,
    });
    let is_protected = args.take_key("protected") == Some("yes");
    let caught = read_names(args.take_key("caught").unwrap_or_default());
    let caught = caught
        .iter()
        .map(|name| CaughtError {
            name: name.trim_end_matches('!').into(),
            failure: name.ends_with('!').then(StepFailure::default),
            is_protected,
            ..CaughtError::default()
        })
        .collect();
    Ok(match command {
        "begin" => Kind::BeginStep(BeginStep {
            target,
            name,
            on_cancel,
            caught,
        }),
        "save" => Kind::SaveStep(SaveStep {
            target,
            name,
            value,
            ..read_save_options(args)?
        }),
        "signal" => Kind::Signal(Signal {
            target,
            queue: "default".into(),
            unique_key: args.take_key("unique").unwrap_or_default().into(),
            name,
            value,
            caller: args.take_key("by").unwrap_or_default().into(),
            ends_wait: args.take_key("ends") == Some("yes"),
        }),
        "send" => Kind::SendMessage(SendMessage {
            target,
            topic: name,
            value,
            ..read_send_options(args)?
        }),
        _ => Kind::Suspend(Suspend {
            target,
            caught,
            ..read_suspend(&name, on_cancel, args)?
        }),
    })
}

fn read_save_options(args: &mut ArgumentConsumer) -> Result<SaveStep> {
    let (count, kind) = (read_number(args, "failure")?, args.take_key("as"));
    Ok(SaveStep {
        failure: (count > 0).then(|| StepFailure {
            error_type: "Error".into(),
            message: "boom".into(),
            count,
        }),
        max_attempts: read_number(args, "of")?,
        backoff: Some(read_backoff("1/0/200/0")?),
        is_marker: kind == Some("marker"),
        has_diverged: kind == Some("diverged"),
        is_published: kind == Some("published"),
        reply_to: args
            .take_key("reply_to")
            .map(uuid_of)
            .map(bytes_of)
            .unwrap_or_default(),
        retention: Some(Retention {
            kept_ns: read_time("100")?,
            most_bytes: u64::MAX,
        }),
        ..SaveStep::default()
    })
}

fn read_send_options(args: &mut ArgumentConsumer) -> Result<SendMessage> {
    let unique_key = args.take_key("unique").unwrap_or_default().to_owned();
    Ok(SendMessage {
        id: bytes_of(uuid_of(args.take_key("id").unwrap_or("m"))),
        queue: "default".into(),
        submit: args.take_key("submit").map(|name| Submit {
            unique_key: unique_key.clone(),
            ..submit(name)
        }),
        unique_key,
        ..SendMessage::default()
    })
}

fn read_suspend(waits: &str, on_cancel: i32, args: &mut ArgumentConsumer) -> Result<Suspend> {
    let queue = args.take_key("queue").unwrap_or("children").into();
    let child = Submit {
        queue,
        ..read_submit("", args)?
    };
    let has_order = args.take_key("order") == Some("yes");
    let has_own_priority = args.take_key("own_priority") == Some("yes");
    let numbered = (0..read_number(args, "more")?).map(|number| format!("n{number}"));
    let waits = waits.split(' ').map(str::to_owned).chain(numbered);
    let waits = waits.map(|wait| {
        Ok(Wait {
            on_cancel,
            has_own_priority,
            ..read_wait(&wait, &child)?
        })
    });
    let race = args.take_key("race").unwrap_or_default().to_owned();
    let poll_from = args.take_key("poll").map(str::parse).transpose()?;
    Ok(Suspend {
        waits: waits.collect::<Result<_>>()?,
        used: super::limits::take_pairs(args, "used")?,
        wait_for_all: args.take_key("all") == Some("yes"),
        keeps_lease: args.take_key("start") == Some("yes")
            || !race.is_empty()
            || poll_from.is_some(),
        race,
        poll_from,
        order: (on_cancel >= i32::from(OnCancel::Always) || has_order).into(),
        ..Suspend::default()
    })
}

fn read_wait(text: &str, template: &Submit) -> Result<Wait> {
    let (text, child) = text.split_once('>').unwrap_or((text, ""));
    let (text, topic) = text.split_once('<').unwrap_or((text, ""));
    let (text, canceled) = text.split_once('~').unwrap_or((text, ""));
    let mut parts = text.split(':');
    Ok(Wait {
        name: parts.next().unwrap_or_default().into(),
        timeout_s: parts.next().map_or(Ok(0), str::parse)?,
        is_sleep: parts.next() == Some("sleep"),
        child: (!child.is_empty()).then(|| Submit {
            uuid: bytes_of(uuid_of(child)),
            ..template.clone()
        }),
        topic: topic.into(),
        cancel_child: canceled.into(),
        ..Wait::default()
    })
}

pub fn print_steps(store: &MemoryStore, name: &str) -> Result<String> {
    let row = lookup::find_by_uuid(store, uuid_of(name))?.ok_or("no such task")?;
    let (values, waits) = match &row {
        TaskRow::Live(task) => rows::list(store, task)?,
        TaskRow::Archived(task) => (
            rows::list_archived(store, store.header().now, task)?,
            Vec::new(),
        ),
    };
    let waits = waits.iter().map(|wait| {
        let until = wait
            .deadline
            .map(|at| format!(" until {}", print_time(at.wall_ns)));
        let child = wait
            .child
            .map(|child| format!(" for {}", name_of(child.uuid)));
        let status = if row.awaits(wait) { "awaited" } else { "open" };
        format!(
            "{} {status}{}{}",
            wait.name,
            until.unwrap_or_default(),
            child.unwrap_or_default()
        )
    });
    let lines: Vec<_> = values.iter().map(print_step).chain(waits).collect();
    Ok(format!(
        "[{}] suspended in its queue: {}",
        lines.join("; "),
        store.counts().suspended(&row.queue)
    ))
}

pub fn print_status(store: &MemoryStore, name: &str) -> Result<String> {
    let row = lookup::find_by_uuid(store, uuid_of(name))?.ok_or("no such task")?;
    let is_archived = matches!(row, TaskRow::Archived(_));
    let mut parts = vec![match row.condition() {
        _ if is_archived => row.current_state.to_string(),
        _ if row.is_suspended() => "suspended".into(),
        condition => format!("{condition:?}").to_lowercase(),
    }];
    parts.extend(
        (!is_archived && row.extras.cancellation.is_canceling()).then(|| "canceling".into()),
    );
    parts.extend((row.extras.failures > 0).then(|| format!("failures={}", row.extras.failures)));
    for (source, name, count) in inbox::unread(&row, is_archived) {
        parts.push(format!("unread {source} {name}: {count}"));
    }
    Ok(format!("{name}: {}", parts.join(", ")))
}

pub fn print_value(store: &MemoryStore, now: Now, args: &mut ArgumentConsumer) -> Result<String> {
    let name = args.next_pos().unwrap_or_default();
    let query = ValueQuery {
        uuid: args.take_key("task").map(uuid_of),
        queue: args.take_key("queue").unwrap_or("default").into(),
        unique_key: args.take_key("unique").unwrap_or_default().into(),
        name: name.trim_end_matches('*').into(),
        is_prefix: name.ends_with('*'),
        message: args.take_key("reply_to").map(uuid_of),
    };
    let (_, found) = query.read(store, now)?;
    Ok(found.map_or("nothing".into(), |found| print_step(&found.step)))
}
