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

/// The maximum size of a page, and of a filter's list of uuids.
const PAGE_TASKS: i32 = 1000;

/// Selects the tasks that meet all of its conditions. The default selects all live tasks.
#[derive(Debug, Clone, Default, PartialEq)]
#[must_use = "pass it to a method of `Client`"]
pub struct TaskFilter {
    message: proto::TaskFilter,
    /// The server would treat an empty condition as no restriction.
    matches_nothing: bool,
}

impl TaskFilter {
    /// Selects the tasks of a queue.
    pub fn of(queue: impl Into<String>) -> Self {
        let mut filter = Self::default();
        filter.message.queue = filter.condition(queue);
        filter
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
        // An empty filter stays empty, so that it is rejected.
        match self.message.statuses.is_empty() && self != Self::default() {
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
    /// [`Error::Invalid`] if the server is too old for the filter or order; the errors of any [`Client`] call.
    pub async fn next_page(&mut self) -> Result<Option<Vec<Task>>, Error> {
        while !self.has_ended {
            let request = self.request.clone();
            let page = self.client.read(request, NodeClient::list_tasks).await?;
            check_capabilities(&self.request, &page.capabilities)?;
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

/// An older server ignores the conditions that it doesn't know, and so selects too many tasks.
fn check_capabilities(request: &ListTasksRequest, capabilities: &[String]) -> Result<(), Error> {
    let lacks = |name: &str| !capabilities.iter().any(|other| other == name);
    let filter = request.filter.as_ref();
    let needs_statuses = !request.order.is_empty()
        || filter
            .is_some_and(|filter| !filter.statuses.is_empty() || !filter.unique_key.is_empty());
    if needs_statuses && lacks("task_statuses") {
        return Err(too_old("statuses, unique keys and orders in lists"));
    }
    if filter.is_some_and(|filter| !filter.stage.is_empty()) && lacks("stages") {
        return Err(too_old("filters by stage"));
    }
    Ok(())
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
    /// [`Error::Invalid`] if the server is too old; the errors of any [`Client`] call.
    pub async fn get_by_key(&self, queue: &str, key: &str) -> Result<Option<Task>, Error> {
        let request = GetTaskRequest {
            queue: queue.to_owned(),
            unique_key: key.to_owned(),
            ..Default::default()
        };
        match self.look_up(request).await {
            Err(Error::Invalid(why)) if !key.is_empty() && why.starts_with("uuid") => {
                Err(too_old("lookups by unique key"))
            }
            found => found,
        }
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
    /// [`Error::Invalid`] if the filter has no condition; the errors of [`TaskList::next_page`].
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

    /// A call may fail over to an older node, which ignores some conditions. The listed uuids bound what it changes.
    async fn change_all(&self, mut filter: TaskFilter, change: Change) -> Result<i64, Error> {
        if filter == TaskFilter::default() {
            return Err(Error::Invalid("the filter is empty".into()));
        }
        filter.message.is_archived = Some(false);
        // Listing the newest task first excludes those that are submitted in the meantime.
        let mut list = self.list(filter.clone()).newest_first();
        list.request.with_payload = false;
        let (mut uuids, mut changed) = (Vec::new(), 0);
        while let Some(page) = list.next_page().await? {
            uuids.extend(page.iter().map(|task| task.uuid));
        }
        for page in uuids.rchunks(PAGE_TASKS as usize) {
            filter.message.uuids = page.iter().rev().map(Uuid::to_string).collect();
            let target = Some(BulkTarget {
                filter: Some(filter.message.clone()),
                ..Default::default()
            });
            changed += match change {
                Change::Cancel => {
                    let request = CancelTasksRequest {
                        target,
                        ..Default::default()
                    };
                    let response = self.write(request, NodeClient::cancel_tasks).await;
                    response.map_err(explain)?.changed
                }
                Change::Requeue => {
                    let request = RequeueTasksRequest {
                        target,
                        ..Default::default()
                    };
                    let response = self.write(request, NodeClient::requeue_tasks).await;
                    response.map_err(explain)?.changed
                }
            };
        }
        Ok(changed)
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

fn too_old(feature: &str) -> Error {
    Error::Invalid(format!(
        "the server is too old to support {feature}; upgrade all nodes"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_by_stage_requires_the_capability() {
        let request = ListTasksRequest {
            filter: Some(TaskFilter::of("orders").stage("paid").message),
            ..Default::default()
        };
        let rejected = check_capabilities(&request, &["task_statuses".into()]);
        assert!(matches!(rejected, Err(Error::Invalid(why)) if why.contains("stage")));
        assert!(check_capabilities(&request, &["stages".into()]).is_ok());
    }
}
