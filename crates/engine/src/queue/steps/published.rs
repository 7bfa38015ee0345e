//! Reads single values, and keeps replies and published values beyond the end of their task.
//!
//! Both are stored as results: a reply when it is saved, and a published value when its task's steps are deleted.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::editor::StepEditor;
use super::{MAX_NAMES, rows};
use crate::now::Now;
use crate::proto::durable::{Publisher, Retention, SaveStep};
use crate::queue::TaskRow;
use crate::queue::base::lookup;
use crate::queue::rules::unique_keys::named_task;
use crate::queue::workflows::results;
use crate::store::reserved::SEPARATOR;
use crate::store::rows::encoding::{decode, encode};
use crate::store::rows::{ExpiringKey, ExpiringRow, Name, StepRow, StepValue, Task};
use crate::store::{Change, StoreError, View};

const WHAT: &str = "a published value";

/// A value with its task's queue, which determines who may read it. The field order is part of the format.
#[derive(Serialize, Deserialize)]
pub struct FoundValue {
    /// The task's queue.
    pub queue: Name,
    /// The task's order of arrival, since its uuid may be reused.
    seq: u64,
    /// The value.
    pub step: StepValue,
}

fn value_key(task: Uuid, name: &str) -> Name {
    ExpiringKey::Result(&format!("v{task}{SEPARATOR}{name}")).name()
}

/// The queue is part of the key, so that a worker can reply only to the messages of its own queues.
fn reply_key(queue: &str, message: Uuid) -> Name {
    ExpiringKey::Result(&format!("r{message}{SEPARATOR}{queue}")).name()
}

/// The row contains the uuid of the last task with this unique key that ended with published values.
fn publisher_key(queue: &str, unique_key: &str) -> Name {
    ExpiringKey::Result(&format!("k{queue}{SEPARATOR}{unique_key}")).name()
}

/// Stores the value that was just saved as a reply, if it is one.
pub(super) fn save_reply(
    view: &impl View,
    editor: &mut StepEditor,
    save: &SaveStep,
) -> Result<(), StoreError> {
    if let Ok(message) = Uuid::from_slice(&save.reply_to)
        && let Some(step) = editor.get_value(&save.name)?
    {
        let reply = FoundValue {
            queue: editor.task.queue.clone(),
            seq: editor.task.seq,
            step,
        };
        let row = (reply_key(&reply.queue, message), encode(&reply)?.into());
        editor.changes.extend(results::store(
            view,
            editor.now,
            &[row],
            save.retention.unwrap_or_default(),
        )?);
    }
    Ok(())
}

/// How a task's published values are kept, if it has published any.
pub(super) fn publisher_of(task: &Task) -> Option<Publisher> {
    let (kept_ns, most_bytes) = task.extras.step_state.as_ref()?.retention?;
    Some(Publisher {
        uuid: Bytes::copy_from_slice(task.uuid.as_bytes()),
        queue: task.queue.to_string(),
        unique_key: task.extras.unique_key.to_string(),
        retention: Some(Retention {
            kept_ns,
            most_bytes,
        }),
    })
}

/// Returns the changes that keep the published values of a task whose steps are deleted.
pub(super) fn retain(
    view: &impl View,
    publisher: &Publisher,
    seq: u64,
    steps: Vec<StepValue>,
) -> Result<Vec<Change>, StoreError> {
    let uuid = Uuid::from_slice(&publisher.uuid).unwrap_or_default();
    let mut rows: Vec<(Name, Bytes)> = Vec::new();
    for step in steps {
        let value = FoundValue {
            queue: publisher.queue.as_str().into(),
            seq,
            step,
        };
        rows.push((value_key(uuid, &value.step.name), encode(&value)?.into()));
    }
    if !publisher.unique_key.is_empty() {
        rows.push((
            publisher_key(&publisher.queue, &publisher.unique_key),
            publisher.uuid.clone(),
        ));
    }
    results::store(
        view,
        view.header().now,
        &rows,
        publisher.retention.unwrap_or_default(),
    )
}

/// Identifies a task and one of its values.
#[derive(Default)]
pub struct ValueQuery {
    /// The task, unless another one holds the unique key.
    pub uuid: Option<Uuid>,
    /// The queue of the unique key or the message.
    pub queue: String,
    /// The task's unique key; may be empty.
    pub unique_key: String,
    /// The value's name.
    pub name: String,
    /// Whether it selects the newest value whose name begins with `name`.
    pub is_prefix: bool,
    /// The message whose reply it selects instead.
    pub message: Option<Uuid>,
}

impl ValueQuery {
    /// Returns the task's uuid.
    ///
    /// # Errors
    /// If the view can't be read.
    pub fn resolve(&self, view: &dyn View) -> Result<Option<Uuid>, StoreError> {
        if self.unique_key.is_empty() {
            return Ok(self.uuid);
        }
        let holder = view.unique_key_holder(&self.queue, &self.unique_key)?;
        match (holder, self.uuid) {
            (Some(holder), _) if self.uuid != Some(holder) => named_task(view, holder).map(Some),
            (_, None) => self.last_publisher(view),
            (_, uuid) => Ok(uuid),
        }
    }

    fn last_publisher(&self, view: &dyn View) -> Result<Option<Uuid>, StoreError> {
        let row = view.expiring_row(&publisher_key(&self.queue, &self.unique_key))?;
        Ok(row.and_then(|row| Uuid::from_slice(&row.value).ok()))
    }

    /// Returns the task and the value.
    ///
    /// # Errors
    /// If the view can't be read.
    pub fn read(
        &self,
        view: &dyn View,
        now: Now,
    ) -> Result<(Option<TaskRow>, Option<FoundValue>), StoreError> {
        let uuid = self.resolve(view)?;
        let task = uuid
            .map(|uuid| lookup::find_by_uuid(view, uuid))
            .transpose()?
            .flatten();
        let mut found = Vec::new();
        match (self.message, &task) {
            (Some(message), _) => {
                let queue = task.as_ref().map_or(&*self.queue, |task| &*task.queue);
                found = decode_retained(view.expiring_row(&reply_key(queue, message))?, now)?;
                // The task may have been moved since its reply.
                if found.is_empty() && queue != self.queue {
                    let row = view.expiring_row(&reply_key(&self.queue, message))?;
                    found = decode_retained(row, now)?;
                }
            }
            (None, Some(TaskRow::Live(task))) => {
                found = self.saved(view, task)?;
                // An earlier stage may have published it.
                if found.is_empty() {
                    found = self.retained(view, now, uuid)?;
                    found.retain(|value| value.seq == task.seq);
                }
                // A continued task may not have published its own state yet.
                if found.is_empty() && !self.unique_key.is_empty() {
                    let previous = self
                        .last_publisher(view)?
                        .filter(|uuid| task.extras.previous_task == Some(*uuid));
                    found = self.retained(view, now, previous)?;
                }
            }
            (None, archived) => {
                // The deletion of its steps may have been deferred.
                if let Some(task) = archived {
                    found = self.saved(view, task)?;
                }
                found.extend(self.retained(view, now, uuid)?);
                found.retain(|value| {
                    value.step.details.is_published
                        && archived.iter().all(|task| task.seq == value.seq)
                });
            }
        }
        Ok((
            task,
            found
                .into_iter()
                .max_by_key(|value| (value.seq, value.step.number)),
        ))
    }

    fn matching_rows(&self, view: &dyn View, key: &Name) -> Result<Vec<ExpiringRow>, StoreError> {
        match self.is_prefix {
            true => rows::with_prefix(view, key, MAX_NAMES),
            false => Ok(Vec::from_iter(view.expiring_row(key)?)),
        }
    }

    fn saved(&self, view: &dyn View, task: &Task) -> Result<Vec<FoundValue>, StoreError> {
        let mut found = Vec::new();
        for row in self.matching_rows(view, &rows::row_key(task.seq, &self.name))? {
            if let StepRow::Written(step) = decode("a step", &row.value)?
                && (!self.is_prefix || !step.details.is_marker || step.details.is_published)
            {
                found.push(FoundValue {
                    queue: task.queue.clone(),
                    seq: task.seq,
                    step,
                });
            }
        }
        Ok(found)
    }

    fn retained(
        &self,
        view: &dyn View,
        now: Now,
        task: Option<Uuid>,
    ) -> Result<Vec<FoundValue>, StoreError> {
        match task {
            Some(task) => {
                decode_retained(self.matching_rows(view, &value_key(task, &self.name))?, now)
            }
            None => Ok(Vec::new()),
        }
    }
}

fn decode_retained(
    rows: impl IntoIterator<Item = ExpiringRow>,
    now: Now,
) -> Result<Vec<FoundValue>, StoreError> {
    let retained = rows
        .into_iter()
        .filter(|row| results::is_retained(row, now));
    retained.map(|row| decode(WHAT, &row.value)).collect()
}
