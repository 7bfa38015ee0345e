//! Finds a task by its unique key, its Celery id, or a part of its uuid.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use corndogs_console::CommandError;
use corndogs_console::escape::{escape_name, shell_quote};
use corndogs_console::notice::print_note;

use super::state_names::is_finished;
use crate::cli::connection::client::{ClientFlags, FrameworkService, TaskService};
use crate::cli::flags::task_ref::TaskId;
use crate::cli::output::text_format::CELERY_ID;
use crate::proto::v1alpha1::{
    FindTasksRequest, GetTaskRequest, GetTaskStateByIdRequest, ListTasksRequest, Task, TaskFilter,
};

/// The server scans for about a second per page.
const MAX_SCANNED_PAGES: usize = 3;
/// The label with the id that Rails logs. A task's indexed id is its `sidekiq_jid`.
const ACTIVE_JOB_ID: &str = "active_job_id";

/// The alternative to a [`TaskId`].
#[derive(Debug, Args)]
pub struct KeyFlag {
    /// Select the live task with this unique key, or else the one that finished last.
    #[arg(long, value_name = "KEY", group = "TaskId", value_parser = NonEmptyStringValueParser::new())]
    pub unique_key: Option<String>,
}

#[derive(Debug, Args)]
pub struct TaskLookup {
    #[command(flatten)]
    id: TaskId,
    #[command(flatten)]
    key: KeyFlag,
    /// Queue in which to look up --unique-key or a Celery id [default: all].
    #[arg(short, long, default_value_t, hide_default_value = true)]
    queue: String,
}

impl TaskLookup {
    /// Returns the uuid of a task to read.
    pub async fn find(self, client: &ClientFlags) -> Result<String, CommandError> {
        match self.key.unique_key {
            Some(key) => Ok(find_by_key(client, &self.queue, &key).await?.uuid),
            None => expand_uuid(client, &self.queue, self.id.into_uuid()).await,
        }
    }

    /// Returns the uuid of a task to change.
    pub async fn find_exactly(self, client: &ClientFlags) -> Result<String, CommandError> {
        match self.key.unique_key {
            Some(key) => find_in_one_queue(client, &self.queue, &key).await,
            None => resolve_id(client, &self.queue, self.id.into_uuid()).await,
        }
    }
}

async fn find_by_key(client: &ClientFlags, queue: &str, key: &str) -> Result<Task, CommandError> {
    let request = GetTaskRequest {
        unique_key: key.to_owned(),
        queue: queue.to_owned(),
        ..GetTaskRequest::default()
    };
    let Some(task) = client.read(request, TaskService::get_task).await?.task else {
        return Err(CommandError::Failed(format!(
            "task not found: no task with the unique key {} is live or still in the archive",
            escape_name(key)
        )));
    };
    // A producer may get a task without being authorized to list any.
    let others = list_some(
        client,
        key_request(queue, key),
        |other| other.uuid != task.uuid,
        1,
    )
    .await;
    if others.is_ok_and(|others| !others.is_empty()) {
        print_note(&format!(
            "other tasks also have this key; list them with `corndogs task list --unique-key {}`",
            shell_quote(key)
        ));
    }
    Ok(task)
}

/// Returns the uuid for a key. Keys are unique only within a queue, so this fails if several queues have it.
pub async fn find_in_one_queue(
    client: &ClientFlags,
    queue: &str,
    key: &str,
) -> Result<String, CommandError> {
    let task = find_by_key(client, queue, key).await?;
    if !queue.is_empty() {
        return Ok(task.uuid);
    }
    let others = list_some(
        client,
        key_request("", key),
        |other| other.queue != task.queue,
        1,
    )
    .await;
    let problem = match others.map(|mut others| others.pop()) {
        Ok(None) => return Ok(task.uuid),
        Ok(Some(other)) => format!(
            "the queues {} and {} both have this key",
            escape_name(&task.queue),
            escape_name(&other.queue)
        ),
        Err(CommandError::Failed(why) | CommandError::Usage(why)) => why,
    };
    Err(CommandError::Failed(format!(
        "{problem}; nothing was done\nhint: select a queue with -q"
    )))
}

fn key_request(queue: &str, key: &str) -> ListTasksRequest {
    ListTasksRequest {
        filter: Some(TaskFilter {
            queue: queue.to_owned(),
            unique_key: key.to_owned(),
            ..TaskFilter::default()
        }),
        ..ListTasksRequest::default()
    }
}

/// Reads pages until at least `wanted` tasks match.
async fn list_some(
    client: &ClientFlags,
    mut request: ListTasksRequest,
    matches: impl Fn(&Task) -> bool,
    wanted: usize,
) -> Result<Vec<Task>, CommandError> {
    let mut found = Vec::new();
    loop {
        let page = client
            .read(request.clone(), TaskService::list_tasks)
            .await?;
        found.extend(
            page.tasks
                .into_iter()
                .filter_map(|listed| listed.task)
                .filter(&matches),
        );
        if found.len() >= wanted || page.next_page_token.is_empty() {
            return Ok(found);
        }
        request.page_token = page.next_page_token;
    }
}

/// Expands a prefix of at least eight digits, or the dashboard's short form `01a2bfb8…cc57`, to the uuid of the only
/// task that has it. Other texts may be Celery ids.
async fn expand_uuid(
    client: &ClientFlags,
    queue: &str,
    text: String,
) -> Result<String, CommandError> {
    let short = text.replace("...", "…").to_lowercase();
    let (prefix, suffix) = short.split_once('…').unwrap_or((&short, ""));
    let digits = prefix.replace('-', "");
    if !(8..32).contains(&digits.len()) || !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return resolve_id(client, queue, text).await;
    }
    let request = ListTasksRequest {
        filter: Some(TaskFilter {
            or_archived: true,
            ..TaskFilter::default()
        }),
        uuid_prefix: digits.clone(),
        uuid_suffix: suffix.to_owned(),
        ..ListTasksRequest::default()
    };
    let matches = |task: &Task| {
        task.uuid.replace('-', "").starts_with(&digits) && task.uuid.ends_with(suffix)
    };
    let found = list_some(client, request, matches, 2).await?;
    let mut found = found.into_iter().map(|task| task.uuid);
    match (found.next(), found.next()) {
        (Some(uuid), None) => Ok(uuid),
        (Some(one), Some(other)) => Err(CommandError::Failed(format!(
            "several tasks have this uuid prefix, such as {one} and {other}\nhint: give more digits"
        ))),
        _ => find_by_celery_id(client, queue, &text)
            .await?
            .ok_or_else(|| CommandError::Failed("task not found".to_owned())),
    }
}

/// Translates a Celery id to a uuid. Returns other texts unchanged, so that the command's own call reports any error.
pub async fn resolve_id(
    client: &ClientFlags,
    queue: &str,
    id: String,
) -> Result<String, CommandError> {
    if uuid::Uuid::try_parse(&id).is_ok() {
        let request = GetTaskStateByIdRequest {
            uuid: id.clone(),
            ..GetTaskStateByIdRequest::default()
        };
        let found = client
            .read(request, TaskService::get_task_state_by_id)
            .await;
        if !found.is_ok_and(|found| found.task.is_none()) {
            return Ok(id);
        }
    }
    Ok(find_by_celery_id(client, queue, &id).await?.unwrap_or(id))
}

/// The only live task with this id, or else the newest finished one.
async fn find_by_celery_id(
    client: &ClientFlags,
    queue: &str,
    id: &str,
) -> Result<Option<String>, CommandError> {
    if id.is_empty() {
        return Ok(None);
    }
    let request = FindTasksRequest {
        ids: vec![id.to_owned()],
    };
    let indexed = client.read(request, FrameworkService::find_tasks).await;
    let indexed = indexed.unwrap_or_default().tasks.into_iter();
    let indexed =
        indexed.filter(|task| !task.uuid.is_empty() && (queue.is_empty() || task.queue == queue));
    let mut found: Vec<_> = indexed
        .map(|task| (task.uuid, is_finished(&task.status)))
        .collect();
    // For a uuid that the server has generated, a scan would only delay "not found".
    let is_servers = uuid::Uuid::try_parse(id).is_ok_and(|uuid| uuid.get_version_num() == 7);
    for label in [CELERY_ID, ACTIVE_JOB_ID] {
        if found.is_empty() && !is_servers {
            found = scan_for_id(client, queue, label, id)
                .await
                .unwrap_or_default();
        }
    }
    found.sort_by_key(|(_, is_finished)| *is_finished);
    match &found[..] {
        [(one, false), (other, false), ..] => Err(CommandError::Failed(format!(
            "several live tasks have this Celery id, such as {one} and {other}; nothing was done\nhint: pass a task's uuid"
        ))),
        _ => Ok(found.into_iter().next().map(|(uuid, _)| uuid)),
    }
}

/// Searches the newest tasks. Returns each match's uuid, and whether it has finished.
async fn scan_for_id(
    client: &ClientFlags,
    queue: &str,
    label: &str,
    id: &str,
) -> Result<Vec<(String, bool)>, CommandError> {
    let mut request = ListTasksRequest {
        filter: Some(TaskFilter {
            queue: queue.to_owned(),
            metadata: [(label.to_owned(), id.to_owned())].into(),
            or_archived: true,
            ..TaskFilter::default()
        }),
        newest_first: true,
        ..ListTasksRequest::default()
    };
    for _ in 0..MAX_SCANNED_PAGES {
        let page = client
            .read(request.clone(), TaskService::list_tasks)
            .await?;
        if !page.tasks.is_empty() || page.next_page_token.is_empty() {
            let tasks = page.tasks.into_iter();
            let is_celerys = |task: &Task| task.metadata.contains_key("function");
            return Ok(tasks
                .filter_map(|it| Some((it.task.filter(is_celerys)?.uuid, it.is_archived)))
                .collect());
        }
        request.page_token = page.next_page_token;
    }
    print_note(&format!(
        "if this is the {label} of an old task, find it with `corndogs task list --status all --metadata {label}={}`",
        shell_quote(id)
    ));
    Ok(Vec::new())
}
