//! Tasks in the second stage of a pipeline: they wait in `paid`, and run in `packing`. Their rows don't store that stage.

use corndogs::proto::v1alpha1::*;
use serde_json::json;

use super::{Fixture, YEAR_S, call, request, wait_for_state};

/// More than a task's history retains.
const MANY_TRANSITIONS: usize = 132;

/// Empty selects the default.
fn working_state(state: &str) -> &str {
    if state == "paid" { "packing" } else { "" }
}

impl Fixture {
    pub(super) async fn fill_with_pipelines(&mut self) {
        self.pay("paid", 0).await;
        for queue in ["to-fail", "to-move", "to-reject"] {
            self.start_packing(queue, 0).await;
        }
        let task = self.start_packing("backoff", 0).await;
        self.fail(&task, YEAR_S).await;
        let task = self.start_packing("exhausted", 1).await;
        self.fail(&task, 0).await;
        for queue in ["rejected", "inspected"] {
            let task = self.start_packing(queue, 0).await;
            self.update(&task, "dead").await;
        }
        self.claim_from("inspected", "dead").await.unwrap();
        self.fill_with_expired_wait().await;
        self.fill_with_long_histories().await;
    }

    pub(super) async fn check_pipelines(&mut self) {
        let running = ["to-fail", "checkpoints", "inspected"];
        for queue in
            running
                .into_iter()
                .chain(["paid", "backoff", "exhausted", "rejected", "rounds"])
        {
            assert_eq!(self.task(queue).await.stage, "paid", "{queue}");
        }
        self.assert_running_tasks_continue().await;
        assert_eq!(self.claim_from("backoff", "paid").await, None);
        self.requeue("backoff", json!({"statuses": ["retrying"]}))
            .await;
        for queue in ["exhausted", "rejected", "to-reject", "inspected", "rounds"] {
            self.requeue(queue, json!({"current_state": "dead"})).await;
        }
        self.requeue("unclaimed", json!({"current_state": "packing"}))
            .await;
        for queue in [
            "paid",
            "to-fail",
            "checkpoints",
            "backoff",
            "exhausted",
            "rejected",
            "to-reject",
            "inspected",
            "rounds",
            "unclaimed",
        ] {
            let name = self.base.queue(queue);
            // A task that has just failed backs off for a second.
            let claimed = call!(self.base.api.client, get_next_task, {
                "queue": name, "current_state": "paid", "wait_ms": 30_000,
            });
            let task = claimed.task.expect(queue);
            assert_eq!(task.current_state, "packing", "{queue}");
            self.assert_moves_on(queue, &task).await;
        }
    }

    async fn claim_from(&mut self, queue: &str, state: &str) -> Option<Task> {
        let queue = self.base.queue(queue);
        call!(self.base.api.client, get_next_task, {"queue": queue, "current_state": state}).task
    }

    async fn update(&mut self, task: &Task, state: &str) {
        let updated = call!(self.base.api.client, update_task, {
            "uuid": task.uuid, "attempt": task.attempt, "new_state": state, "auto_target_state": working_state(state),
        });
        assert_eq!(updated.task.unwrap().current_state, state, "{}", task.queue);
    }

    async fn fail(&mut self, task: &Task, retry_after_s: i64) {
        call!(self.base.api.client, fail_task, {"uuid": task.uuid, "attempt": task.attempt, "retry_after": retry_after_s});
    }

    /// Submits a task, and passes it through the first stage.
    async fn pay(&mut self, queue: &str, max_attempts: i64) {
        let fields = json!({"current_state": "new", "max_attempts": max_attempts});
        self.submit(queue, fields).await;
        let task = self.claim_from(queue, "new").await.unwrap();
        self.update(&task, "paid").await;
    }

    async fn start_packing(&mut self, queue: &str, max_attempts: i64) -> Task {
        self.pay(queue, max_attempts).await;
        self.claim_from(queue, "paid").await.unwrap()
    }

    async fn fill_with_expired_wait(&mut self) {
        self.submit("unclaimed", json!({"current_state": "new"}))
            .await;
        let task = self.claim_from("unclaimed", "new").await.unwrap();
        call!(self.base.api.client, update_task, {
            "uuid": task.uuid, "attempt": 1, "new_state": "paid", "auto_target_state": "packing", "timeout": 1,
        });
        wait_for_state(&mut self.base.api, &task, "packing").await;
    }

    /// A running task whose checkpoints have pushed its claim out of the history, and a dead one that alternated between two stages.
    async fn fill_with_long_histories(&mut self) {
        let task = self.start_packing("checkpoints", 0).await;
        for _ in 0..MANY_TRANSITIONS {
            self.update(&task, "packing").await;
        }
        let mut task = self.start_packing("rounds", 1).await;
        for state in ["new", "paid"].repeat(MANY_TRANSITIONS / 4) {
            let moved = call!(self.base.api.client, update_task, {
                "uuid": task.uuid, "attempt": task.attempt, "new_state": state,
                "auto_target_state": working_state(state),
                "claim_next": {"queue": task.queue, "current_state": state},
            });
            task = *moved.claimed_task.unwrap();
        }
        self.fail(&task, 0).await;
    }

    /// Ends the stored leases, each after another checkpoint.
    async fn assert_running_tasks_continue(&mut self) {
        for queue in ["to-fail", "checkpoints", "to-reject", "to-move"] {
            let task = self.task(queue).await;
            self.update(&task, "packing").await;
            match queue {
                "to-reject" => self.update(&task, "dead").await,
                "to-move" => self.assert_moves_on(queue, &task).await,
                _ => self.fail(&task, 0).await,
            }
        }
        let inspected = self.task("inspected").await;
        self.fail(&inspected, 0).await;
    }

    async fn assert_moves_on(&mut self, queue: &str, task: &Task) {
        self.update(task, "packed").await;
        let task = self.claim_from(queue, "packed").await.expect(queue);
        assert_eq!(task.auto_target_state, "packed", "{queue}");
    }
}
