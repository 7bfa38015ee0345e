//! The values and open waits of one task.

use std::time::{Duration, SystemTime};

use crate::convert::from_ns;
use crate::failure::MAX_RETRY_S;
use crate::proto::{
    BeginStepRequest, CaughtError, OnCancel, SaveStepRequest, Step, StepOrder, StepRetry,
    SubmitTaskRequest, SuspendTaskRequest, Wait,
};
use crate::steps::store::{MAX_VALUES, Source};
use crate::{Error, RetryBackoff, Task, Uuid, proto};

const MAX_TASK_BYTES: usize = 4 << 20;
/// Ends the test of a step that is retried indefinitely.
const MAX_FAILURES: i64 = 10_000;
/// The server's backoff for a step that has none.
const STEP_BACKOFF: RetryBackoff =
    RetryBackoff::starting_at(Duration::from_secs(1)).cap(Duration::from_secs(300));

#[derive(Debug, Default)]
pub struct OpenWait {
    pub name: String,
    pub deadline: Option<Duration>,
    pub child: Option<usize>,
    /// Whether the task's own cancellation has been passed to the child.
    pub is_stopping: bool,
    /// Whether another wait has submitted the child, so that this one must not cancel it.
    pub is_shared: bool,
}

#[derive(Debug, Default)]
pub struct MemoryTask {
    pub task: proto::Task,
    pub parent: Option<usize>,
    pub starts_at: Duration,
    /// The task with the same unique key that must end first.
    pub follows: Option<usize>,
    /// Why a server would reject one of its children.
    pub rejection: Option<String>,
    pub steps: Vec<Step>,
    pub waits: Vec<OpenWait>,
    pub inbox: Vec<Step>,
    pub awaited: Option<SuspendTaskRequest>,
    pub has_ended: bool,
    pub handles_cancel: bool,
    pub is_canceling: bool,
    pub was_told: bool,
    /// For the values that end its waits.
    pub order: Option<StepOrder>,
    pub opened_losers: usize,
}

pub fn step(name: &str, source: &str) -> Step {
    Step {
        name: name.to_owned(),
        source: source.to_owned(),
        ..Default::default()
    }
}

pub fn child_step(name: &str, outcome: &str) -> Step {
    Step {
        child_outcome: outcome.to_owned(),
        ..step(name, Source::CHILD)
    }
}

impl MemoryTask {
    pub fn new(request: SubmitTaskRequest, now: Duration) -> Self {
        let delay = from_ns(request.not_before).duration_since(SystemTime::now());
        let delay = Duration::from_secs(delay.unwrap_or_default().as_secs_f64().round() as u64);
        let uuid = Uuid::try_parse(&request.uuid).unwrap_or_else(|_| Uuid::now_v7());
        let or = |given: String, default: String| if given.is_empty() { default } else { given };
        let state = or(request.current_state, "submitted".into());
        let task = proto::Task {
            // A claim swaps the two states.
            current_state: or(request.auto_target_state, format!("{state}-working")),
            auto_target_state: state,
            uuid: uuid.to_string(),
            queue: request.queue,
            payload: request.payload,
            metadata: request.metadata,
            unique_key: request.unique_key,
            max_attempts: request.max_attempts,
            run: request.run,
            costs: request.costs,
            priority: request.priority,
            not_before: request.not_before,
            claim_timeout: request.claim_timeout,
            retry_backoff: request.retry_backoff,
            keep_result: request.keep_result,
            ..Default::default()
        };
        Self {
            task,
            starts_at: now.saturating_add(delay),
            ..Self::default()
        }
    }

    pub fn claim(&mut self) -> Result<Task, Error> {
        self.awaited = None;
        self.task.attempt += 1;
        self.task.step_count = self.steps.len() as i64;
        self.task.is_canceling = self.is_canceling;
        self.task.clone().try_into()
    }

    pub fn find(&self, name: &str) -> Option<&Step> {
        self.steps.iter().find(|step| step.name == name)
    }

    pub fn wait(&mut self, name: &str) -> Option<&mut OpenWait> {
        self.waits.iter_mut().find(|wait| wait.name == name)
    }

    /// The waits that have not ended, or `None` if the condition holds.
    pub fn missing<'a>(&self, request: &'a SuspendTaskRequest) -> Option<Vec<&'a Wait>> {
        let is_open = |wait: &&Wait| self.find(&wait.name).is_none_or(|step| step.is_backing_off);
        let open: Vec<_> = request.waits.iter().filter(is_open).collect();
        (!open.is_empty() && (request.wait_for_all || open.len() == request.waits.len()))
            .then_some(open)
    }

    pub fn next_number(&self) -> i64 {
        self.steps.last().map_or(0, |last| last.number + 1)
    }

    pub fn write(&mut self, mut step: Step) -> Step {
        step.number = self.next_number();
        if self.wait(&step.name).is_some() {
            // The journal needs to know only whether a child was submitted.
            (step.was_awaited, step.child_uuid) = (true, Uuid::nil().to_string());
        }
        match step.source.as_str() {
            Source::WORKER | Source::FAILURE | Source::PENDING => {}
            Source::SIGNAL | Source::CHILD if !step.was_awaited => {
                step.set_order(StepOrder::Optional)
            }
            _ => step.set_order(self.order.unwrap_or(StepOrder::Sequential)),
        }
        self.waits.retain(|wait| wait.name != step.name);
        self.steps.retain(|known| known.name != step.name);
        self.steps.push(step.clone());
        step
    }

    pub fn check_limits(&self) -> Result<(), Error> {
        if let Some(why) = &self.rejection {
            return Err(Error::Invalid(why.clone()));
        }
        let bytes: usize = self.steps.iter().map(|step| step.value.len()).sum();
        if self.steps.len() + self.waits.len() > MAX_VALUES || bytes > MAX_TASK_BYTES {
            let why = format!("a task has at most {MAX_VALUES} values and {MAX_TASK_BYTES} bytes");
            return Err(Error::Invalid(why));
        }
        Ok(())
    }

    pub fn time_out(&mut self, name: &str) {
        let mut ended = self
            .find(name)
            .cloned()
            .unwrap_or_else(|| step(name, Source::TIMEOUT));
        ended.is_backing_off = false;
        self.write(ended);
    }

    /// Takes the oldest message that one of the waits accepts, unless it arrived after the value of `before`.
    pub fn receive(&mut self, waits: &[&Wait], before: Option<&str>) -> Option<Step> {
        let before = before.and_then(|name| self.find(name));
        let last = before.map_or(i64::MAX, |step| step.number);
        let receiver = |message: &Step| waits.iter().find(|wait| wait.topic == message.topic);
        let at = self
            .inbox
            .iter()
            .position(|each| receiver(each).is_some() && each.number <= last)?;
        let mut message = self.inbox.remove(at);
        message.name = receiver(&message)?.name.clone();
        Some(self.write(message))
    }

    /// A task has one attempt, so each caught failure is final.
    pub fn catch(&mut self, caught: &[CaughtError]) {
        for CaughtError { name, failure, .. } in caught.iter().cloned() {
            if failure.is_some() {
                self.write(Step {
                    failure,
                    ..step(&name, Source::FAILURE)
                });
            }
            let saved = self.steps.iter_mut().filter(|step| step.name == name);
            saved.for_each(|step| step.is_handled = true);
        }
    }

    pub fn delivers_cancel(&self, on_cancel: OnCancel) -> bool {
        self.is_canceling && on_cancel == OnCancel::Strict
    }

    pub fn deliver_cancel(&mut self, name: &str) -> Step {
        self.was_told = true;
        self.write(step(name, Source::CANCELED))
    }

    pub fn begin(&mut self, request: &BeginStepRequest) -> Step {
        self.catch(&request.caught);
        self.handles_cancel = request.on_cancel() != OnCancel::Stop;
        match self.find(&request.name) {
            Some(known) if known.source != Source::PENDING => known.clone(),
            _ if self.delivers_cancel(request.on_cancel()) => self.deliver_cancel(&request.name),
            Some(known) => known.clone(),
            None => self.write(step(&request.name, Source::PENDING)),
        }
    }

    pub fn save(&mut self, request: SaveStepRequest, now: Duration) -> Step {
        let (name, value, order) = (request.name, request.value, request.order);
        let (Some(mut failure), Some(retry)) = (request.failure, request.retry) else {
            return self.write(Step {
                value,
                order,
                ..step(&name, Source::WORKER)
            });
        };
        failure.has_policy = true;
        let (count, failure) = (failure.count, Some(failure));
        if count >= MAX_FAILURES || (1..=count).contains(&retry.max_attempts) {
            return self.write(Step {
                failure,
                order,
                ..step(&name, Source::FAILURE)
            });
        }
        let saved = self.write(Step {
            failure,
            is_backing_off: true,
            ..step(&name, Source::PENDING)
        });
        let deadline = Some(now.saturating_add(delay(retry, count)));
        self.waits.push(OpenWait {
            name,
            deadline,
            ..OpenWait::default()
        });
        saved
    }
}

fn delay(retry: StepRetry, failures: i64) -> Duration {
    let backoff = retry.backoff.map_or(STEP_BACKOFF, RetryBackoff::from);
    let growth = (f64::from(backoff.factor_percent) / 100.0).powf((failures - 1) as f64);
    let seconds = (backoff.initial.as_secs_f64() * growth).min(MAX_RETRY_S as f64);
    let default_cap = backoff.initial.max(Duration::from_secs(3600));
    Duration::from_secs_f64(seconds).min(backoff.cap.unwrap_or(default_cap))
}
