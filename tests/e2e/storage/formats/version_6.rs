//! What exists from cluster version 6 on: payload segments, records, inboxes, kept payloads and step recovery.

use corndogs::proto::v1alpha1::*;
use serde_json::{Value, json};
use tonic::Request;

use super::{YEAR_S, version_5};
use crate::common::{Server, wait_until, with_idempotency_key};
use crate::limits::keyed_limits;
use crate::tasks::statuses::message;

/// Makes a call whose request is written as JSON, and returns its response.
macro_rules! call {
    ($client:expr, $method:ident, $fields:tt) => {{
        let request = request(json!($fields));
        $client.$method(request).await.unwrap().into_inner()
    }};
}
pub(super) use call;

pub fn request<T: prost::Message + Default>(fields: Value) -> Request<T> {
    Request::new(message(fields))
}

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
        self.fill_with_records().await;
        self.fill_with_kept_values().await;
        self.fill_with_inbox().await;
        self.fill_with_canceling_task().await;
        self.fill_with_declined_task().await;
        self.fill_with_held_ordering_key().await;
        self.fill_with_schedule_outcome().await;
    }

    /// Checks that the data still has its effects.
    pub async fn check(mut self) {
        self.assert_records_hold().await;
        self.assert_values_are_kept().await;
        self.assert_inbox_delivers().await;
        self.assert_cancellation_continues().await;
        self.assert_other_worker_gets_declined_task().await;
        self.assert_ordering_key_and_rate_limit_hold().await;
        self.assert_celery_chord_completes().await;
    }

    /// A distinct value that is large enough to be stored in a segment.
    fn large(&self, name: &str) -> String {
        format!("{:1100}", self.base.queue(name))
    }

    async fn fill_with_records(&mut self) {
        let mut request: WriteRecordsRequest = message(json!({
            "namespace": self.base.prefix,
            "writes": [
                {"key": "final", "ttl": YEAR_S, "is_final": true},
                {"key": "set", "ttl": YEAR_S, "entry": "named", "amount": 2},
                {"key": "set", "ttl": YEAR_S, "append": true, "amount": 3},
                {"key": "deleted", "ttl": YEAR_S},
                {"key": "deleted"},
            ],
        }));
        request.writes[0].value = self.large("record").into();
        request.writes[1].value = "named".into();
        request.writes[2].value = "appended".into();
        self.base.api.records.write_records(request).await.unwrap();
    }

    async fn assert_records_hold(&mut self) {
        let found = call!(self.base.api.records, read_records, {
            "namespace": self.base.prefix,
            "queries": [{"key": "final"}, {"key": "set", "entries": true}, {"key": "deleted"}],
        });
        let values: Vec<_> = found.records.into_iter().map(|it| it.value).collect();
        assert_eq!(values, [&*self.large("record"), "appended", "named"]);
        let written = call!(self.base.api.records, write_records, {
            "namespace": self.base.prefix,
            "writes": [{"key": "final", "ttl": 1}, {"key": "set", "ttl": 1, "entry": "named", "amount": 4}],
        });
        assert!(!written.results[0].is_applied);
        assert_eq!(written.results[1].total, 7);
    }

    /// The idempotency record refers to the payload's segment.
    async fn submit_kept(&mut self) -> Task {
        let task = SubmitTaskRequest {
            payload: self.large("payload").into(),
            unique_key: "kept".into(),
            keep_result: true,
            metadata: [("function".into(), "render".into())].into(),
            ..self.base.task("kept")
        };
        let request = with_idempotency_key(self.base.prefix, task);
        let response = self.base.api.client.submit_task(request).await;
        response.unwrap().into_inner().task.unwrap()
    }

    async fn fill_with_kept_values(&mut self) {
        call!(self.base.api.client, set_queue, {"queue": self.base.queue("kept"), "payload_retention": YEAR_S});
        let uuid = self.submit_kept().await.uuid;
        self.base.claim("kept").await.unwrap();
        let save = SaveStepRequest {
            value: self.large("step").into(),
            ..message(json!({"uuid": uuid, "attempt": 1, "name": "status", "is_published": true}))
        };
        self.base.api.client.save_step(save).await.unwrap();
        call!(self.base.api.client, send_message, {"uuid": uuid, "topic": "unread"});
        let complete = CompleteTaskRequest {
            uuid,
            result: Some(self.large("result").into()),
            ..Default::default()
        };
        self.base.api.complete(complete).await.unwrap();
    }

    async fn assert_values_are_kept(&mut self) {
        let (repeated, queue) = (self.submit_kept().await, self.base.queue("kept"));
        let client = &mut self.base.api.client;
        let found = call!(client, get_task, {"queue": queue, "unique_key": "kept"});
        let published =
            call!(client, get_step, {"queue": queue, "unique_key": "kept", "name": "status"});
        let copy = call!(client, rerun_task, {"uuid": repeated.uuid});
        assert_eq!(found.result.unwrap(), self.large("result"));
        assert_eq!(published.step.unwrap().value, self.large("step"));
        assert_eq!(repeated.payload, self.large("payload"));
        assert_eq!(copy.task.unwrap().payload, repeated.payload);
    }

    async fn receive(&mut self, uuid: &str, name: &str) -> Step {
        let mut response = call!(self.base.api.client, suspend_task, {
            "uuid": uuid, "attempt": 1, "waits": [{"name": name, "topic": "chat"}],
        });
        response.steps.pop().unwrap()
    }

    /// A running task that has replied to the first of three messages.
    async fn fill_with_inbox(&mut self) {
        let uuid = self.base.start_with_step("inbox").await.uuid;
        for value in ["first".into(), self.large("message"), "third".into()] {
            let send = SendMessageRequest {
                value: value.into(),
                ..message(json!({"uuid": uuid, "topic": "chat"}))
            };
            self.base.api.client.send_message(send).await.unwrap();
        }
        let id = self.receive(&uuid, "first").await.message_id;
        call!(self.base.api.client, save_step, {"uuid": uuid, "attempt": 1, "name": "reply", "reply_to": id});
    }

    async fn assert_inbox_delivers(&mut self) {
        let first = call!(self.base.api.client, get_step, {
            "queue": self.base.queue("inbox"), "unique_key": "inbox", "name": "first",
        });
        let (uuid, id) = (first.uuid, first.step.unwrap().message_id);
        let reply = call!(self.base.api.client, get_step, {"uuid": uuid, "message_id": id});
        assert_eq!(reply.step.unwrap().name, "reply");
        assert_eq!(
            self.receive(&uuid, "second").await.value,
            self.large("message")
        );
        assert_eq!(self.receive(&uuid, "third").await.value, "third");
    }

    /// A task with a final and a retried step failure, which was canceled while it was suspended.
    async fn fill_with_canceling_task(&mut self) {
        let uuid = self.base.start_with_step("canceling").await.uuid;
        let client = &mut self.base.api.client;
        for (name, max_attempts) in [("failed", 1), ("retried", 5)] {
            call!(client, begin_step, {"uuid": uuid, "attempt": 1, "name": name, "on_cancel": "ON_CANCEL_DEFER"});
            call!(client, save_step, {
                "uuid": uuid, "attempt": 1, "name": name,
                "failure": {"error_type": "Timeout", "message": "no route", "count": 1},
                "retry": {"max_attempts": max_attempts, "backoff": {"initial": YEAR_S}},
            });
        }
        call!(client, suspend_task, {
            "uuid": uuid, "attempt": 1, "caught": [{"name": "failed"}],
            "waits": [{"name": "approval", "on_cancel": "ON_CANCEL_RAISE"}],
        });
        call!(client, cancel_task, {"uuid": uuid});
    }

    async fn assert_cancellation_continues(&mut self) {
        let task = self.base.claim("canceling").await.unwrap();
        assert!(task.is_canceling);
        let replayed = call!(self.base.api.client, begin_step, {"uuid": task.uuid, "attempt": 2, "name": "failed"});
        assert_eq!(replayed.step.unwrap().source, "failure");
    }

    async fn claim_declined(&mut self, worker: &str) -> Task {
        let claimed = call!(self.base.api.client, get_next_task, {
            "queue": self.base.queue("declined"), "worker": worker, "reports_lost_attempts": true,
        });
        claimed.task.unwrap()
    }

    async fn fill_with_declined_task(&mut self) {
        let task = SubmitTaskRequest {
            max_attempts: 1,
            ..self.base.task("declined")
        };
        self.base.api.submit(task).await.unwrap();
        let uuid = self.claim_declined("old").await.uuid;
        call!(self.base.api.client, release_task, {
            "uuid": uuid, "attempt": 1, "cause": "RELEASE_CAUSE_UNKNOWN_FUNCTION", "message": "unknown function",
        });
        // The end of its short delay must not change what the check compares.
        wait_until("the end of the delay", async || {
            (!call!(self.base.api.client, get_task, {"uuid": uuid}).is_delayed).then_some(())
        })
        .await;
    }

    async fn assert_other_worker_gets_declined_task(&mut self) {
        let task = self.claim_declined("new").await;
        assert_eq!((task.attempt, task.failed_attempts), (2, 0));
    }

    /// A resumed task with costs holds its ordering key against one with a higher priority. One of two claims is used.
    async fn fill_with_held_ordering_key(&mut self) {
        let queue = self.base.queue("held");
        call!(self.base.api.client, set_queue, {
            "queue": queue, "order_by": ["user"], "rate_limit": {"amount": 2, "per": YEAR_S},
        });
        keyed_limits::prepared(&self.base.api).await;
        let client = &mut self.base.api.client;
        call!(client, submit_task, {"queue": queue, "metadata": {"user": "ann"}, "costs": {"tokens": 5}});
        let uuid = call!(client, get_next_task, {"queue": queue})
            .task
            .unwrap()
            .uuid;
        call!(client, suspend_task, {"uuid": uuid, "attempt": 1, "waits": [{"name": "go"}], "used": {"tokens": 2}});
        call!(client, submit_task, {"queue": queue, "metadata": {"user": "ann"}, "priority": 9});
        call!(client, signal_task, {"uuid": uuid, "name": "go"});
    }

    async fn assert_ordering_key_and_rate_limit_hold(&mut self) {
        let resumed = self.base.claim("held").await.unwrap();
        assert_eq!((resumed.attempt, resumed.costs["tokens"]), (2, 5));
        keyed_limits::complete(&mut self.base.api, &resumed).await;
        assert_eq!(self.base.claim("held").await, None);
    }

    async fn fill_with_schedule_outcome(&mut self) {
        let name = self.base.queue("interval");
        let schedules = &mut self.base.api.schedules;
        call!(schedules, put_schedule, {"name": name, "cron": "@every 90m", "paused": true, "task": {"queue": name}});
        call!(schedules, run_schedule, {"name": name});
        self.base.complete_next("interval", "").await;
    }

    /// Reads what `tests/formats/celery_app.py` wrote, and counts the chord's second part as a worker would.
    async fn assert_celery_chord_completes(&mut self) {
        let prefix = self.base.prefix;
        let chord = format!("chord-unlock-{prefix}-chord");
        let found = call!(self.base.api.records, read_records, {
            "namespace": "celery.results",
            "queries": [{"key": format!("celery-task-meta-{prefix}-finished")}, {"key": chord, "entries": true}],
        });
        let values = found
            .records
            .iter()
            .map(|it| serde_json::from_slice(&it.value).unwrap());
        let values: Vec<Value> = values.collect();
        assert_eq!(
            json!([values[0]["result"], values[1][3], values[2]]),
            json!([3, 10, 2])
        );
        let written = call!(self.base.api.records, write_records, {
            "namespace": "celery.results",
            "writes": [{"key": chord, "entry": format!("part/{prefix}-second-part"), "amount": 1, "ttl": 60}],
        });
        assert_eq!(written.results[0].total, 1 << 40);
        let claimed = call!(self.base.api.client, get_next_tasks, {"next": {"queue": "later"}, "max_tasks": 3});
        assert_eq!(claimed.tasks.len(), 3);
    }
}
