//! The commands and output of durable steps in scripts.
//!
//! `save TASK NAME value=V` and `signal TASK NAME value=V` write a value. `suspend TASK "WAIT WAIT"` takes waits of the
//! form `NAME`, `NAME:TIMEOUT`, `NAME:TIMEOUT:sleep` or `NAME>CHILD`; children are in the queue `children`, and take the
//! arguments of a submit. `steps TASK` prints the values and open waits.

use goldenscript::ArgumentConsumer;

use super::Result;
use super::args::{read_number, read_submit};
use super::output::{name_of, print_step, print_time};
use crate::proto::durable::{SaveStep, Signal, Submit, Suspend, Target, Wait, command::Kind};
use crate::queue::TaskRow;
use crate::queue::base::lookup;
use crate::queue::steps::rows;
use crate::queue::tests::{bytes_of, uuid_of};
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
    Ok(match command {
        "save" => Kind::SaveStep(SaveStep {
            target,
            name,
            value,
        }),
        "signal" => Kind::Signal(Signal {
            target,
            queue: "default".into(),
            unique_key: args.take_key("unique").unwrap_or_default().into(),
            name,
            value,
            caller: args.take_key("by").unwrap_or_default().into(),
        }),
        _ => {
            let queue = args.take_key("queue").unwrap_or("children").into();
            let child = Submit {
                queue,
                ..read_submit("", args)?
            };
            let numbered = (0..read_number(args, "more")?).map(|number| format!("n{number}"));
            let waits = name.split(' ').map(str::to_owned).chain(numbered);
            let waits = waits
                .map(|wait| read_wait(&wait, &child))
                .collect::<Result<_>>()?;
            Kind::Suspend(Suspend {
                target,
                waits,
                used: super::limits::take_pairs(args, "used")?,
                wait_for_all: args.take_key("all") == Some("yes"),
            })
        }
    })
}

fn read_wait(text: &str, template: &Submit) -> Result<Wait> {
    let (text, child) = text.split_once('>').unwrap_or((text, ""));
    let mut parts = text.split(':');
    Ok(Wait {
        name: parts.next().unwrap_or_default().into(),
        timeout_s: parts.next().map_or(Ok(0), str::parse)?,
        is_sleep: parts.next() == Some("sleep"),
        child: (!child.is_empty()).then(|| Submit {
            uuid: bytes_of(uuid_of(child)),
            ..template.clone()
        }),
    })
}

pub fn print_steps(store: &MemoryStore, name: &str) -> Result<String> {
    let row = lookup::find_by_uuid(store, uuid_of(name))?.ok_or("no such task")?;
    let (values, waits) = match &row {
        TaskRow::Live(task) => rows::list(store, task)?,
        TaskRow::Archived(task) => (
            task.extras.steps.clone().unwrap_or_default().timeline,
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
