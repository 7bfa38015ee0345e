//! The requests that find tasks and change them in bulk.

use std::time::Duration;

use corndogs_client::{Client, Error, QueueChange, Task, TaskFilter, Uuid};
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Lookup {
    uuid: Uuid,
    queue: String,
    statuses: Vec<String>,
    state: Option<String>,
    unique_key: Option<String>,
    order: String,
    newest_first: bool,
    everything: bool,
    arguments: Option<Value>,
    value: i64,
}

impl Lookup {
    pub fn filter(&self) -> TaskFilter {
        let filter = match self.queue.as_str() {
            "" => TaskFilter::default(),
            queue => TaskFilter::of(queue),
        };
        let filter = match self.everything {
            true => filter.everything(),
            false => filter,
        };
        let filter = self.statuses.iter().fold(filter, TaskFilter::status);
        let filter = self.state.iter().fold(filter, TaskFilter::state);
        self.unique_key.iter().fold(filter, TaskFilter::unique_key)
    }

    pub async fn get(self, client: &Client) -> Result<Value, Error> {
        let task = match &self.unique_key {
            Some(key) => client.get_by_key(&self.queue, key).await?,
            None => client.get(self.uuid).await?,
        };
        Ok(task.as_ref().map(summary).into())
    }

    pub async fn list(self, client: &Client) -> Result<Value, Error> {
        let (list, mut tasks) = (client.list(self.filter()), Vec::new());
        let mut list = match self.order.as_str() {
            "submit_time" => list.by_submit_time(),
            "due_time" => list.by_due_time(),
            _ => list,
        };
        if self.newest_first {
            list = list.newest_first();
        }
        while let Some(page) = list.next_page().await? {
            tasks.extend(page.iter().map(summary));
        }
        Ok(tasks.into())
    }

    pub async fn rerun(self, client: &Client) -> Result<Value, Error> {
        let payload = self.arguments.map(|given| given.to_string().into());
        let task = client.rerun(self.uuid, payload).await?;
        Ok(json!(task.uuid))
    }

    pub async fn keep_payloads(self, client: &Client) -> Result<Value, Error> {
        let time = u64::try_from(self.value).ok().map(Duration::from_secs);
        let change = QueueChange::of(self.queue).payload_retention(time);
        client.set_queue(change).await.map(|_| Value::Null)
    }
}

fn summary(task: &Task) -> Value {
    let (status, arguments) = (task.status().unwrap_or_default(), task.json::<Value>().ok());
    json!({ "uuid": task.uuid, "status": status, "arguments": arguments })
}
