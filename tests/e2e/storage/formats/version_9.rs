//! What exists from cluster version 9 on: time limits, task logs, undone and retried claims, `claim_next` and return states.

mod pipelines;

use std::time::Duration;

use corndogs::proto::v1alpha1::*;
use serde_json::{Value, json};

use super::version_6::{call, request};
use super::{YEAR_S, version_5};
use crate::common::large_values::wait_for_state;
use crate::common::{Server, with_idempotency_key};
use crate::tasks::statuses::message;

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
        self.fill_with_time_limits().await;
        self.fill_with_task_log().await;
        self.fill_with_undone_claim().await;
        self.fill_with_retried_claims().await;
        self.fill_with_canceled_holder().await;
        self.fill_with_aliased_key().await;
        self.fill_with_default_cap().await;
        self.fill_with_kept_pause().await;
        self.fill_with_pipelines().await;
    }

    /// Checks that the data still has its effects.
    pub async fn check(mut self) {
        self.assert_limited_tasks_continue().await;
        self.assert_task_log_is_read().await;
        self.assert_undone_claim_used_no_attempt().await;
        self.assert_retries_receive_their_leases().await;
        self.assert_submit_waits_for_canceled_holder().await;
        self.check_pipelines().await;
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

    /// The only live task of a queue.
    async fn task(&mut self, queue: &str) -> Task {
        let filter = json!({"queue": self.base.queue(queue)});
        let mut listed = call!(self.base.api.client, list_tasks, {"filter": filter}).tasks;
        assert_eq!(listed.len(), 1, "{queue}");
        listed.remove(0).task.unwrap()
    }

    async fn requeue(&mut self, queue: &str, mut filter: Value) {
        filter["queue"] = self.base.queue(queue).into();
        let requeued = call!(self.base.api.client, requeue_tasks, {"target": {"filter": filter}});
        assert_eq!(requeued.changed, 1, "{queue}");
    }

    /// One attempt is within its queue's time limit, and another has exceeded it.
    async fn fill_with_time_limits(&mut self) {
        for (queue, limit_s) in [("in-time", YEAR_S), ("overdue", 1)] {
            call!(self.base.api.client, set_queue, {"queue": self.base.queue(queue), "time_limit": limit_s});
        }
        self.start("in-time", json!({})).await;
        let overdue = self.start("overdue", json!({"max_attempts": 1})).await;
        wait_for_state(&mut self.base.api, &overdue, "dead").await;
    }

    async fn assert_limited_tasks_continue(&mut self) {
        let running = self.task("in-time").await;
        let extended = call!(self.base.api.client, extend_task, {"uuid": running.uuid, "attempt": 1, "current_state": "submitted-working"});
        assert!(extended.task.is_some());
        self.requeue("overdue", json!({"current_state": "dead"}))
            .await;
        let error = self.base.claim("overdue").await.unwrap().last_error;
        assert!(error.contains("time limit"), "{error}");
    }

    /// The log has two pages, with a gap between them.
    async fn fill_with_task_log(&mut self) {
        let uuid = self.start("logged", json!({})).await.uuid;
        let written = call!(self.base.api.client, write_task_logs, {"writes": [
            {"uuid": uuid, "attempt": 1, "text": "first\n"},
            {"uuid": uuid, "attempt": 1, "text": "last\n", "page": 20, "offset": 80_006},
        ]});
        assert!(written.dropped.is_empty());
    }

    async fn assert_task_log_is_read(&mut self) {
        let uuid = self.task("logged").await.uuid;
        let log = call!(self.base.api.client, read_task_logs, {"uuid": uuid});
        let segments = log.segments.iter().map(|it| (it.omitted_bytes, &*it.text));
        assert_eq!(
            segments.collect::<Vec<_>>(),
            [(0, "first\n"), (80_000, "last\n")]
        );
    }

    /// Tries deadlines until one passes while the claim is being committed.
    async fn fill_with_undone_claim(&mut self) {
        let fields = json!({"max_attempts": 1});
        self.submit("undone", fields.clone()).await;
        for deadline_us in (200..10_000).step_by(200) {
            let mut claim = request(json!({"queue": self.base.queue("undone")}));
            claim.set_timeout(Duration::from_micros(deadline_us));
            let _ = self.base.api.client.get_next_task(claim).await;
            tokio::time::sleep(Duration::from_millis(300)).await;
            let task = self.task("undone").await;
            if task.current_state != "submitted" {
                call!(self.base.api.client, complete_task, {"uuid": task.uuid});
                self.submit("undone", fields.clone()).await;
            } else if task.attempt == 1 {
                return;
            }
        }
        panic!("no claim was undone");
    }

    async fn assert_undone_claim_used_no_attempt(&mut self) {
        let task = self.base.claim("undone").await.unwrap();
        assert_eq!((task.attempt, task.failed_attempts), (2, 0));
    }

    /// Returns the tasks of a plain claim and of a completion's `claim_next`, which both have idempotency keys.
    async fn claim_with_keys(&mut self) -> [Task; 2] {
        let (queue, client) = (self.base.queue("retried"), &mut self.base.api.client);
        let claim = with_idempotency_key(&queue, message(json!({"queue": queue})));
        let first = client.get_next_task(claim).await.unwrap().into_inner();
        let first = first.task.unwrap();
        let complete = json!({"uuid": first.uuid, "attempt": 1, "claim_next": {"queue": queue}});
        let complete = with_idempotency_key(&first.uuid, message(complete));
        let second = client.complete_task(complete).await.unwrap().into_inner();
        [first, *second.claimed_task.unwrap()]
    }

    /// The running task has counted one retry of its claim.
    async fn fill_with_retried_claims(&mut self) {
        for _ in 0..2 {
            self.submit("retried", json!({})).await;
        }
        assert_eq!(self.claim_with_keys().await, self.claim_with_keys().await);
    }

    async fn assert_retries_receive_their_leases(&mut self) {
        let [_, claimed] = self.claim_with_keys().await;
        let running = self.task("retried").await;
        assert_eq!((claimed.uuid, claimed.attempt), (running.uuid, 1));
    }

    /// The holder of the key was canceled after its step had failed.
    async fn fill_with_canceled_holder(&mut self) {
        let keyed = json!({"unique_key": "order"});
        let uuid = self.start("holder", keyed.clone()).await.uuid;
        let client = &mut self.base.api.client;
        call!(client, begin_step, {"uuid": uuid, "attempt": 1, "name": "one", "on_cancel": "ON_CANCEL_STRICT"});
        call!(client, fail_task, {"uuid": uuid, "attempt": 1});
        call!(client, cancel_task, {"uuid": uuid});
        assert_ne!(self.submit("holder", keyed).await.uuid, uuid);
    }

    async fn assert_submit_waits_for_canceled_holder(&mut self) {
        let uuid = self.base.claim("holder").await.unwrap().uuid;
        assert_eq!(self.base.claim("holder").await, None);
        let client = &mut self.base.api.client;
        let begun = call!(client, begin_step, {"uuid": uuid, "attempt": 2, "name": "one", "on_cancel": "ON_CANCEL_STRICT"});
        assert_eq!(begun.step.unwrap().source, "canceled");
        call!(client, complete_task, {"uuid": uuid, "attempt": 2});
        assert_eq!(self.base.claim("holder").await.unwrap().attempt, 1);
    }

    async fn fill_with_aliased_key(&mut self) {
        let old = json!({"unique_key": "order", "metadata": {"function": "old"}});
        let new = json!({
            "unique_key": "order", "unique_mode": "UNIQUE_MODE_REPLACE",
            "metadata": {"function": "new", "corndogs.shared_key": "old"},
        });
        let uuid = self.submit("aliased", old).await.uuid;
        assert_eq!(self.submit("aliased", new).await.uuid, uuid);
    }

    async fn fill_with_default_cap(&mut self) {
        let fields = json!({"max_attempts": 25, "queue_max_attempts": true, "retry_backoff": {"initial": 1}});
        let backoff = self.submit("capped", fields).await.retry_backoff.unwrap();
        assert_eq!((backoff.cap, backoff.jitter_percent), (3600, 0));
    }

    async fn fill_with_kept_pause(&mut self) {
        let name = self.base.queue("kept-pause");
        let schedules = &mut self.base.api.schedules;
        call!(schedules, put_schedule, {"name": name, "cron": "@daily", "task": {"queue": name}, "paused": true});
        call!(schedules, put_schedule, {"name": name, "cron": "@weekly", "task": {"queue": name}, "keep_pause": true});
    }
}
