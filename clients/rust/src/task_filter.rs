//! Finds tasks by unique key or filter, changes them in bulk, and runs them again.

use bytes::Bytes;
use uuid::Uuid;

use crate::client::submitted_task;
use crate::proto::{
    BulkTarget, CancelTasksRequest, GetTaskRequest, ListTasksRequest, RequeueTasksRequest,
    RerunTaskRequest,
};
use crate::reason::explain;
use crate::retry::NodeClient;
use crate::{Client, Error, Task, proto};

/// The maximum size of a page, and of one call of a bulk change.
const PAGE_TASKS: i32 = 1000;

/// Selects the tasks that meet all of its conditions. The default selects all live tasks.
#[derive(Debug, Clone, Default, PartialEq)]
#[must_use = "pass it to a method of `Client`"]
pub struct TaskFilter {
    message: proto::TaskFilter,
    /// The server would treat an empty condition as no restriction.
    matches_nothing: bool,
    is_everything: bool,
}

impl TaskFilter {
    /// Selects the tasks of a queue.
    pub fn of(queue: impl Into<String>) -> Self {
        let mut filter = Self::default();
        filter.message.queue = filter.condition(queue);
        filter
    }

    /// Permits a bulk change although the filter has no condition besides its queue.
    pub fn everything(mut self) -> Self {
        self.is_everything = true;
        self
    }

    /// Adds a [status](Task::status). A task must have one of those added.
    pub fn status(mut self, status: impl Into<String>) -> Self {
        self.message.statuses.push(status.into());
        self
    }

    /// Adds a uuid, up to 1,000. A task must have one of those added.
    pub fn uuid(mut self, uuid: Uuid) -> Self {
        self.message.uuids.push(uuid.to_string());
        self
    }

    /// Requires a state.
    pub fn state(mut self, state: impl Into<String>) -> Self {
        self.message.current_state = self.condition(state);
        self
    }

    /// Requires a [stage](Task::stage), whether the task waits, runs or has died there.
    pub fn stage(mut self, stage: impl Into<String>) -> Self {
        self.message.stage = self.condition(stage);
        self
    }

    /// Requires a unique key. A list then includes finished tasks.
    pub fn unique_key(mut self, key: impl Into<String>) -> Self {
        self.message.unique_key = self.condition(key);
        self
    }

    /// Requires a metadata entry.
    pub fn metadata(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.message.metadata.insert(key.into(), value.into());
        self
    }

    fn condition(&mut self, value: impl Into<String>) -> String {
        let value = value.into();
        self.matches_nothing |= value.is_empty();
        value
    }

    fn or_status(self, status: &str) -> Self {
        // A filter without a condition gets no status, so that the server rejects it.
        let only_queue = proto::TaskFilter {
            queue: self.message.queue.clone(),
            ..Default::default()
        };
        let is_accepted = self.is_everything || self.message != only_queue;
        match self.message.statuses.is_empty() && is_accepted {
            true => self.status(status),
            false => self,
        }
    }
}

/// The pages of [`Client::list`]. The default order is by uuid; generated uuids follow the submit time.
#[derive(Debug)]
#[must_use = "call `next_page`"]
pub struct TaskList {
    client: Client,
    request: ListTasksRequest,
    has_ended: bool,
}

impl TaskList {
    /// Orders the tasks by submit time, whatever their uuids.
    pub fn by_submit_time(mut self) -> Self {
        self.request.order = "submit_time".into();
        self
    }

    /// Lists only scheduled and retrying tasks, ordered by due time.
    pub fn by_due_time(mut self) -> Self {
        self.request.order = "due_time".into();
        self
    }

    /// Reverses the order.
    pub fn newest_first(mut self) -> Self {
        self.request.newest_first = true;
        self
    }

    /// Returns from 1 to 1,000 tasks, or `None` at the end of the list.
    ///
    /// # Errors
    /// The errors of any [`Client`] call.
    pub async fn next_page(&mut self) -> Result<Option<Vec<Task>>, Error> {
        while !self.has_ended {
            let request = self.request.clone();
            let page = self.client.read(request, NodeClient::list_tasks).await?;
            self.has_ended = page.next_page_token.is_empty();
            self.request.page_token = page.next_page_token;
            if !page.tasks.is_empty() {
                let convert = |listed: proto::ListedTask| {
                    Task::with_status(listed.task.unwrap_or_default(), listed.status)
                };
                let tasks: Result<_, _> = page.tasks.into_iter().map(convert).collect();
                return tasks.map(Some);
            }
        }
        Ok(None)
    }
}

#[derive(Clone, Copy)]
enum Change {
    Cancel,
    Requeue,
}

impl Client {
    /// Returns the live task with this unique key, or else the one that finished last.
    ///
    /// # Errors
    /// The errors of any [`Client`] call.
    pub async fn get_by_key(&self, queue: &str, key: &str) -> Result<Option<Task>, Error> {
        let request = GetTaskRequest {
            queue: queue.to_owned(),
            unique_key: key.to_owned(),
            ..Default::default()
        };
        self.look_up(request).await
    }

    /// Lists the matching tasks, with their payloads.
    pub fn list(&self, filter: TaskFilter) -> TaskList {
        TaskList {
            client: self.clone(),
            request: ListTasksRequest {
                filter: Some(filter.message),
                page_size: PAGE_TASKS,
                with_payload: true,
                ..Default::default()
            },
            has_ended: filter.matches_nothing,
        }
    }

    /// Cancels the matching live tasks that are not running, and returns their number.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the filter has neither a condition besides its queue nor [`TaskFilter::everything`], or if
    /// the server is too old; the errors of any [`Client`] call.
    pub async fn cancel_all(&self, filter: TaskFilter) -> Result<i64, Error> {
        self.change_all(filter, Change::Cancel).await
    }

    /// Retries the matching tasks with a new set of attempts, and returns their number. The default status is `dead`.
    ///
    /// # Errors
    /// As [`Self::cancel_all`].
    pub async fn requeue(&self, filter: TaskFilter) -> Result<i64, Error> {
        self.change_all(filter.or_status("dead"), Change::Requeue)
            .await
    }

    /// Like [`Self::requeue`], but the default status is `scheduled`: ends the delay of the matching tasks.
    ///
    /// # Errors
    /// As [`Self::cancel_all`].
    pub async fn run_now(&self, filter: TaskFilter) -> Result<i64, Error> {
        self.requeue(filter.or_status("scheduled")).await
    }

    /// An older node would accept a filter without a condition, and ignore the conditions that it doesn't know.
    async fn require_strict_bulk(&self, queue: &str) -> Result<(), Error> {
        let request = ListTasksRequest {
            filter: Some(TaskFilter::of(queue).uuid(Uuid::nil()).message),
            ..Default::default()
        };
        let page = self.read(request, NodeClient::list_tasks).await?;
        match page.capabilities.iter().any(|name| name == "strict_bulk") {
            true => Ok(()),
            false => Err(Error::Invalid(
                "the server is too old to support bulk changes; upgrade all nodes".into(),
            )),
        }
    }

    async fn change_all(&self, filter: TaskFilter, change: Change) -> Result<i64, Error> {
        if filter.matches_nothing {
            return Ok(0);
        }
        self.require_strict_bulk(&filter.message.queue).await?;
        let (mut page_token, mut total) = (String::new(), 0);
        loop {
            let target = Some(BulkTarget {
                filter: Some(filter.message.clone()),
                everything: filter.is_everything,
                max_tasks: Some(PAGE_TASKS.into()),
                page_token,
                ..Default::default()
            });
            let (changed, next) = self.change_page(target, change).await.map_err(explain)?;
            (total, page_token) = (total + changed, next);
            if page_token.is_empty() {
                return Ok(total);
            }
        }
    }

    /// Returns the number of changed tasks, and the next page's token.
    async fn change_page(
        &self,
        target: Option<BulkTarget>,
        change: Change,
    ) -> Result<(i64, String), Error> {
        Ok(match change {
            Change::Cancel => {
                let request = CancelTasksRequest {
                    target,
                    ..Default::default()
                };
                let page = self.write(request, NodeClient::cancel_tasks).await?;
                (page.changed, page.next_page_token)
            }
            Change::Requeue => {
                let request = RequeueTasksRequest {
                    target,
                    ..Default::default()
                };
                let page = self.write(request, NodeClient::requeue_tasks).await?;
                (page.changed, page.next_page_token)
            }
        })
    }

    /// Submits a copy of a finished task. Without a `payload`, the task's own must have been
    /// [kept](crate::QueueChange::payload_retention).
    ///
    /// # Errors
    /// [`Error::Invalid`] if the task is live or has no payload; the errors of any [`Client`] call.
    pub async fn rerun(&self, uuid: Uuid, payload: Option<Bytes>) -> Result<Task, Error> {
        let request = RerunTaskRequest {
            uuid: uuid.to_string(),
            payload,
            ..Default::default()
        };
        let response = self.write(request, NodeClient::rerun_task).await;
        let proto::SubmitTaskResponse { task, existing, .. } = response.map_err(explain)?;
        let task = submitted_task(task.ok_or(Error::NotFound)?)?;
        Ok(Task { existing, ..task })
    }
}
