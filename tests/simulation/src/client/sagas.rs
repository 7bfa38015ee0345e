//! The client's calls for the checks in `history::sagas`. An order is charged and shipped, and refunded if shipping fails
//! or the order is canceled.

use corndogs_protocol::proto::v1alpha1::*;

use super::history::sagas::{CHARGE, Order, REFUND, SHIP};
use super::{Caller, Client, report_violation, with_history};
use crate::world::with_world;

const ORDERS: &str = "orders";
/// The metadata key for the number of times that shipping fails.
const FAILURES_KEY: &str = "failures";
const MAX_ATTEMPTS: i64 = 2;

fn with_order(uuid: &str, change: impl FnOnce(&mut Order)) {
    with_history(|told| change(told.sagas.orders.entry(uuid.into()).or_default()));
}

impl Caller {
    pub(super) async fn submit_order(&mut self) -> Option<()> {
        let request = SubmitTaskRequest {
            queue: ORDERS.into(),
            metadata: [(FAILURES_KEY.into(), self.random_below(3).to_string())].into(),
            ..Default::default()
        };
        self.submit(request).await.map(drop)
    }

    pub(super) async fn cancel_newest_order(&mut self) -> Option<()> {
        let uuid = with_history(|told| told.sagas.newest.take())?;
        let request = CancelTaskRequest {
            uuid: uuid.clone(),
            ..Default::default()
        };
        let cancel = async |client: &mut Client, request| client.cancel_task(request).await;
        self.call("cancel order", request, cancel).await?;
        with_order(&uuid, |order| {
            order.was_canceled_in_time |= !order.may_have_begun_shipping
        });
        Some(())
    }

    pub(super) async fn run_order(&mut self) -> Option<()> {
        let task = self.claim_with_steps(ORDERS).await?;
        with_history(|told| told.sagas.newest = Some(task.uuid.clone()));
        let saved = match task.step_count {
            0 => Vec::new(),
            _ => self.read_steps(&task.uuid).await?.steps,
        };
        if self.run_step(&task, &saved, CHARGE, None).await?.source == "worker" {
            with_order(&task.uuid, |order| order.may_have_begun_shipping = true);
            let shipment = self.run_step(&task, &saved, SHIP, None).await?;
            if shipment.source != "worker" {
                let caught = shipment.failure.map(|_| CaughtError {
                    name: SHIP.into(),
                    ..Default::default()
                });
                self.run_step(&task, &saved, REFUND, caught).await?;
            }
        }
        self.complete(&task).await;
        Some(())
    }

    /// Returns a step's final value; `None` if the attempt has ended.
    async fn run_step(
        &mut self,
        task: &Task,
        saved: &[Step],
        name: &'static str,
        caught: Option<CaughtError>,
    ) -> Option<Step> {
        let mut step = saved.iter().find(|step| step.name == name).cloned();
        loop {
            step = match step {
                Some(step) if step.source != "pending" => {
                    with_history(|told| told.steps.record(&task.uuid, std::slice::from_ref(&step)));
                    with_order(&task.uuid, |order| {
                        order.has_seen_cancellation |= step.source == "canceled"
                    });
                    return Some(step);
                }
                Some(step) if step.is_backing_off => self.back_off(task, name).await?.steps.pop(),
                _ => Some(self.try_step(task, name, caught.clone()).await?),
            };
        }
    }

    /// `None` unless the task keeps its lease.
    async fn back_off(&mut self, task: &Task, name: &str) -> Option<SuspendTaskResponse> {
        let wait = Wait {
            name: name.into(),
            on_cancel: OnCancel::Raise.into(),
            ..Default::default()
        };
        let request = SuspendTaskRequest {
            uuid: task.uuid.clone(),
            attempt: task.attempt,
            waits: vec![wait],
            ..Default::default()
        };
        self.suspend(request)
            .await
            .filter(|response| !response.suspended)
    }

    async fn try_step(
        &mut self,
        task: &Task,
        name: &'static str,
        caught: Option<CaughtError>,
    ) -> Option<Step> {
        let request = BeginStepRequest {
            uuid: task.uuid.clone(),
            attempt: task.attempt,
            name: name.into(),
            on_cancel: OnCancel::Raise.into(),
            caught: Vec::from_iter(caught),
        };
        let begin = async |client: &mut Client, request| client.begin_step(request).await;
        let begun = self
            .call("begin step", request, begin)
            .await?
            .into_inner()
            .step?;
        if begun.source != "pending" {
            return Some(begun);
        }

        let count = 1 + begun.failure.map_or(0, |failure| failure.count);
        let fails = name == SHIP && count <= task.metadata.get(FAILURES_KEY)?.parse().ok()?;
        if !fails {
            with_order(&task.uuid, |order| _ = order.effects.insert(name));
        }
        match self.random_below(10) {
            // The worker crashes between the effect and its record.
            0 if !with_world(|world| world.is_over) => return None,
            1 => _ = self.cancel_newest_order().await,
            _ => self.pause(1..40).await,
        }
        self.save_outcome(task, name, fails.then_some(count)).await
    }

    async fn save_outcome(
        &mut self,
        task: &Task,
        name: &str,
        failures: Option<i64>,
    ) -> Option<Step> {
        let backoff = Some(RetryBackoff {
            initial: 1,
            ..Default::default()
        });
        let request = SaveStepRequest {
            uuid: task.uuid.clone(),
            attempt: task.attempt,
            name: name.into(),
            failure: failures.map(|count| StepFailure {
                count,
                ..Default::default()
            }),
            retry: failures.map(|_| StepRetry {
                max_attempts: MAX_ATTEMPTS,
                backoff,
            }),
            ..Default::default()
        };
        let save = async |client: &mut Client, request| client.save_step(request).await;
        let step = self
            .call("save step", request, save)
            .await?
            .into_inner()
            .step?;
        let expected = match failures {
            None => "worker",
            Some(MAX_ATTEMPTS) => "failure",
            Some(_) => "pending",
        };
        if step.source != expected {
            report_violation(format!("{} has {step:?}, expected {expected}", task.uuid));
        }
        Some(step)
    }
}
