//! A client that finds its finished tasks by key, reads their kept payloads, and runs them again.

use corndogs_protocol::proto::v1alpha1::*;

use super::{Caller, Client, NAME_KEY, report_violation, with_history};
use crate::payload;
use crate::world::with_world;

impl Caller {
    /// Runs until the simulation stops it.
    pub async fn rerun_tasks(mut self) -> turmoil::Result {
        with_world(|world| world.working += 1);
        while !with_world(|world| world.is_over) {
            // A call with an unknown outcome may still be applied, so each round has its own queue.
            let queue = format!("reruns-{}", self.calls);
            if self.rerun_task(&queue).await.is_some() {
                self.set_payload_retention(&queue, 0).await;
            }
            self.pause(100..400).await;
        }
        with_world(|world| world.working -= 1);
        Ok(())
    }

    async fn set_payload_retention(&mut self, queue: &str, seconds: i64) -> Option<()> {
        let request = SetQueueRequest {
            queue: queue.into(),
            payload_retention: Some(seconds),
            ..Default::default()
        };
        let set = async |node: &mut Client, request| node.set_queue(request).await.map(drop);
        self.call("keep payloads", request, set).await
    }

    async fn rerun_task(&mut self, name: &str) -> Option<()> {
        self.set_payload_retention(name, 365 * 86_400).await?;
        with_history(|history| history.names.insert(name.into(), Default::default()));
        let request = SubmitTaskRequest {
            queue: name.into(),
            unique_key: name.into(),
            payload: payload::expand(name).into(),
            metadata: [(NAME_KEY.into(), name.into())].into(),
            ..Default::default()
        };
        let submit = async |node: &mut Client, request| node.submit_task(request).await;
        let uuid = self
            .call("submit", request, submit)
            .await?
            .into_inner()
            .task?
            .uuid;
        self.cancel_and_find(name, &uuid).await?;

        let request = RerunTaskRequest {
            uuid,
            payload: None,
        };
        let rerun = async |node: &mut Client, request| node.rerun_task(request).await;
        let copy = self.call("rerun", request, rerun).await?.into_inner();
        if copy.existing {
            report_violation(format!("the rerun of {name} was executed twice"));
        }
        self.cancel_and_find(name, &copy.task?.uuid).await
    }

    async fn cancel_and_find(&mut self, name: &str, uuid: &str) -> Option<()> {
        let request = CancelTaskRequest {
            uuid: uuid.into(),
            ..Default::default()
        };
        let cancel = async |node: &mut Client, request| node.cancel_task(request).await;
        self.call("cancel", request, cancel).await?;
        self.pause(0..1500).await;
        let request = GetTaskRequest {
            unique_key: name.into(),
            with_kept_payload: true,
            ..Default::default()
        };
        let get = async |node: &mut Client, request| node.get_task(request).await;
        let task = self
            .call("find by key", request, get)
            .await?
            .into_inner()
            .task
            .unwrap_or_default();
        let found = (&*task.uuid, payload::name_of(&task.payload));
        if found != (uuid, Some(name)) {
            report_violation(format!(
                "the key {name} finds {found:?} instead of {uuid} and its payload"
            ));
        }
        Some(())
    }
}
