//! What exists from cluster version 7 on: handler reports, effects of attempts, paused functions, moves and incidents.

mod handlers;
pub mod incidents;

use corndogs::proto::v1alpha1::framework_service_client::FrameworkServiceClient;
use corndogs::proto::v1alpha1::*;
use serde_json::{Value, json};
use tonic::Code;
use tonic::transport::Channel;

use super::version_6::{call, request};
use super::{FAR_NS, YEAR_S, corndogs, version_5};
use crate::common::corruption::{corrupt_value, large_value};
use crate::common::large_values::wait_for_state;
use crate::common::{Server, code};
use crate::tasks::statuses::message;
pub use handlers::with_reports;

/// One copy of the data, in queues that begin with `prefix`.
pub struct Fixture<'a> {
    server: &'a Server,
    base: version_5::Fixture,
    frameworks: FrameworkServiceClient<Channel>,
}

impl<'a> Fixture<'a> {
    pub async fn new(server: &'a Server, prefix: &'static str) -> Self {
        let frameworks = FrameworkServiceClient::connect(format!("http://{}", server.grpc));
        Self {
            server,
            base: version_5::Fixture::new(server, prefix).await,
            frameworks: frameworks.await.unwrap(),
        }
    }

    /// Submits the payload that will be lost. After a restore, the log has no copy from which to repair it.
    pub async fn fill_ancestor(mut self) {
        let task = SubmitTaskRequest {
            payload: large_value(self.lost_byte()),
            ..self.base.task("lost")
        };
        self.base.api.submit(task).await.unwrap();
    }

    pub async fn fill(&mut self) {
        self.fill_with_paused_function().await;
        self.fill_with_effects().await;
        self.fill_with_moved_tasks().await;
        self.fill_with_race().await;
        self.fill_with_storage_limits().await;
        self.fill_with_lost_payload().await;
        self.fill_with_handlers().await;
    }

    /// Checks that the data still has its effects.
    pub async fn check(mut self) {
        self.check_handlers().await;
        self.assert_function_is_paused().await;
        self.assert_effects_apply_once().await;
        self.assert_moved_task_keeps_its_unique_key().await;
        self.assert_race_stays_decided().await;
        self.assert_storage_limits_hold().await;
        self.assert_lost_payload_must_be_replaced().await;
        self.assert_framework_retries_are_found().await;
    }

    async fn submit(&mut self, queue: &str, fields: Value) -> Task {
        let task = SubmitTaskRequest {
            queue: self.base.queue(queue),
            claim_timeout: YEAR_S,
            ..message(fields)
        };
        self.base.api.submit(task).await.unwrap()
    }

    /// The oldest task of a queue, which may have finished.
    async fn first(&mut self, queue: &str) -> Task {
        let filter = json!({"queue": self.base.queue(queue), "or_archived": true});
        let listed = call!(self.base.api.client, list_tasks, {"filter": filter}).tasks;
        let tasks = listed.into_iter().filter_map(|listed| listed.task);
        tasks.min_by_key(|task| task.submit_time).unwrap()
    }

    /// The claim moves the paused task to a side lane.
    async fn fill_with_paused_function(&mut self) {
        for function in ["broken", "intact"] {
            self.submit("functions", json!({"metadata": {"function": function}}))
                .await;
        }
        call!(self.base.api.client, set_queue, {
            "queue": self.base.queue("functions"),
            "pause_function": {"function": "broken", "paused": true, "reason": "bad deployment"},
        });
        self.base.complete_next("functions", "").await;
    }

    async fn assert_function_is_paused(&mut self) {
        assert_eq!(self.base.claim("functions").await, None);
        call!(self.base.api.client, set_queue, {
            "queue": self.base.queue("functions"), "pause_function": {"function": "broken"},
        });
        let resumed = self.base.claim("functions").await.unwrap();
        assert_eq!(resumed.metadata["function"], "broken");
    }

    async fn finish(&mut self, outcome: &str, fields: Value) {
        let finished = call!(self.frameworks, finish_attempt, {
            outcome: fields,
            "tasks": [{"queue": self.base.queue("successors")}],
            "records": [{
                "namespace": self.base.prefix,
                "writes": [{"key": "effects", "entry": outcome, "amount": 1, "unless_total": 9, "ttl": YEAR_S}],
            }],
            "exceeds_max_waiting": true,
        });
        assert!(finished.is_finished, "{outcome}");
    }

    /// One attempt with each outcome. Without the strict order, the claims would take the tasks in reverse.
    async fn fill_with_effects(&mut self) {
        let outcomes = ["complete", "fail", "cancel"];
        call!(self.base.api.client, set_queue, {"queue": self.base.queue("successors"), "max_waiting": 1});
        for (priority, outcome) in outcomes.into_iter().enumerate() {
            self.submit(outcome, json!({"priority": priority, "max_attempts": 1}))
                .await;
        }
        let queues = outcomes.map(|outcome| self.base.queue(outcome));
        for outcome in outcomes {
            let claimed = call!(self.base.api.client, get_next_task, {"queues": queues, "strict_order": true});
            let mut fields = json!({"uuid": claimed.task.unwrap().uuid, "attempt": 1});
            if outcome == "fail" {
                // The payload is "new".
                (fields["payload"], fields["retry_at"]) = (json!("bmV3"), json!(FAR_NS));
            }
            self.finish(outcome, fields).await;
        }
    }

    async fn assert_effects_apply_once(&mut self) {
        let uuid = self.first("complete").await.uuid;
        self.finish("complete", json!({"uuid": uuid, "attempt": 1}))
            .await;
        let successors = call!(self.base.api.client, get_next_tasks, {
            "next": {"queue": self.base.queue("successors")}, "max_tasks": 9,
        });
        let found = call!(self.base.api.records, read_records, {
            "namespace": self.base.prefix, "queries": [{"key": "effects", "entries": true}],
        });
        assert_eq!((successors.tasks.len(), found.records.len()), (3, 3));

        let target = self.target("fail");
        call!(self.base.api.client, update_tasks, {"target": target, "due_time": 1});
        let retry = self.base.claim("fail").await.unwrap();
        assert_eq!((retry.attempt, retry.requested_retries), (2, 1));
        assert_eq!(retry.payload, "new");
    }

    fn target(&self, queue: &str) -> Value {
        json!({"filter": {"queue": self.base.queue(queue)}, "everything": true})
    }

    /// A task is requeued, then moved and rescheduled. Another is skipped, because its unique key is held there.
    async fn fill_with_moved_tasks(&mut self) {
        let target = self.target("source");
        self.submit("source", json!({"unique_key": "moved", "max_attempts": 1}))
            .await;
        self.fail_next("source").await;
        call!(self.base.api.client, requeue_tasks, {"target": target});
        for queue in ["source", "destination"] {
            self.submit(queue, json!({"unique_key": "held"})).await;
        }
        let moved = call!(self.base.api.client, update_tasks, {
            "target": target, "new_queue": self.base.queue("destination"), "due_time": FAR_NS,
        });
        assert_eq!((moved.changed, moved.skipped.len()), (1, 1));
    }

    async fn assert_moved_task_keeps_its_unique_key(&mut self) {
        let found = call!(self.base.api.client, get_task, {"queue": self.base.queue("destination"), "unique_key": "moved"});
        assert!(found.is_delayed && found.task.unwrap().requeue_time > 0);
    }

    async fn fail_next(&mut self, queue: &str) -> Task {
        let task = self.base.claim(queue).await.unwrap();
        let cause = format!("the {} service is down", self.base.prefix);
        call!(self.base.api.client, fail_task, {"uuid": task.uuid, "attempt": task.attempt, "message": cause});
        task
    }

    async fn race(&mut self, uuid: &str, name: &str) -> Step {
        let response = call!(self.base.api.client, suspend_task, {
            "uuid": uuid, "attempt": 1, "keeps_lease": true, "race": name, "order": "STEP_ORDER_CONCURRENT",
            "waits": [{"name": "late"}, {"name": "early"}],
        });
        response
            .steps
            .into_iter()
            .find(|step| step.name == name)
            .unwrap()
    }

    /// A running task with ordered steps, an open wait, and a race that an operator's signal has won.
    async fn fill_with_race(&mut self) {
        let uuid = self.base.start_with_step("race").await.uuid;
        let client = &mut self.base.api.client;
        call!(client, begin_step, {
            "uuid": uuid, "attempt": 1, "name": "ordered", "on_cancel": "ON_CANCEL_ALWAYS",
            "caught": [{"name": "quote", "is_protected": true, "failure": {"error_type": "Timeout", "count": 1}}],
        });
        call!(client, save_step, {"uuid": uuid, "attempt": 1, "name": "ordered", "order": "STEP_ORDER_SEQUENTIAL"});
        call!(client, suspend_task, {
            "uuid": uuid, "attempt": 1, "keeps_lease": true, "poll": {}, "order": "STEP_ORDER_CONCURRENT",
            "waits": [{"name": "late"}],
        });
        let address = self.server.grpc.to_string();
        corndogs(&["task", "signal", &uuid, "early", "-a", &address]);
        self.race(&uuid, "stored").await;
    }

    async fn assert_race_stays_decided(&mut self) {
        let uuid = self.first("race").await.uuid;
        call!(self.base.api.client, signal_task, {"uuid": uuid, "name": "late"});
        for name in ["stored", "new"] {
            assert_eq!(self.race(&uuid, name).await.value, "\"early\"");
        }
    }

    async fn fill_with_storage_limits(&mut self) {
        call!(self.base.api.client, set_queue, {"queue": self.base.queue("bounded"), "max_bytes": 6000, "dead_retention": 1});
        self.submit("bounded", json!({"max_attempts": 1})).await;
        let dead = self.fail_next("bounded").await;
        wait_for_state(&mut self.base.api, &dead, "canceled").await;
        assert_eq!(self.submit_bounded(2000).await, Code::Ok);
        self.assert_storage_limits_hold().await;
    }

    async fn submit_bounded(&mut self, bytes: usize) -> Code {
        let task = SubmitTaskRequest {
            payload: vec![b'b'; bytes].into(),
            ..self.base.task("bounded")
        };
        code(&self.base.api.submit(task).await)
    }

    async fn assert_storage_limits_hold(&mut self) {
        assert_eq!(self.submit_bounded(4000).await, Code::ResourceExhausted);
    }

    fn lost_byte(&self) -> u8 {
        self.base.prefix.as_bytes()[0]
    }

    async fn fill_with_lost_payload(&mut self) {
        let task = self.first("lost").await;
        corrupt_value(self.server.data_dir(), self.lost_byte());
        wait_for_state(&mut self.base.api, &task, "dead").await;
    }

    async fn assert_lost_payload_must_be_replaced(&mut self) {
        let uuid = self.first("lost").await.uuid;
        let target = json!({"filter": {"queue": self.base.queue("lost"), "uuids": [uuid]}});
        let client = &mut self.base.api.client;
        assert_eq!(call!(client, requeue_tasks, {"target": target}).changed, 0);
        call!(client, update_tasks, {"target": target, "payload": "bmV3"});
        call!(client, requeue_tasks, {"target": target});
        assert_eq!(self.base.claim("lost").await.unwrap().payload, "new");
    }

    /// The applications in `tests/formats` wrote these tasks. The clients' tests run them.
    async fn assert_framework_retries_are_found(&mut self) {
        for name in ["retrying", "sidekiq-retrying"] {
            let found = call!(self.frameworks, find_tasks, {"ids": [self.base.queue(name)]});
            let statuses: Vec<_> = found.tasks.into_iter().map(|task| task.status).collect();
            assert_eq!(statuses, ["retrying"], "{name}");
        }
    }
}
