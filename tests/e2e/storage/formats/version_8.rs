//! What exists from cluster version 8 on: due order, keyless holds, imported deaths and strict cancellation. Also tasks whose
//! return state that version overwrote.

use corndogs::proto::v1alpha1::*;
use corndogs::version::RETURN_STATES;
use serde_json::{Value, json};

use super::version_6::{call, request};
use super::version_7::with_reports;
use super::{YEAR_S, version_5};
use crate::common::large_values::wait_for_state;
use crate::common::{Server, wait_until};
use crate::tasks::statuses::message;

/// In the year 2020.
const PAST_NS: i64 = 1_600_000_000_000_000_000;

/// One copy of the data, in queues that begin with `prefix`.
pub struct Fixture {
    base: version_5::Fixture,
}

impl Fixture {
    pub async fn new(server: &Server, prefix: &'static str) -> Self {
        Self {
            base: version_5::Fixture::new(server, prefix).await,
        }
    }

    pub async fn fill(mut self) {
        self.fill_with_due_order().await;
        self.fill_with_handlers().await;
        self.fill_with_imported_death().await;
        self.fill_with_strict_cancellation().await;
        self.fill_with_overwritten_return_states().await;
    }

    /// Checks that the data still has its effects. `version` is the cluster version that wrote it.
    pub async fn check(mut self, version: u32) {
        self.assert_retry_waits_behind_later_task().await;
        self.assert_handlers_continue().await;
        self.assert_imported_death_is_requeued().await;
        self.assert_caught_error_is_replayed().await;
        self.assert_tasks_return_to_their_state(version).await;
    }

    async fn submit(&mut self, queue: &str, fields: Value) -> Task {
        let task = SubmitTaskRequest {
            queue: self.base.queue(queue),
            claim_timeout: YEAR_S,
            ..message(fields)
        };
        self.base.api.submit(task).await.unwrap()
    }

    async fn start(&mut self, queue: &str, fields: Value) -> Task {
        self.submit(queue, fields).await;
        self.base.claim(queue).await.unwrap()
    }

    async fn requeue(&mut self, queue: &str, state: &str) {
        let filter = json!({"queue": self.base.queue(queue), "current_state": state});
        let requeued = call!(self.base.api.client, requeue_tasks, {"target": {"filter": filter}});
        assert_eq!(requeued.changed, 1, "{queue}");
    }

    async fn fill_with_due_order(&mut self) {
        call!(self.base.api.client, set_queue, {"queue": self.base.queue("due"), "due_order": true, "acceptable_wait": 7200});
        let first = self.start("due", json!({})).await;
        self.submit("due", json!({})).await;
        call!(self.base.api.client, fail_task, {"uuid": first.uuid, "attempt": 1});
    }

    async fn assert_retry_waits_behind_later_task(&mut self) {
        for attempt in [1, 2] {
            assert_eq!(self.base.claim("due").await.unwrap().attempt, attempt);
        }
    }

    async fn claim_as(&mut self, worker: &str, queue: &str) -> Option<Task> {
        let next = json!({"queue": self.base.queue(queue), "worker": self.base.queue(worker)});
        let claim = with_reports(request(json!({"next": next, "max_tasks": 1})));
        let claimed = self.base.api.client.get_next_tasks(claim).await;
        claimed.unwrap().into_inner().tasks.pop()
    }

    /// One handler has outlived its attempt, and the worker of another is shutting down.
    async fn fill_with_handlers(&mut self) {
        for (queue, is_stopping) in [("keyless", false), ("stopping", true)] {
            self.submit(queue, json!({})).await;
            let uuid = self.claim_as(queue, queue).await.unwrap().uuid;
            let handler = json!({"state": "HANDLER_STATE_RUNNING", "is_stopping": is_stopping});
            let client = &mut self.base.api.client;
            if !is_stopping {
                call!(client, fail_task, {"uuid": uuid, "attempt": 1, "message": "time limit exceeded", "handler": handler});
            }
            call!(client, extend_task, {"uuid": uuid, "attempt": 1, "timeout": YEAR_S, "handler": handler});
        }
    }

    async fn assert_handlers_continue(&mut self) {
        assert_eq!(self.claim_as("other", "keyless").await.unwrap().attempt, 2);
        assert_eq!(self.claim_as("other", "stopping").await, None);
    }

    async fn fill_with_imported_death(&mut self) {
        let fields = json!({
            "current_state": "dead", "auto_target_state": "submitted", "not_before": PAST_NS, "timeout": -1,
            "metadata": {"imported_error": "no route"},
        });
        self.submit("imported", fields).await;
    }

    async fn assert_imported_death_is_requeued(&mut self) {
        self.requeue("imported", "dead").await;
        let task = self.base.claim("imported").await.unwrap();
        assert_eq!((&*task.last_error, task.submit_time), ("no route", PAST_NS));
    }

    async fn fill_with_strict_cancellation(&mut self) {
        let uuid = self.start("strict", json!({})).await.uuid;
        let client = &mut self.base.api.client;
        call!(client, begin_step, {"uuid": uuid, "attempt": 1, "name": "one", "on_cancel": "ON_CANCEL_STRICT"});
        call!(client, begin_step, {
            "uuid": uuid, "attempt": 1, "name": "two", "on_cancel": "ON_CANCEL_STRICT",
            "caught": [{"name": "one", "value": "bmV3", "failure": {"error_type": "Timeout", "count": 1}}],
        });
        call!(client, save_step, {"uuid": uuid, "attempt": 1, "name": "two"});
        call!(client, suspend_task, {"uuid": uuid, "attempt": 1, "waits": [{"name": "go", "on_cancel": "ON_CANCEL_STRICT"}]});
        call!(client, cancel_task, {"uuid": uuid});
    }

    async fn assert_caught_error_is_replayed(&mut self) {
        let uuid = self.base.claim("strict").await.unwrap().uuid;
        let replayed = call!(self.base.api.client, begin_step, {"uuid": uuid, "attempt": 2, "name": "one", "on_cancel": "ON_CANCEL_STRICT"});
        assert_eq!(replayed.step.unwrap().source, "failure");
    }

    /// A running task with a checkpoint, one that failed after its checkpoint, a client's dead letter, and an expired wait.
    async fn fill_with_overwritten_return_states(&mut self) {
        for (queue, state) in [
            ("checkpoint", "submitted-working"),
            ("stranded", "submitted-working"),
            ("dead-letter", "dead"),
        ] {
            let uuid = self.start(queue, json!({})).await.uuid;
            let client = &mut self.base.api.client;
            call!(client, update_task, {"uuid": uuid, "attempt": 1, "new_state": state});
            if queue == "stranded" {
                call!(client, fail_task, {"uuid": uuid, "attempt": 1});
            }
        }
        let expiring = json!({"auto_target_state": "charging", "timeout": 1});
        let task = self.submit("timed-out", expiring).await;
        wait_for_state(&mut self.base.api, &task, "charging").await;
    }

    async fn assert_tasks_return_to_their_state(&mut self, version: u32) {
        let filter = json!({"queue": self.base.queue("checkpoint")});
        let client = &mut self.base.api.client;
        let running = call!(client, list_tasks, {"filter": filter})
            .tasks
            .remove(0);
        call!(client, fail_task, {"uuid": running.task.unwrap().uuid, "attempt": 1});
        if !RETURN_STATES.is_in(version) {
            self.requeue("stranded", "submitted-working-working").await;
        }
        self.requeue("dead-letter", "dead").await;
        self.requeue("timed-out", "charging").await;
        for queue in ["checkpoint", "stranded", "dead-letter", "timed-out"] {
            // A failed task waits for the default backoff.
            wait_until(queue, async || self.base.claim(queue).await).await;
        }
    }
}
