//! The client's calls for the checks in `history::steps`. A parent saves a step, then waits for a child and for a signal
//! that races with a timeout: first for either, then for both.

use corndogs_protocol::proto::v1alpha1::*;

use super::history::steps::check_still_suspended;
use super::{
    Caller, Client, LEASE_S, NAME_KEY, check_payload, now_ms, report_violation, with_history,
};
use crate::payload;
use crate::world::with_world;

const PARENTS: &str = "parents";
const CHILDREN: &str = "children";
const STEP: &str = "step";
const SIGNAL: &str = "signal";
const CHILD: &str = "child";
/// Few, so that they finish within a run.
const MAX_PARENTS: usize = 4;
/// Fits into the wait for the release of limits, and leaves time for the last timeouts.
const RESUME_MS: u64 = 1_200;

impl Caller {
    /// Starts, signals or runs a parent, or completes a child. `None` if that ended early.
    pub(super) async fn advance_workflows(&mut self) -> Option<()> {
        let parents = with_history(|told| told.steps.parents.clone());
        match self.random_below(10) {
            choice if parents.is_empty() || (choice < 3 && parents.len() < MAX_PARENTS) => {
                let request = SubmitTaskRequest {
                    queue: PARENTS.into(),
                    ..Default::default()
                };
                let parent = self.submit(request).await?;
                with_history(|told| told.steps.parents.push(parent.uuid));
            }
            3..6 => {
                let index = self.random_below(parents.len() as u64) as usize;
                self.signal(&parents[index]).await?;
            }
            6..8 => {
                let child = self.claim_with_steps(CHILDREN).await?;
                self.complete(&child).await;
            }
            _ => {}
        }
        let parent = self.claim_with_steps(PARENTS).await?;
        self.run_parent(&parent).await
    }

    /// Continues the workflows that the faults interrupted, and returns when it stopped.
    pub async fn resume_workflows(mut self) -> u64 {
        let until_ms = now_ms() + RESUME_MS;
        while now_ms() < until_ms {
            self.advance_workflows().await;
        }
        now_ms()
    }

    /// Unlike `claim`, this records no lease, because a suspension ends one early.
    pub(super) async fn claim_with_steps(&mut self, queue: &str) -> Option<Task> {
        self.pause(1..40).await;
        let request = GetNextTaskRequest {
            queue: queue.into(),
            override_timeout: LEASE_S,
            ..Default::default()
        };
        let asked_ms = now_ms();
        let claim = async |client: &mut Client, request| client.get_next_task(request).await;
        let task = self
            .call("claim", request, claim)
            .await?
            .into_inner()
            .task?;
        check_payload(&task);
        with_history(|told| told.steps.check_claim(&task, asked_ms));
        Some(task)
    }

    async fn run_parent(&mut self, task: &Task) -> Option<()> {
        let steps = match task.step_count {
            0 => Vec::new(),
            _ => self.read_steps(&task.uuid).await?.steps,
        };
        let has = |name| steps.iter().any(|step| step.name == name);
        if !has(STEP) {
            self.save_step(task).await?;
        }
        if !has(SIGNAL) && !has(CHILD) {
            self.wait_for_values(task, false).await?;
        }
        if !has(SIGNAL) || !has(CHILD) {
            self.wait_for_values(task, true).await?;
        }
        self.pause(1..40).await;
        self.complete(task).await;
        with_history(|told| told.steps.parents.retain(|uuid| *uuid != task.uuid));
        Some(())
    }

    async fn save_step(&mut self, task: &Task) -> Option<()> {
        match self.random_below(10) {
            // Usually, the lease has expired by then.
            0 if !with_world(|world| world.is_over) => self.pause(800..2000).await,
            _ => self.pause(1..40).await,
        }
        let request = SaveStepRequest {
            uuid: task.uuid.clone(),
            attempt: task.attempt,
            name: STEP.into(),
            value: payload::expand(&format!("{} in {}", task.uuid, task.attempt)).into(),
            ..Default::default()
        };
        let save = async |client: &mut Client, request| client.save_step(request).await;
        let step = self
            .call("save step", request.clone(), save)
            .await?
            .into_inner()
            .step?;
        if step.value != request.value {
            report_violation(format!(
                "attempt {} of {} ran {step:?} again",
                task.attempt, task.uuid
            ));
        }
        with_history(|told| told.steps.record(&task.uuid, &[step]));
        Some(())
    }

    /// `None` unless the condition already holds.
    async fn wait_for_values(&mut self, task: &Task, wait_for_all: bool) -> Option<()> {
        self.pause(1..40).await;
        let uuid = &task.uuid;
        let name = format!("{uuid}/{CHILD}");
        with_history(|told| told.names.insert(name.clone(), false));
        let child = SubmitTaskRequest {
            queue: CHILDREN.into(),
            payload: payload::expand(&name).into(),
            metadata: [(NAME_KEY.to_owned(), name)].into(),
            ..Default::default()
        };
        let waits = vec![
            Wait {
                name: SIGNAL.into(),
                timeout: 1,
                ..Default::default()
            },
            Wait {
                name: CHILD.into(),
                child: Some(child),
                ..Default::default()
            },
        ];
        let request = SuspendTaskRequest {
            uuid: uuid.clone(),
            attempt: task.attempt,
            waits,
            wait_for_all,
            ..Default::default()
        };
        let mut known = with_history(|told| told.steps.known_before(uuid, now_ms()));
        known.retain(|name| name != STEP);
        let response = self.suspend(request).await?;
        if response.suspended && known.len() > usize::from(wait_for_all) {
            report_violation(format!("{uuid} was suspended although it has {known:?}"));
        }
        (!response.suspended).then_some(())
    }

    pub(super) async fn suspend(
        &mut self,
        request: SuspendTaskRequest,
    ) -> Option<SuspendTaskResponse> {
        let uuid = request.uuid.clone();
        let suspend = async |client: &mut Client, request| client.suspend_task(request).await;
        let response = self.call("suspend", request, suspend).await?.into_inner();
        with_history(|told| told.steps.record(&uuid, &response.steps));
        Some(response)
    }

    async fn signal(&mut self, uuid: &str) -> Option<()> {
        let request = SignalTaskRequest {
            uuid: uuid.into(),
            name: SIGNAL.into(),
            value: format!("{}-{}", self.name, self.calls).into(),
            ..Default::default()
        };
        let signal = async |client: &mut Client, request| client.signal_task(request).await;
        let response = self
            .call("signal", request.clone(), signal)
            .await?
            .into_inner();
        if response.accepted != response.step.iter().any(|step| step.value == request.value) {
            report_violation(format!("{request:?} returned {response:?}"));
        }
        with_history(|told| told.steps.record(uuid, response.step.as_slice()));
        Some(())
    }

    pub(super) async fn read_steps(&mut self, uuid: &str) -> Option<GetStepsResponse> {
        let request = GetStepsRequest {
            uuid: uuid.into(),
            ..Default::default()
        };
        let asked_ms = now_ms();
        let get = async |client: &mut Client, request| client.get_steps(request).await;
        let response = self.call("get steps", request, get).await?.into_inner();
        with_history(|told| told.steps.check_read(uuid, &response.steps, asked_ms));
        Some(response)
    }

    /// Checks the live parents in the final list. No fault or worker has been active since `quiet_since_ms`.
    pub async fn check_final_steps(&mut self, tasks: &[ListedTask], quiet_since_ms: u64) {
        let quiet_ms = now_ms() - quiet_since_ms;
        let live = tasks
            .iter()
            .filter(|listed| !listed.is_archived)
            .filter_map(|listed| listed.task.as_ref());
        for task in live.filter(|task| task.queue == PARENTS) {
            let read = self.read_steps(&task.uuid).await;
            // Nothing suspends tasks now, so one that is suspended after the read was also suspended during it.
            let request = GetTaskRequest {
                uuid: task.uuid.clone(),
                ..Default::default()
            };
            let get = async |client: &mut Client, request| client.get_task(request).await;
            if let (Some(read), Some(after)) = (read, self.call("read", request, get).await)
                && after.get_ref().is_suspended
            {
                check_still_suspended(&task.uuid, &read, tasks, quiet_ms);
            }
        }
    }
}
