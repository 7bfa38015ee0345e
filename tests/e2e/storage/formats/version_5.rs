//! What exists from cluster version 5 on: steps, signals, children, tiers, stack traces and large rows.

use corndogs::proto::v1alpha1::*;

use crate::common::{Api, Server, wait_until};
use crate::limits::keyed_limits;

const YEAR_S: i64 = 365 * 24 * 3600;

/// Large enough for its own file in the checkpoint, and compressible, so that it takes little space in Git.
pub fn large_payload() -> Vec<u8> {
    b"large payload ".repeat(5000)
}

/// One copy of the data, in queues that begin with `prefix`.
pub struct Fixture {
    pub api: Api,
    pub prefix: &'static str,
}

impl Fixture {
    pub async fn new(server: &Server, prefix: &'static str) -> Self {
        let api = server.api().await;
        Self { api, prefix }
    }

    pub async fn fill(mut self) {
        self.fill_with_steps().await;
        self.fill_with_tiers().await;
        self.fill_with_large_payload().await;
        self.fill_with_finished_part().await;
    }

    /// Checks that the data still has its effects.
    pub async fn check(mut self) {
        self.assert_parent_resumes().await;
        self.assert_tier_holds().await;
        assert!(self.claim("large").await.unwrap().payload == large_payload());
        self.assert_part_is_retained().await;
    }

    pub fn queue(&self, name: &str) -> String {
        format!("{}-{name}", self.prefix)
    }

    pub fn task(&self, queue: &str) -> SubmitTaskRequest {
        SubmitTaskRequest {
            queue: self.queue(queue),
            claim_timeout: YEAR_S,
            ..Default::default()
        }
    }

    pub async fn claim(&mut self, queue: &str) -> Option<Task> {
        let claim = GetNextTaskRequest {
            queue: self.queue(queue),
            ..Default::default()
        };
        self.api.claim(claim).await.unwrap()
    }

    pub async fn complete_next(&mut self, queue: &str, result: &'static str) {
        let complete = CompleteTaskRequest {
            uuid: self.claim(queue).await.unwrap().uuid,
            result: Some(result.into()),
            ..Default::default()
        };
        self.api.complete(complete).await.unwrap();
    }

    async fn signal_parent(&mut self, name: &str) {
        let signal = SignalTaskRequest {
            queue: self.queue("parent"),
            unique_key: "parent".into(),
            name: name.into(),
            value: "yes".into(),
            ..Default::default()
        };
        let response = self.api.client.signal_task(signal).await.unwrap();
        assert!(response.into_inner().accepted);
    }

    /// Returns a claimed task with one saved step.
    pub async fn start_with_step(&mut self, queue: &str) -> Task {
        let task = SubmitTaskRequest {
            unique_key: queue.into(),
            ..self.task(queue)
        };
        self.api.submit(task).await.unwrap();
        let task = self.claim(queue).await.unwrap();
        let save = SaveStepRequest {
            uuid: task.uuid.clone(),
            attempt: task.attempt,
            name: "charge".into(),
            value: "receipt".into(),
            ..Default::default()
        };
        self.api.client.save_step(save).await.unwrap();
        task
    }

    /// An archived task with a step, and a suspended one with a value from each source, which waits for a child and a signal.
    async fn fill_with_steps(&mut self) {
        let finished = self.start_with_step("finished").await;
        keyed_limits::complete(&mut self.api, &finished).await;
        let parent = self.start_with_step("parent").await;
        self.signal_parent("early signal").await;
        let wait = |name: &str, timeout, child| Wait {
            name: name.into(),
            timeout,
            child,
            is_sleep: name == "sleep",
            ..Default::default()
        };
        let suspend = SuspendTaskRequest {
            uuid: parent.uuid,
            attempt: parent.attempt,
            waits: vec![
                wait("sleep", 1, None),
                wait("early child", 0, Some(self.task("child"))),
                wait("late child", 0, Some(self.task("child"))),
                wait("late signal", YEAR_S, None),
            ],
            wait_for_all: true,
            ..Default::default()
        };
        let request = GetStepsRequest {
            uuid: suspend.uuid.clone(),
            ..Default::default()
        };
        self.api.client.suspend_task(suspend).await.unwrap();
        self.complete_next("child", "first").await;
        wait_until("the end of the sleep", async || {
            let found = self.api.client.get_steps(request.clone()).await.unwrap();
            (found.into_inner().waits.len() == 2).then_some(())
        })
        .await;
    }

    async fn assert_parent_resumes(&mut self) {
        self.complete_next("child", "second").await;
        assert_eq!(self.claim("parent").await, None);
        self.signal_parent("late signal").await;
        let request = GetStepsRequest {
            uuid: self.claim("parent").await.unwrap().uuid,
            ..Default::default()
        };
        let found = self.api.client.get_steps(request).await.unwrap();
        let steps = found.into_inner().steps.into_iter();
        let values: Vec<_> = steps.map(|step| step.value).collect();
        assert_eq!(values, ["receipt", "yes", "first", "", "second", "yes"]);
    }

    /// The tier allows three claims instead of one, and one is used.
    async fn fill_with_tiers(&mut self) {
        let (tiered, smooth) = (self.queue("tiered"), self.queue("smooth"));
        let tiered = Limit {
            tiers: [("paid/*".to_owned(), 3)].into(),
            per: YEAR_S,
            count_from_end: Some(true),
            ..keyed_limits::one_by(&tiered, &["plan", "org"], &[&tiered])
        };
        let smooth = Limit {
            per: 60,
            smooth: Some(true),
            ..keyed_limits::one_by(&smooth, &["org"], &[&smooth])
        };
        for limit in [tiered, smooth] {
            keyed_limits::set(&mut self.api, limit).await.unwrap();
        }
        keyed_limits::prepared(&self.api).await;
        for plan in ["paid", "paid", "paid", "paid", "free", "free"] {
            let task = SubmitTaskRequest {
                metadata: [("plan".into(), plan.into()), ("org".into(), "a".into())].into(),
                ..self.task("tiered")
            };
            self.api.submit(task).await.unwrap();
        }
        self.complete_next("tiered", "").await;
    }

    async fn assert_tier_holds(&mut self) {
        let mut plans = Vec::new();
        while let Some(task) = self.claim("tiered").await {
            plans.push(task.metadata["plan"].clone());
        }
        assert_eq!(plans, ["paid", "paid", "free"]);
    }

    /// The task with the large payload follows one that has failed with a stack trace.
    async fn fill_with_large_payload(&mut self) {
        self.api.submit(self.task("large")).await.unwrap();
        let fail = FailTaskRequest {
            uuid: self.claim("large").await.unwrap().uuid,
            retry_after: YEAR_S,
            message: "no route".into(),
            error_details: Some(ErrorDetails {
                stack_trace: "mail.py, line 7, in send".into(),
                ..Default::default()
            }),
            ..Default::default()
        };
        self.api.fail(fail).await.unwrap();
        let large = SubmitTaskRequest {
            payload: large_payload().into(),
            ..self.task("large")
        };
        self.api.submit(large).await.unwrap();
    }

    /// Version 5 keeps no link from a part without a result. The join's payload names a later task that is not a part.
    async fn fill_with_finished_part(&mut self) {
        let part = self.api.submit(self.task("part")).await.unwrap();
        let other = self.api.submit(self.task("part")).await.unwrap();
        for _ in 0..2 {
            self.complete_next("part", "").await;
        }
        let join = SubmitTaskRequest {
            after: vec![part.uuid],
            payload: other.uuid.into(),
            ..self.task("join")
        };
        self.api.submit(join).await.unwrap();
    }

    async fn assert_part_is_retained(&mut self) {
        let settings = SetQueueRequest {
            queue: self.queue("part"),
            retention: Some(1),
            ..Default::default()
        };
        self.api.client.set_queue(settings).await.unwrap();
        let join = self.claim("join").await.unwrap();
        let other = std::str::from_utf8(&join.payload).unwrap();
        wait_until("the end of the retention", async || {
            self.api.get(other).await.unwrap().is_none().then_some(())
        })
        .await;
        let request = GetPartsRequest {
            uuid: join.uuid,
            ..Default::default()
        };
        let found = self.api.client.get_parts(request).await.unwrap();
        assert_eq!(found.into_inner().parts[0].state, "completed");
    }
}
