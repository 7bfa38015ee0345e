//! The data of workers that report their handlers: holds, suspects, reservations and prefetched tasks.

use corndogs::proto::v1alpha1::*;
use serde_json::json;
use tonic::Request;

use super::{Fixture, YEAR_S, call, message, request};
use crate::common::large_values::wait_for_state;
use crate::common::wait_until;
use crate::common::worker_stream::{Worker, credit};
use crate::limits::keyed_limits;

/// Enough for automatic prefetch to begin.
const BACKLOG: usize = 70;

pub fn with_reports<T>(mut request: Request<T>) -> Request<T> {
    for (name, value) in [
        ("corndogs-reports", "handlers"),
        ("corndogs-slots", "1"),
        ("corndogs-prefetch", "auto"),
    ] {
        request.metadata_mut().insert(name, value.parse().unwrap());
    }
    request
}

impl Fixture<'_> {
    pub(super) async fn fill_with_handlers(&mut self) {
        self.fill_with_prefetched_tasks().await;
        self.fill_with_suspects().await;
        self.fill_with_unstarted_tasks().await;
        self.fill_with_holds().await;
    }

    pub(super) async fn check_handlers(&mut self) {
        self.assert_holds_last_until_their_handlers_end().await;
        self.assert_suspects_run_apart().await;
        self.assert_unstarted_tasks_are_refunded_or_canceled().await;
        let completed = call!(self.base.api.client, list_tasks, {
            "filter": {"queue": self.base.queue("prefetched"), "statuses": ["completed"]}, "page_size": 1000,
        });
        assert_eq!(completed.tasks.len(), BACKLOG);
    }

    async fn claim_as(&mut self, worker: &str, queue: &str) -> Vec<Task> {
        let next = json!({"queue": self.base.queue(queue), "worker": self.base.queue(worker), "override_timeout": YEAR_S});
        let claim = with_reports(request(json!({"next": next, "max_tasks": 9})));
        let claimed = self.base.api.client.get_next_tasks(claim).await;
        claimed.unwrap().into_inner().tasks
    }

    async fn report(&mut self, task: &Task, state: HandlerState, timeout: i64) {
        call!(self.base.api.client, extend_task, {
            "uuid": task.uuid, "attempt": task.attempt, "timeout": timeout,
            "handler": {"state": state.as_str_name(), "run_time_us": 1000},
        });
    }

    /// A hold lasts ten minutes of steady time, which includes the rest of the time that writing the files takes.
    async fn fill_with_holds(&mut self) {
        for (queue, timeout) in [("expired-hold", 3), ("unique-hold", YEAR_S)] {
            let task = self.submit(queue, json!({"unique_key": "key"})).await;
            let claimed = self.claim_as("slow", queue).await;
            self.report(&claimed[0], HandlerState::Running, timeout)
                .await;
            call!(self.base.api.client, cancel_task, {"uuid": task.uuid});
            self.submit(queue, json!({"unique_key": "key"})).await;
            assert_eq!(self.base.claim(queue).await, None);
        }
        wait_until("the end of a hold", async || {
            self.base.claim("expired-hold").await
        })
        .await;

        call!(self.base.api.client, set_queue, {"queue": self.base.queue("ordered-hold"), "order_by": ["user"]});
        keyed_limits::prepared(&self.base.api).await;
        self.submit(
            "ordered-hold",
            json!({"metadata": {"user": "ann"}, "costs": {"tokens": 5}}),
        )
        .await;
        let task = self.claim_as("slow", "ordered-hold").await.remove(0);
        self.report(&task, HandlerState::Starting, YEAR_S).await;
        call!(self.base.api.client, fail_task, {
            "uuid": task.uuid, "attempt": 1, "message": "time limit exceeded", "handler": {"state": "HANDLER_STATE_RUNNING"},
        });
        self.report(&task, HandlerState::Running, YEAR_S).await;
    }

    async fn assert_holds_last_until_their_handlers_end(&mut self) {
        for queue in ["unique-hold", "ordered-hold"] {
            assert_eq!(self.base.claim(queue).await, None);
            let holder = self.first(queue).await;
            self.report(&holder, HandlerState::Ended, YEAR_S).await;
            assert!(self.base.claim(queue).await.is_some(), "{queue}");
        }
    }

    /// Two tasks have lost their worker, and have one attempt left. The next worker runs one of them.
    async fn fill_with_suspects(&mut self) {
        for _ in 0..2 {
            self.submit("suspects", json!({"max_attempts": 2})).await;
        }
        for task in self.claim_as("crashed", "suspects").await {
            self.report(&task, HandlerState::Running, 1).await;
            wait_for_state(&mut self.base.api, &task, "submitted").await;
        }
        let claimed = self.claim_as("busy", "suspects").await;
        assert_eq!(claimed.len(), 1);
        self.report(&claimed[0], HandlerState::Starting, YEAR_S)
            .await;
    }

    async fn assert_suspects_run_apart(&mut self) {
        assert_eq!(self.claim_as("busy", "suspects").await, []);
        assert_eq!(self.claim_as("idle", "suspects").await.len(), 1);
    }

    /// A reserved task has used up a rate limit, and a bulk cancellation has skipped a task that may have started.
    async fn fill_with_unstarted_tasks(&mut self) {
        call!(self.base.api.client, set_queue, {"queue": self.base.queue("reserved"), "rate_limit": {"amount": 1, "per": YEAR_S}});
        keyed_limits::prepared(&self.base.api).await;
        for queue in ["reserved", "skipped"] {
            self.submit(queue, json!({})).await;
            let claimed = self.claim_as("buffering", queue).await;
            assert_eq!(claimed[0].is_reserved, queue == "reserved");
        }
        let target = self.target("skipped");
        call!(self.base.api.client, cancel_tasks, {"target": target});
    }

    async fn assert_unstarted_tasks_are_refunded_or_canceled(&mut self) {
        for queue in ["reserved", "skipped"] {
            let task = self.first(queue).await;
            assert_eq!(task.current_state, "submitted-working");
            call!(self.base.api.client, release_task, {"uuid": task.uuid, "attempt": 1});
        }
        assert!(self.base.claim("reserved").await.is_some());
        assert_eq!(self.first("skipped").await.current_state, "canceled");
    }

    async fn fill_with_prefetched_tasks(&mut self) {
        let tasks = vec![self.base.task("prefetched"); BACKLOG];
        self.base.api.submit_tasks(tasks).await.unwrap();
        let claim = json!({"queue": self.base.queue("prefetched"), "worker": "fast"});
        let hello = message(json!({"hello": {"claim": claim, "session": self.base.prefix}}));
        let opened =
            Worker::open_with_metadata(&self.base.api, with_reports(Request::new(())), hello);
        let (mut worker, mut has_prefetched) = (opened.await.unwrap(), false);
        for (granted, done) in (1..).zip(0..BACKLOG) {
            worker.send(credit(granted)).await;
            worker
                .receive_until("a task", |it| it.tasks.len() > done)
                .await;
            let complete = work_act::Act::Complete(message(json!({
                "uuid": worker.tasks[done].uuid, "attempt": 1, "handler": {"state": "HANDLER_STATE_ENDED", "run_time_us": 100},
            })));
            worker.send_operations(vec![Some(complete)]).await;
            has_prefetched |= worker.tasks.len() > done + 1;
        }
        assert!(has_prefetched);
    }
}
