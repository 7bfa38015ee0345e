//! A task holds its ordering key through a backoff, a move and its death, and the next task's wait reason names it.

use corndogs_protocol::proto::v1alpha1::*;
use rand::RngExt;

use super::{ExplainClient, GROUP};
use crate::client::{Client, report_violation, with_history};

const REVIEW: &str = "review";
const DEAD: &str = "dead";
const FIRST_BACKOFF_NS: i64 = 1_000_000_000;

/// Reports a violation and ends the scenario unless the condition holds.
fn require(holds: bool, violation: impl FnOnce() -> String) -> Option<()> {
    if !holds {
        report_violation(violation());
    }
    holds.then_some(())
}

impl ExplainClient {
    /// None if a call had no answer, or the cluster's version has no stage settings yet.
    pub(super) async fn run_held_key_scenario(&mut self, queue: &str) -> Option<()> {
        let one_attempt = SetStage {
            stage: REVIEW.into(),
            max_attempts: Some(1),
            ..Default::default()
        };
        self.set_stage(queue, one_attempt).await?;
        let ordered = SetQueueRequest {
            queue: queue.into(),
            order_by: vec![GROUP.into()],
            ..Default::default()
        };
        self.set_queue(ordered).await?;
        let holder = self.submit_with_key(queue, 0).await?;
        let holder = self.claim_when_due(&holder).await?;
        let next = self.submit_with_key(queue, 1).await?;

        let failed = self.fail(&holder).await?;
        let backoff_ns = failed.not_before - failed.update_time;
        require(backoff_ns == FIRST_BACKOFF_NS, || {
            format!("{} has a first backoff of {backoff_ns} ns", holder.uuid)
        })?;
        let holder = self.claim_when_due(&failed).await?;

        let moved = self.move_to_review(&holder).await?;
        require(moved.failed_attempts == 0, || {
            format!("{} has kept its failures in a new stage", holder.uuid)
        })?;
        self.check_blocked(&next, &moved).await?;

        let holder = self.claim_when_due(&moved).await?;
        let dead = self.fail(&holder).await?;
        require(dead.current_state == DEAD, || {
            format!("{} has outlived its stage's only attempt", holder.uuid)
        })?;
        self.check_blocked(&next, &dead).await?;

        self.free_key(&dead).await?;
        self.claim_when_due(&next).await.map(drop)
    }

    async fn set_stage(&mut self, queue: &str, stage: SetStage) -> Option<()> {
        let request = SetQueueRequest {
            queue: queue.into(),
            stage: Some(stage),
            ..Default::default()
        };
        self.set_queue(request).await.map(drop)
    }

    async fn submit_with_key(&mut self, queue: &str, priority: i64) -> Option<Task> {
        let request = SubmitTaskRequest {
            queue: queue.into(),
            priority,
            metadata: [(GROUP.to_owned(), "key".to_owned())].into(),
            ..Default::default()
        };
        self.caller.submit(request).await
    }

    /// Waits for the end of the task's delay and of any regrouping. The next claim from its stage must return it.
    async fn claim_when_due(&mut self, task: &Task) -> Option<Task> {
        let why = self.explain_and_wait(task).await?;
        let claimed = self.claim_from(&task.queue, &task.current_state).await?;
        let uuid = claimed.as_ref().map_or("nothing", |it| it.uuid.as_str());
        require(uuid == task.uuid, || {
            format!("{} waited for {why:?}, but {uuid} was claimed", task.uuid)
        })?;
        claimed
    }

    async fn check_blocked(&mut self, next: &Task, holder: &Task) -> Option<()> {
        let (uuid, stage) = (&holder.uuid, &holder.current_state);
        let claimed = self.claim_from(&next.queue, &next.current_state).await?;
        require(claimed.is_none(), || {
            format!("{} has overtaken {uuid}, which is in {stage}", next.uuid)
        })?;
        let reasons = self.explain(next).await?.reasons;
        let names_holder = |it: &WaitReason| it.kind == "order" && it.uuids.contains(uuid);
        require(reasons.iter().any(names_holder), || {
            format!("{uuid} holds its key in {stage}, but the next task waits for {reasons:?}")
        })
    }

    async fn fail(&mut self, task: &Task) -> Option<Task> {
        with_history(|told| told.record_possible_release(task, true));
        let request = FailTaskRequest {
            uuid: task.uuid.clone(),
            attempt: task.attempt,
            ..Default::default()
        };
        let fail = async |client: &mut Client, request| client.fail_task(request).await;
        let response = self.caller.call("fail", request, fail).await?;
        response.into_inner().task
    }

    async fn move_to_review(&mut self, task: &Task) -> Option<Task> {
        with_history(|told| told.record_possible_release(task, true));
        let request = UpdateTaskRequest {
            uuid: task.uuid.clone(),
            queue: task.queue.clone(),
            current_state: task.current_state.clone(),
            attempt: task.attempt,
            new_state: REVIEW.into(),
            ..Default::default()
        };
        let update = async |client: &mut Client, request| client.update_task(request).await;
        let response = self.caller.call("move", request, update).await?;
        response.into_inner().task
    }

    async fn free_key(&mut self, dead: &Task) -> Option<()> {
        if self.caller.chance.random_bool(0.5) {
            return self.cancel(dead).await;
        }
        let releasing = SetStage {
            stage: DEAD.into(),
            releases_key: Some(true),
            ..Default::default()
        };
        self.set_stage(&dead.queue, releasing).await
    }
}
