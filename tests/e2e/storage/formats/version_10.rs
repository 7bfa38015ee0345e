//! What exists from cluster version 10 on: stages, paused states, overruns, the owners of logs and the sources of schedules.

use corndogs::proto::v1alpha1::*;
use serde_json::{Value, json};

use super::version_6::{call, request};
use super::{YEAR_S, version_5};
use crate::common::Server;
use crate::common::large_values::wait_for_state;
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
        self.fill_with_stages().await;
        self.fill_with_stage_order().await;
        self.fill_with_paused_state().await;
        self.fill_with_overrun().await;
        self.fill_with_logs().await;
        self.fill_with_schedule_sources().await;
    }

    /// Checks that the data still has its effects.
    pub async fn check(mut self) {
        self.assert_tasks_return_to_their_stage().await;
        self.assert_state_is_paused().await;
        self.assert_retry_reports_overrun().await;
        self.assert_deleted_log_stays_deleted().await;
        self.assert_resume_keeps_source().await;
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

    async fn claim_paid(&mut self, queue: &str) -> Option<Task> {
        call!(self.base.api.client, get_next_task, {"queue": self.base.queue(queue), "current_state": "paid"}).task
    }

    /// One task has died in its second stage, and another runs there with a checkpoint. Both moved without their steps.
    async fn fill_with_stages(&mut self) {
        for state in ["dead", "paid-working"] {
            let uuid = self.start("stages", json!({})).await.uuid;
            let client = &mut self.base.api.client;
            call!(client, save_step, {"uuid": uuid, "attempt": 1, "name": "charge"});
            call!(client, update_task, {"uuid": uuid, "attempt": 1, "new_state": "paid", "clear_steps": true});
            call!(client, update_tasks, {"target": {"filter": {"uuids": [uuid]}}, "timeout": 2 * YEAR_S});
            self.claim_paid("stages").await.unwrap();
            call!(self.base.api.client, update_task, {"uuid": uuid, "attempt": 2, "new_state": state});
        }
    }

    async fn assert_tasks_return_to_their_stage(&mut self) {
        let filter = json!({"queue": self.base.queue("stages"), "stage": "paid"});
        let target = json!({"filter": filter, "include_in_flight": true});
        let requeued = call!(self.base.api.client, requeue_tasks, {"target": target});
        assert_eq!(requeued.changed, 2);
        for _ in 0..2 {
            let task = self.claim_paid("stages").await.unwrap();
            assert_eq!((task.step_count, task.timeout), (0, 2 * YEAR_S));
        }
    }

    /// Claims of two stages wait for the only slot, which the earlier task gets.
    async fn fill_with_stage_order(&mut self) {
        let queue = self.base.queue("scarce");
        call!(self.base.api.client, set_queue, {"queue": queue, "max_in_flight": 1});
        let running = self.start("scarce", json!({})).await;
        let earlier = json!({"current_state": "paid"});
        let earlier = self.submit("scarce", earlier).await;
        self.submit("scarce", json!({})).await;
        let mut client = self.base.api.client.clone();
        let wait = async |state| {
            let mut client = self.base.api.client.clone();
            call!(client, get_next_task, {"queue": queue, "current_state": state, "wait_ms": 5000})
        };
        let complete = async {
            tokio::time::sleep(std::time::Duration::from_secs(2)).await;
            call!(client, complete_task, {"uuid": running.uuid})
        };
        let (_, paid, _) = tokio::join!(wait("submitted"), wait("paid"), complete);
        assert_eq!(paid.task.unwrap().uuid, earlier.uuid);
    }

    async fn pause_paid(&mut self, pause: Value) {
        call!(self.base.api.client, set_queue, {"queue": self.base.queue("paused-state"), "pause_state": pause});
    }

    async fn fill_with_paused_state(&mut self) {
        for state in ["submitted", "paid"] {
            self.submit("paused-state", json!({"current_state": state}))
                .await;
        }
        self.pause_paid(json!({"state": "paid", "paused": true, "reason": "audit"}))
            .await;
    }

    async fn assert_state_is_paused(&mut self) {
        assert!(self.base.claim("paused-state").await.is_some());
        assert_eq!(self.claim_paid("paused-state").await, None);
        self.pause_paid(json!({"state": "paid"})).await;
        assert!(self.claim_paid("paused-state").await.is_some());
    }

    async fn fill_with_overrun(&mut self) {
        call!(self.base.api.client, set_queue, {"queue": self.base.queue("overrun"), "time_limit": 1});
        let task = self.start("overrun", json!({"max_attempts": 1})).await;
        wait_for_state(&mut self.base.api, &task, "dead").await;
    }

    async fn assert_retry_reports_overrun(&mut self) {
        let filter = json!({"queue": self.base.queue("overrun"), "current_state": "dead"});
        call!(self.base.api.client, requeue_tasks, {"target": {"filter": filter}});
        let overrun = self.base.claim("overrun").await.unwrap().overrun.unwrap();
        assert_eq!((overrun.attempt, overrun.time_limit), (1, 1));
    }

    /// Two running tasks have logs, one of which is deleted.
    async fn fill_with_logs(&mut self) {
        for queue in ["kept-log", "deleted-log"] {
            let uuid = self.start(queue, json!({})).await.uuid;
            call!(self.base.api.client, write_task_logs, {"writes": [{"uuid": uuid, "attempt": 1, "text": "first\n"}]});
        }
        let queue = self.base.queue("deleted-log");
        let response = call!(self.base.api.client, delete_task_logs, {"queue": queue});
        assert_eq!(response.deleted, 1);
    }

    async fn assert_deleted_log_stays_deleted(&mut self) {
        for (queue, expected) in [("kept-log", "first\nlast\n"), ("deleted-log", "")] {
            let filter = json!({"queue": self.base.queue(queue)});
            let client = &mut self.base.api.client;
            let mut listed = call!(client, list_tasks, {"filter": filter}).tasks;
            let uuid = listed.remove(0).task.unwrap().uuid;
            call!(client, write_task_logs, {"writes": [{"uuid": uuid, "attempt": 1, "text": "first\nlast\n"}]});
            let segments = call!(client, read_task_logs, {"uuid": uuid}).segments;
            let text: String = segments.into_iter().map(|it| it.text).collect();
            assert_eq!(text, expected);
        }
    }

    async fn put_schedule(&mut self, name: &str, source: &str, paused: bool) -> Schedule {
        let name = self.base.queue(name);
        let response = call!(self.base.api.schedules, put_schedule, {
            "name": name, "cron": "0 3 * * *", "task": {"queue": name}, "paused": paused, "declared_by": source,
        });
        response.schedule.unwrap()
    }

    /// The last schedule was taken from a settings file.
    async fn fill_with_schedule_sources(&mut self) {
        for source in ["application", "command", "file"] {
            self.put_schedule(source, source, true).await;
        }
        for source in ["file", "command"] {
            self.put_schedule("taken", source, true).await;
        }
    }

    async fn assert_resume_keeps_source(&mut self) {
        for source in ["application", "command", "file"] {
            let resumed = self.put_schedule(source, "", false).await;
            assert_eq!(resumed.declared_by, source);
        }
    }
}
