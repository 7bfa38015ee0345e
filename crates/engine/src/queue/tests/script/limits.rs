//! Reads and prints limits for scripts.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt::Write as _;
use std::str::FromStr;

use goldenscript::ArgumentConsumer;

use super::Result;
use super::args::read_number;
use super::output::{name_of, print_time};
use crate::now::Now;
use crate::proto::durable::command::Kind;
use crate::proto::durable::{PauseLimit, SetLimit};
use crate::read::limit_usage::{LimitUsage, active_keys, key_usage, spent_keys};
use crate::read::wait_reasons;
use crate::store::rows::{Name, Task, group_key};
use crate::store::{MemoryStore, View};

/// Parses slash-separated names; an empty string means none.
pub fn read_names(text: &str) -> Vec<String> {
    let names = text.split('/').filter(|name| !name.is_empty());
    names.map(Into::into).collect()
}

/// Parses pairs such as `tokens=5 gb=2`.
pub fn read_pairs<N: FromStr<Err: Error + 'static>>(text: &str) -> Result<BTreeMap<String, N>> {
    let pairs = text.split_whitespace().map(|pair| {
        let (name, number) = pair.split_once('=').ok_or("no number")?;
        Ok((name.into(), number.parse()?))
    });
    pairs.collect()
}

/// The argument of that name, as [`read_pairs`] reads it.
pub fn take_pairs<N: FromStr<Err: Error + 'static>>(
    args: &mut ArgumentConsumer,
    key: &str,
) -> Result<BTreeMap<String, N>> {
    read_pairs(args.take_key(key).unwrap_or_default())
}

/// Parses `limit`, `remove_limit` and `pause_limit`; `None` for other commands. A zero duration ends a pause; `of` is the paused
/// key.
pub fn read_change(
    store: &MemoryStore,
    command: &str,
    args: &mut ArgumentConsumer,
) -> Result<Option<Kind>> {
    if !["limit", "remove_limit", "pause_limit"].contains(&command) {
        return Ok(None);
    }
    let name = args.next_pos().ok_or("no name")?;
    let known = store.controls().limits().get(name);
    let checked_number = known.map_or(0, |limit| limit.kept.number);
    if command == "pause_limit" {
        return Ok(Some(Kind::PauseLimit(PauseLimit {
            name: name.into(),
            key: args.take_key("of").unwrap_or_default().into(),
            pause_s: read_number(args, "for")?,
            reason: args.take_key("reason").unwrap_or_default().into(),
            checked_number,
            ..PauseLimit::default()
        })));
    }
    Ok(Some(Kind::SetLimit(SetLimit {
        name: name.into(),
        remove: command == "remove_limit",
        queues: read_names(args.take_key("queues").unwrap_or_default()),
        stage: args.take_key("stage").unwrap_or_default().into(),
        by: read_names(args.take_key("by").unwrap_or_default()),
        unit: args.take_key("unit").unwrap_or_default().into(),
        per_s: read_number(args, "per")?,
        amount: args.take_key("amount").map(str::parse).transpose()?,
        amounts: take_pairs(args, "amounts")?,
        checked_number,
        ..SetLimit::default()
    })))
}

/// `limits` shows each key's usage, and `blocked` shows what blocks a task.
pub fn run_query(
    store: &MemoryStore,
    now: Now,
    name: &str,
    args: &mut ArgumentConsumer,
) -> Result<Option<String>> {
    Ok(match name {
        "limits" => Some(print_limits(store, now, args.next_pos())?),
        "blocked" => {
            let uuid = crate::queue::tests::uuid_of(args.next_pos().ok_or("no name")?);
            Some(print_blocked(
                store,
                now,
                &*store.live(uuid)?.ok_or("unknown")?,
            )?)
        }
        _ => None,
    })
}

fn print_limits(store: &MemoryStore, now: Now, name: Option<&str>) -> Result<String> {
    let mut output = String::new();
    let limits = store.controls().limits().iter();
    for limit in limits.filter(|limit| name.is_none_or(|name| *name == *limit.name)) {
        let kept = &limit.kept;
        write!(output, "{}: amount={}", limit.name, kept.amount)?;
        for (key, amount) in &kept.amounts {
            write!(output, " {key}={amount}")?;
        }
        output.push_str(if limit.is_enforced() {
            "\n"
        } else {
            ", preparing\n"
        });
        let live = active_keys(store, limit).map(|(key, ..)| key.clone());
        let (spent, _) = spent_keys(store, limit, None, usize::MAX)?;
        let spent = spent.into_iter().map(|(key, ..)| key);
        let keys: BTreeSet<Name> = live.chain(spent).collect();
        for key in keys {
            let taken = key_usage(store, limit, &key, now)?;
            let shown = print_use(&taken)?;
            if !shown.is_empty() {
                let key = match key.is_empty() {
                    true => "in all".to_owned(),
                    false => group_key::to_text(&key),
                };
                writeln!(output, "  {key}{shown}")?;
            }
        }
    }
    Ok(output)
}

/// Omits values that are 0 or unknown.
fn print_use(taken: &LimitUsage) -> Result<String> {
    let mut output = String::new();
    let numbers = [
        ("reserved", taken.reserved),
        ("spent", taken.spent),
        ("waiting", taken.waiting),
    ];
    for (name, number) in numbers.iter().filter(|number| number.1 != 0) {
        write!(output, " {name}={number}")?;
    }
    if let Some(at_ns) = taken.next_back_ns {
        write!(output, " next_back={}", print_time(at_ns))?;
    }
    if let Some((until_ns, reason)) = &taken.pause {
        write!(output, " paused_until={} {reason:?}", print_time(*until_ns))?;
    }
    if let Some((first, needs)) = taken.first {
        write!(output, " first={} needs={needs}", name_of(first))?;
    }
    Ok(output)
}

fn print_blocked(store: &MemoryStore, now: Now, task: &Task) -> Result<String> {
    let waits = wait_reasons::explain(store, task, now)?;
    let mut output = waits.limits.join(" ");
    for taken in &waits.blocked_by {
        let (key, amount) = (group_key::to_text(&taken.key), taken.amount);
        let shown = print_use(taken)?;
        writeln!(output, "{} {key} amount={amount}{shown}", taken.limit.name)?;
    }
    if let Some(handler) = waits.hung_handler {
        writeln!(output, " hung={}", name_of(handler.uuid.parse()?))?;
    }
    Ok(output)
}
