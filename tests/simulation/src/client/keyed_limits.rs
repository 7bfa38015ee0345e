//! The client's calls for the checks in `history::keyed_limits`.

use corndogs_protocol::proto::v1alpha1::*;
use rand::RngExt;

use super::history::keyed_limits::{
    AmountChange, DRAIN_TIMEOUT_MS, LIMIT_SPECS, LimitSpec, MAX_COST, ORG, QUEUES, RELEASE_WAIT_MS,
    UNIT, USER, limit_key,
};
use super::{Caller, Client, LEASE_S, now_ms, report_violation, with_history};
use crate::world::with_world;

impl Caller {
    /// Makes the limits, and then changes their amounts until the simulation stops it.
    pub async fn vary_limits(mut self) -> turmoil::Result {
        with_world(|world| world.working += 1);
        while !with_world(|world| world.is_over) && !self.set_up_limits().await {
            self.pause(10..100).await;
        }
        while !with_world(|world| world.is_over) {
            let plan = &LIMIT_SPECS[self.random_below(LIMIT_SPECS.len() as u64) as usize];
            self.set_random_amount(plan).await;
            self.pause(100..1500).await;
        }
        with_world(|world| world.working -= 1);
        Ok(())
    }

    async fn set_up_limits(&mut self) -> bool {
        let ordered = SetQueueRequest {
            queue: QUEUES[0].into(),
            order_by: vec![ORG.into(), USER.into()],
            ..Default::default()
        };
        let fair = SetQueueRequest {
            queue: QUEUES[1].into(),
            group_by: Some(ORG.into()),
            fair: Some(true),
            ..Default::default()
        };
        for request in [ordered, fair] {
            let set = async |client: &mut Client, request| client.set_queue(request).await;
            if self.call("set queue", request, set).await.is_none() {
                return false;
            }
        }
        for plan in &LIMIT_SPECS {
            if !self.set_random_amount(plan).await {
                return false;
            }
        }
        with_history(|told| told.limited.is_ready = true);
        true
    }

    async fn set_random_amount(&mut self, plan: &'static LimitSpec) -> bool {
        let amount = self.chance.random_range(plan.amounts.clone());
        let limit = Limit {
            name: plan.name.into(),
            queues: QUEUES.map(str::to_owned).into(),
            by: plan.by.iter().map(|by| (*by).to_owned()).collect(),
            unit: plan.unit.into(),
            amount: Some(amount),
            per: plan.per_s,
            ..Default::default()
        };
        let request = SetLimitRequest {
            limit: Some(limit),
            remove: false,
        };
        let asked_ms = now_ms();
        let set = async |client: &mut Client, request| client.set_limit(request).await;
        let is_done = self.call("set limit", request, set).await.is_some();
        let set = AmountChange {
            amount,
            asked_ms,
            told_ms: if is_done { now_ms() } else { u64::MAX },
        };
        with_history(|told| told.limited.sets.entry(plan.name).or_default().push(set));
        is_done
    }

    /// Submits a task of one of the users.
    pub async fn submit_limited(&mut self) {
        let queue = QUEUES[self.random_below(2) as usize];
        let (org, user) = (self.random_below(2), self.random_below(2));
        self.submit_for(queue, org, user).await;
    }

    async fn submit_for(&mut self, queue: &str, org: u64, user: u64) -> Option<Task> {
        let values = [(ORG, org), (USER, user)];
        let metadata = values.map(|(key, value)| (key.to_owned(), value.to_string()));
        let request = SubmitTaskRequest {
            queue: queue.to_owned(),
            claim_timeout: LEASE_S,
            metadata: metadata.into(),
            costs: [(UNIT.to_owned(), self.chance.random_range(1..=MAX_COST))].into(),
            ..Default::default()
        };
        self.submit(request).await
    }

    pub(super) async fn claim_from(&mut self, queue: &str) -> Option<Option<Task>> {
        let request = GetNextTaskRequest {
            queue: queue.to_owned(),
            worker: self.name.clone(),
            ..Default::default()
        };
        Some(self.claim(request).await?.task)
    }

    /// Once nobody works any more: all units come back, customers take turns, and all tasks can be done.
    pub async fn check_limits_released(&mut self) {
        if !with_history(|told| told.limited.is_ready) {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(RELEASE_WAIT_MS)).await;
        let request = GetLimitsRequest {
            max_keys: 100,
            ..Default::default()
        };
        let get = async |client: &mut Client, request| client.get_limits(request).await;
        if let Some(answer) = self.call("limits", request, get).await {
            let uses = answer.into_inner().uses;
            for one in uses.iter().filter(|one| one.reserved + one.spent > 0) {
                report_violation(format!("no task is in flight, but a limit reports {one:?}"));
            }
        }
        self.check_fairness().await;
        let until_ms = now_ms() + DRAIN_TIMEOUT_MS;
        let mut left = 1;
        while left > 0 {
            if now_ms() > until_ms {
                return report_violation(format!("{left} tasks of users were never delivered"));
            }
            for queue in QUEUES {
                while let Some(Some(task)) = self.claim_from(queue).await {
                    self.complete(&task).await;
                }
            }
            left = self.count_remaining().await;
            self.pause(50..100).await;
        }
    }

    async fn check_fairness(&mut self) {
        for org in [0, 0, 1] {
            if self.submit_for(QUEUES[1], org, 0).await.is_none() {
                return;
            }
        }
        let first = self.claim_from(QUEUES[1]).await.flatten();
        let second = self.claim_from(QUEUES[1]).await.flatten();
        let (Some(first), Some(second)) = (first, second) else {
            return;
        };
        if limit_key(&first, &[ORG]) == limit_key(&second, &[ORG]) {
            report_violation(format!(
                "{} was delivered after {} of the same customer, while another customer had none",
                second.uuid, first.uuid
            ));
        }
        with_world(|world| world.record_event("turns", &format!("{} {}", first.uuid, second.uuid)));
        self.complete(&first).await;
        self.complete(&second).await;
    }

    /// How many tasks are not over.
    async fn count_remaining(&mut self) -> i64 {
        let mut left = 0;
        for queue in QUEUES {
            let request = GetTaskStateCountsRequest {
                queue: queue.to_owned(),
            };
            let count =
                async |client: &mut Client, request| client.get_task_state_counts(request).await;
            let answer = self.call("count", request, count).await;
            left += answer.map_or(1, |answer| answer.into_inner().count);
        }
        left
    }
}
