//! Runs (workflows): related tasks, which may be in different queues. A run begins with its first task, and tasks that
//! derive from a task inherit its run.
//!
//! A run's record counts the outcomes of its tasks. It is an expiring row, like an idempotency record, under a key that
//! no request can use, and it expires some time after the run's last task has ended.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

use crate::proto::durable::Run;
use crate::store::rows::{EXPIRED, ExpiringKey, ExpiringRow, Expiry, Footprint, Name};
use crate::store::{Change, StoreError, View};
use crate::version;

/// How long a run's record is retained after its last task has ended.
pub const RETENTION_NS: i64 = 7 * 24 * 3_600_000_000_000;

fn row_key(run: &str) -> Name {
    ExpiringKey::Run(run).name()
}

/// Returns the row key of a run's record for one queue. These rows sort last in the expiry index, and are therefore
/// ordered by key there.
fn queue_row_key(run: &str, queue: &str) -> Name {
    ExpiringKey::RunQueue(run, queue).name()
}

/// Returns a run's record, or `None` if the run doesn't exist or its record was deleted.
///
/// # Errors
/// If the store can't read it.
pub fn get(view: &(impl View + ?Sized), run: &str) -> Result<Option<Run>, StoreError> {
    read_row(view, &row_key(run))
}

fn read_row(view: &(impl View + ?Sized), name: &Name) -> Result<Option<Run>, StoreError> {
    let answer = view.expiring_row(name)?;
    let run = answer.map(|answer| Run::decode(answer.value));
    run.transpose()
        .map_err(|error| StoreError::corrupt("runs", error.to_string()))
}

/// Returns up to `limit` of a run's per-queue records, ordered by queue name and starting after `after`. They exist
/// since cluster version 4.
///
/// # Errors
/// If the store can't read it.
pub fn by_queue(
    view: &(impl View + ?Sized),
    run: &str,
    after: &str,
    limit: usize,
) -> Result<Vec<(Name, Run)>, StoreError> {
    let first = queue_row_key(run, "");
    let mut queues = Vec::new();
    for (expiry, _) in queue_rows_after(view, run, after, limit)? {
        if let Some(queue) = expiry.key.strip_prefix(&*first)
            && let Some(known) = read_row(view, &expiry.key)?
        {
            queues.push((queue.into(), known));
        }
    }
    Ok(queues)
}

/// Returns the expiry index entries of a run's per-queue rows, starting after the queue `after`.
fn queue_rows_after(
    view: &(impl View + ?Sized),
    run: &str,
    after: &str,
    limit: usize,
) -> Result<Vec<(Expiry, Footprint)>, StoreError> {
    let first = queue_row_key(run, "");
    let mut last = Expiry {
        expires_ns: i64::MAX,
        key: queue_row_key(run, after),
    };
    let mut notes = Vec::new();
    while notes.len() < limit
        && let Some((expiry, footprint)) = view.next_expiry(Some(&last))?
        && expiry.key.starts_with(&*first)
    {
        last = expiry.clone();
        notes.push((expiry, footprint));
    }
    Ok(notes)
}

/// If the row key `answer` belongs to a run, returns the changes that delete up to `limit` of its per-queue rows. If
/// the limit is reached, the run's own row is left for the next step.
pub(crate) fn purge_queue_rows(
    view: &impl View,
    answer: &Name,
    limit: usize,
) -> Result<Vec<Change>, StoreError> {
    let Some(ExpiringKey::Run(run)) = ExpiringKey::parse(answer) else {
        return Ok(Vec::new());
    };
    let notes = queue_rows_after(view, run, "", limit)?.into_iter();
    let forget = |(expiry, footprint)| Change::Forget { expiry, footprint };
    Ok(notes.map(forget).collect())
}

/// The counts that a step's changes add to each run's overall and per-queue records.
#[derive(Default)]
pub(crate) struct RunDeltas {
    runs: BTreeMap<Name, Run>,
    queues: BTreeMap<(Name, Name), Run>,
    /// The tasks that were moved to a queue, less those that were moved away.
    moved: BTreeMap<(Name, Name), i64>,
}

impl RunDeltas {
    /// Counts a change.
    pub fn add(&mut self, change: &Change) {
        if let Some((before, after)) = change.moved_task()
            && !after.extras.run.is_empty()
        {
            for (task, count) in [(before, -1), (after, 1)] {
                let part = (task.extras.run.clone(), task.queue.clone());
                self.queues.entry(part.clone()).or_default();
                *self.moved.entry(part).or_default() += count;
            }
        }
        let task = match change {
            Change::Submit(task) | Change::Complete { before: task, .. } => task,
            Change::Cancel { after, .. } => after,
            _ => return,
        };
        let run = &task.extras.run;
        if run.is_empty() {
            return;
        }
        let part = (run.clone(), task.queue.clone());
        for tally in [
            self.runs.entry(run.clone()).or_default(),
            self.queues.entry(part).or_default(),
        ] {
            if !matches!(change, Change::Submit(_)) {
                tally.last_uuid = Bytes::copy_from_slice(task.uuid.as_bytes());
            }
            match change {
                Change::Submit(_) => tally.submitted += 1,
                Change::Complete { .. } => tally.completed += 1,
                _ if *task.current_state == *EXPIRED => tally.expired += 1,
                _ => tally.canceled += 1,
            }
        }
    }

    /// Returns the changes that store the updated counts. They must be recorded after the counted changes.
    pub fn into_changes(self, view: &impl View) -> Result<Vec<Change>, StoreError> {
        let now_ns = view.header().now.wall_ns;
        let mut changes = Vec::new();
        for (run, more) in self.runs {
            let sum = merge_counts(get(view, &run)?.unwrap_or_default(), more, now_ns);
            changes.extend(save(view, &run, &sum)?);
        }
        if !view.has(version::RUN_SCOPES) {
            return Ok(changes);
        }
        for ((run, queue), more) in self.queues {
            let name = queue_row_key(&run, &queue);
            let before = read_row(view, &name)?.unwrap_or_default();
            let ended_ns = match more.last_uuid.is_empty() {
                true => before.ended_ns,
                false => now_ns,
            };
            let sum = merge_counts(before, more, now_ns);
            let moved = self.moved.get(&(run, queue)).copied().unwrap_or(0);
            let sum = Run {
                ended_ns,
                submitted: sum.submitted.saturating_add_signed(moved),
                ..sum
            };
            changes.extend(replace_row(view, name, i64::MAX, &sum)?);
        }
        Ok(changes)
    }
}

fn merge_counts(before: Run, more: Run, now_ns: i64) -> Run {
    Run {
        submitted: before.submitted + more.submitted,
        completed: before.completed + more.completed,
        canceled: before.canceled + more.canceled,
        expired: before.expired + more.expired,
        first_ns: match before.first_ns {
            0 => now_ns,
            first_ns => first_ns,
        },
        last_ns: now_ns,
        last_uuid: match more.last_uuid.is_empty() {
            true => before.last_uuid,
            false => more.last_uuid,
        },
        ..before
    }
}

/// Returns the changes that replace a run's record.
pub(crate) fn save(view: &impl View, run: &str, sum: &Run) -> Result<Vec<Change>, StoreError> {
    let is_live = view.counts().runs().get(run).is_some();
    let expires_ns = match is_live {
        true => i64::MAX,
        false => view.header().now.steady_ns.saturating_add(RETENTION_NS),
    };
    replace_row(view, row_key(run), expires_ns, sum)
}

fn replace_row(
    view: &impl View,
    name: Name,
    expires_ns: i64,
    sum: &Run,
) -> Result<Vec<Change>, StoreError> {
    let answer = ExpiringRow {
        request_digest: 0,
        expires_ns,
        value: sum.encode_to_vec().into(),
        payloads: Vec::new(),
    };
    let mut changes = Vec::new();
    if let Some(earlier) = view.expiring_row(&name)? {
        changes.push(Change::Forget {
            expiry: earlier.expiry(&name),
            footprint: earlier.footprint(&name),
        });
    }
    changes.push(Change::insert_expiring(name, answer));
    Ok(changes)
}
