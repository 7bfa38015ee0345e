//! Repairs a copy of a stopped node's state from its log, and gives up the values that remain damaged.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use futures::executor::block_on;

use super::log_search;
use crate::proto::durable::{Command, DiscardValues, LostValue, RaiseVersion, command::Kind};
use crate::queue::admin::clock_epoch;
use crate::queue::maintenance::lost_values;
use crate::raft::codec::log_id_from_bytes;
use crate::raft::replay;
use crate::raft::types::{Commands, Entry, LogId, Payload};
use crate::raft::verify::LogContents;
use crate::store::{ProgressReporter, Store, View};
use corndogs_protocol::version;

/// Like [`replay::replay`]. Returns the lost values, which one more log entry has discarded.
///
/// # Errors
/// As that function, and if most values are unreadable.
pub fn replay_despite_damage(
    dir: &Path,
    log: &LogContents,
    store: &Store,
    report: ProgressReporter,
) -> io::Result<Vec<LostValue>> {
    let repair = || store.repair_all(|wanted| log_search::search(dir, wanted));
    let mut survey = repair()?;
    while let Some(origin) = store.origin_of(&survey, log.first_index())? {
        store.reload(origin)?;
        store.resume();
        survey = repair()?;
    }
    if let Some(first) = survey
        .damaged
        .first()
        .filter(|_| store.is_damage_widespread(&survey))
    {
        return Err(io::Error::other(format!(
            "most stored values are unreadable: {}",
            first.error
        )));
    }

    let mut values = store.losses(&survey)?;
    if values.is_empty() {
        return replay::replay(dir, log, store, report).map(|()| values);
    }
    lost_values::remove_rows(&mut *store.lock(), &mut values)?;
    values.retain(|value| value.is_removed);
    replay::replay(dir, log, store, report)?;

    // The log may have finished a task, or moved its payload to another row.
    block_on(store.checkpoint_now())?;
    let mut remaining = store.losses(&repair()?)?;
    // Without a new entry, the checkpoint still has the removed rows.
    let removed: BTreeSet<_> = values.iter().map(|value| &value.key).collect();
    remaining.retain(|value| !removed.contains(&value.key));
    values.extend(remaining);
    if !values.is_empty() {
        discard(store, values.clone())?;
    }
    Ok(values)
}

fn discard(store: &Store, values: Vec<LostValue>) -> io::Result<()> {
    let raise = RaiseVersion {
        version: version::VALUE_REPAIR.since,
        ..RaiseVersion::default()
    };
    let kinds = [
        Kind::RaiseVersion(raise),
        Kind::DiscardValues(DiscardValues { values }),
    ];
    let commands = Commands::encode_all(&kinds.map(|kind| Command {
        kind: Some(kind),
        ..Command::default()
    }));
    let time = clock_epoch::read(&*store.lock())?;
    let last = log_id_from_bytes(&store.lock().header().position.log_id)?;
    let last = last.ok_or_else(|| io::Error::other("the log is empty"))?;
    let entry = Entry {
        log_id: LogId::new(last.leader_id, last.index + 1),
        payload: Payload::Normal(Commands::splice(time, [&commands].into_iter(), Vec::new())),
    };
    Ok(block_on(replay::apply(store, entry))?)
}
