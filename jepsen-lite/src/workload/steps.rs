//! The workload `steps`: handlers that save steps, wait for signals, messages, timeouts and children, and often crash or stall.

use std::time::{Duration, Instant};

use super::WorkloadContext;
use super::retries::call_idempotently;
use crate::RunError;
use crate::history::{
    ObservedStep, Outcome, Request, Response, StepCall, StepRequest, StepResponse, StepTask,
    Suspension,
};
use crate::retry::{RETRY_INTERVAL, call_exactly_once, call_until_ok, retry};
use crate::session::Session;

const THINK_TIME_MS: u64 = 30;
/// Often longer than a lease.
const STALL_MS: u64 = 2_000;
/// A signal that races with a timeout.
const RACE: &str = "race";
/// A signal without a timeout, so that a lost wake-up is permanent.
const APPROVAL: &str = "approval";
const CHATS: u64 = 8;
/// The messages that one task receives before its chat continues in a next task.
const TURNS: [&str; 3] = ["turn-0", "turn-1", "turn-2"];
/// How long live tasks may remain unclaimable at the end of a round. Leases and timeouts last one second.
const WAKE_TIMEOUT: Duration = Duration::from_secs(20);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(300);

fn request(queue: &str, uuid: &str, attempt: i64, call: StepCall) -> Request {
    Request::Steps(StepRequest {
        queue: queue.to_owned(),
        uuid: uuid.to_owned(),
        attempt,
        call,
    })
}

fn response(outcome: Outcome) -> Option<StepResponse> {
    match outcome {
        Outcome::Ok(Response::Steps(response)) => Some(response),
        _ => None,
    }
}

/// Works until the round's clients must stop.
pub async fn work(mut session: Session, context: WorkloadContext) {
    let queue = &context.queue;
    while context.has_time_left() {
        match session.random.below(100) {
            0..7 => {
                let uuid = session.random.uuid().to_string();
                context.track_task(&uuid);
                // A submit that stayed in doubt could create its task after the final list.
                _ = call_exactly_once(&mut session, request(queue, &uuid, 0, StepCall::Start))
                    .await;
            }
            7..35 => {
                if let Some(uuid) = context.random_uuid(&mut session) {
                    let name = if session.chance(50) { RACE } else { APPROVAL };
                    signal(&mut session, queue, &uuid, name).await;
                }
            }
            35..42 => send_messages(&mut session, queue).await,
            _ => _ = claim(&mut session, queue, true).await,
        }
        session.sleep_up_to(THINK_TIME_MS).await;
    }
}

/// Sends a burst to one chat. Some chats are busy, and others often end for lack of messages.
async fn send_messages(session: &mut Session, queue: &str) {
    let chats = 1 + session.random.below(CHATS);
    let chat = format!("chat-{}", session.random.below(chats));
    for _ in 0..=session.random.below(4) {
        let key = session.unique_name();
        let send = request(queue, "", 0, StepCall::Send(chat.clone(), key.clone()));
        if session.chance(25) {
            session.call_two_nodes(&send, &key).await;
        }
        // A message that stayed in doubt could submit its task after the final list.
        _ = retry(session, send, Some(&key)).await;
    }
}

/// Sends a signal, and reads its effect on another node.
async fn signal(session: &mut Session, queue: &str, uuid: &str, name: &str) {
    let call = StepCall::Signal(name.to_owned(), session.unique_name());
    call_idempotently(session, request(queue, uuid, 0, call)).await;
    session.next_node();
    let read = if session.chance(70) {
        StepCall::Inspect
    } else {
        StepCall::Read
    };
    session.call(request(queue, uuid, 0, read)).await;
}

/// Runs one attempt of the next task, and returns whether there was one.
async fn claim(session: &mut Session, queue: &str, is_unreliable: bool) -> bool {
    let claimed = response(session.call(request(queue, "", 0, StepCall::Claim)).await);
    let Some(task) = claimed.and_then(|mut claimed| claimed.tasks.pop()) else {
        return false;
    };
    let mut attempt = Attempt {
        session,
        queue,
        task,
        is_unreliable,
        known: Vec::new(),
    };
    attempt.run().await;
    true
}

/// One run of the handler. Its methods return `None` when the run ends early.
struct Attempt<'a> {
    session: &'a mut Session,
    queue: &'a str,
    task: StepTask,
    is_unreliable: bool,
    known: Vec<ObservedStep>,
}

impl Attempt<'_> {
    async fn run(&mut self) -> Option<()> {
        if self.task.step_count > 0 {
            self.session.next_node();
            self.call(StepCall::Read).await?;
        }
        if let Some(chat) = self.task.chat.clone() {
            return self.run_chat(chat).await;
        }
        if self.task.parent.is_none() {
            self.step("first").await?;
            self.wait(Suspension {
                timeout_s: 1,
                ..any_of(&[RACE])
            })
            .await?;
            // The second wait names a child that may still be running.
            for needs_all in [false, true] {
                self.wait(Suspension {
                    has_children: true,
                    needs_all,
                    ..any_of(&["left", "right"])
                })
                .await?;
            }
            self.step("second").await?;
            self.wait(any_of(&[APPROVAL])).await?;
        }
        self.call(StepCall::Complete).await.map(drop)
    }

    async fn run_chat(&mut self, chat: String) -> Option<()> {
        for turn in TURNS {
            let receive = Suspension {
                timeout_s: 1,
                receives: true,
                ..any_of(&[turn])
            };
            self.wait(receive).await?;
            if self.known.iter().any(|step| step.source == "timeout") {
                return self.call(StepCall::Complete).await.map(drop);
            }
        }
        self.call(StepCall::Continue(chat)).await.map(drop)
    }

    fn knows(&self, name: &str) -> bool {
        self.known.iter().any(|known| known.name == name)
    }

    async fn step(&mut self, name: &str) -> Option<()> {
        if !self.knows(name) {
            let value = self.session.unique_name();
            self.call(StepCall::Save(name.to_owned(), value)).await?;
        }
        Some(())
    }

    async fn wait(&mut self, suspension: Suspension) -> Option<()> {
        if suspension.is_satisfied(|name| self.knows(name)) {
            return Some(());
        }
        if !suspension.has_children && !suspension.receives && self.session.chance(20) {
            // The signal arrives between the handler's check and its suspension.
            signal(
                self.session,
                self.queue,
                &self.task.uuid,
                suspension.names.first()?,
            )
            .await;
        }
        let is_suspended = self.call(StepCall::Suspend(suspension)).await?.is_accepted;
        (!is_suspended).then_some(())
    }

    async fn call(&mut self, call: StepCall) -> Option<StepResponse> {
        match self.session.random.below(100) {
            0..3 if self.is_unreliable => return None,
            3 if self.is_unreliable => self.session.sleep_up_to(STALL_MS).await,
            _ => {}
        }
        let has_key = call != StepCall::Read && self.session.chance(50);
        let request = request(self.queue, &self.task.uuid, self.task.attempt, call);
        let response = response(match has_key {
            true => call_idempotently(self.session, request).await,
            false => super::call_retrying_once(self.session, request).await,
        })?;
        self.known.extend(response.steps.iter().cloned());
        Some(response)
    }
}

fn any_of(names: &[&str]) -> Suspension {
    Suspension {
        names: names.iter().map(|name| (*name).to_owned()).collect(),
        ..Suspension::default()
    }
}

/// Approves all parents, runs all tasks to their end, and records the final list.
pub async fn drain(session: &mut Session, queue: &str) -> Result<(), RunError> {
    for task in live_tasks(session, queue).await? {
        if task.parent.is_none() && task.chat.is_none() {
            let call = StepCall::Signal(APPROVAL.to_owned(), session.unique_name());
            call_exactly_once(session, request(queue, &task.uuid, 0, call)).await?;
        }
    }
    let (began, mut progressed) = (Instant::now(), Instant::now());
    while progressed.elapsed() < WAKE_TIMEOUT {
        if began.elapsed() > DRAIN_TIMEOUT {
            return Err("the tasks with steps are claimed repeatedly, but don't finish".into());
        }
        if claim(session, queue, false).await {
            progressed = Instant::now();
        } else if live_tasks(session, queue).await?.is_empty() {
            break;
        } else {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
    call_until_ok(session, request(queue, "", 0, StepCall::ListFinal))
        .await
        .map(drop)
}

async fn live_tasks(session: &mut Session, queue: &str) -> Result<Vec<StepTask>, RunError> {
    match call_until_ok(session, request(queue, "", 0, StepCall::ListLive)).await? {
        Response::Steps(response) => Ok(response.tasks),
        other => Err(format!("unexpected response to a list: {other:?}").into()),
    }
}
