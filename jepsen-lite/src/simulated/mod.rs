//! Simulated clients of a server in memory, for histories of any length. The server is correct, or has a chosen bug.
//!
//! This tests the checkers: histories of a correct server must pass, however responses are reordered or lost, and those of a
//! buggy server must fail.

use std::sync::Arc;

use crate::history::{
    Claim, NOT_RETURNED, ObservedTask, Operation, OperationKind, Outcome, Request, TaskSpec,
    WorkerOperation,
};
use crate::random::Random;

mod server;
#[cfg(test)]
mod tests;

pub use server::Bug;
use server::Server;

/// The one queue.
const QUEUE: &str = "simulated";
const LEASE_S: i64 = 1;
/// The longest time between two steps, in microseconds.
const STEP_US: u64 = 20_000;

/// The options of a simulation.
#[derive(Debug, Clone, Copy)]
pub struct SimulationOptions {
    /// The seed of all random choices.
    pub seed: u64,
    /// How many calls are made.
    pub calls: usize,
    /// How many clients there are.
    pub clients: usize,
    /// The percentage of calls that clients give up, and that of lost answers.
    pub lost_percent: u64,
    /// The server's bug.
    pub bug: Option<Bug>,
}

/// A call in progress.
struct PendingCall {
    at: usize,
    /// The server's answer, once it has handled the call.
    outcome: Option<Outcome>,
}

struct Client {
    name: Arc<str>,
    call: Option<PendingCall>,
    /// The last task that it claimed.
    held: Option<ObservedTask>,
    /// The last call with a key, which may be retried.
    last: Option<(Request, String)>,
}

struct World {
    random: Random,
    lost_percent: u64,
    server: Server,
    now_us: u64,
    places: usize,
    operations: Vec<Operation>,
    /// Calls that their clients have given up, but that may still be done.
    stray: Vec<usize>,
    known: Vec<String>,
}

/// Simulates a run, and returns its history.
pub fn generate_history(plan: &SimulationOptions) -> Vec<Operation> {
    let mut world = World {
        random: Random::new(plan.seed, 0),
        lost_percent: plan.lost_percent,
        server: Server::new(plan.bug),
        now_us: 0,
        places: 0,
        operations: Vec::with_capacity(plan.calls),
        stray: Vec::new(),
        known: Vec::new(),
    };
    let mut clients: Vec<Client> = (0..plan.clients.max(1))
        .map(|number| Client {
            name: format!("client-{number}").into(),
            call: None,
            held: None,
            last: None,
        })
        .collect();
    while world.operations.len() < plan.calls || clients.iter().any(|one| one.call.is_some()) {
        world.step(&mut clients, plan.calls);
    }
    world.operations
}

impl World {
    fn step(&mut self, clients: &mut [Client], most: usize) {
        self.now_us += self.random.below(STEP_US);
        self.server.tick(self.now_us);
        if self.random.below(50) == 0
            && let Some(at) = self.stray.pop()
        {
            self.serve(at);
        }
        let which = self.random.below(clients.len() as u64);
        let Some(client) = usize::try_from(which)
            .ok()
            .and_then(|at| clients.get_mut(at))
        else {
            return;
        };
        match client.call.take() {
            None if self.operations.len() < most => client.call = Some(self.begin_call(client)),
            None => {}
            Some(PendingCall { at, outcome: None }) => match self.is_lost() {
                true => self.give_up(client, at),
                false => {
                    let outcome = Some(self.serve(at));
                    client.call = Some(PendingCall { at, outcome });
                }
            },
            Some(PendingCall {
                at,
                outcome: Some(outcome),
            }) => match self.is_lost() {
                true => self.end_call(client, at, Outcome::Unknown("lost".into())),
                false => self.end_call(client, at, outcome),
            },
        }
    }

    fn is_lost(&mut self) -> bool {
        self.random.below(100) < self.lost_percent
    }

    fn give_up(&mut self, client: &mut Client, at: usize) {
        self.stray.push(at);
        self.end_call(client, at, Outcome::Unknown("timed out".into()));
    }

    fn begin_call(&mut self, client: &mut Client) -> PendingCall {
        self.places += 1;
        let (request, key) = self.choose_request(client);
        self.operations.push(Operation {
            call: self.operations.len() as u64 + 1,
            client: client.name.clone(),
            node: 1,
            key,
            at_us: self.now_us,
            end_us: self.now_us,
            invoked: self.places,
            returned: NOT_RETURNED,
            request,
            outcome: Outcome::Unknown("no response".into()),
        });
        PendingCall {
            at: self.operations.len() - 1,
            outcome: None,
        }
    }

    fn serve(&mut self, at: usize) -> Outcome {
        let Some(operation) = self.operations.get(at) else {
            return Outcome::Fail("no such call".into());
        };
        self.server
            .serve(&operation.request, operation.key.as_deref())
    }

    fn end_call(&mut self, client: &mut Client, at: usize, outcome: Outcome) {
        self.places += 1;
        let Some(operation) = self.operations.get_mut(at) else {
            return;
        };
        operation.end_us = self.now_us;
        if outcome.is_known() {
            operation.returned = self.places;
        }
        if let Some(task) = outcome.task() {
            match operation.request {
                Request::Claim(_) => client.held = Some(task.clone()),
                Request::Submit(_) => self.known.push(task.uuid.clone()),
                _ => {}
            }
        }
        operation.outcome = outcome;
    }

    fn choose_request(&mut self, client: &mut Client) -> (Request, Option<String>) {
        if self.random.below(100) < 10
            && let Some((request, key)) = client.last.clone()
        {
            return (request, Some(key));
        }
        let number = self.operations.len();
        let request = match self.random.below(100) {
            0..25 => Request::Submit(self.random_task(number)),
            25..50 => Request::Claim(Claim {
                queue: QUEUE.into(),
                state: "submitted".into(),
                worker: client.name.to_string(),
                ..Claim::default()
            }),
            50..80 => match client.held.clone() {
                Some(held) => self.random_operation(&held, number),
                None => self.random_read(),
            },
            80..98 => self.random_read(),
            98 => Request::States {
                queue: QUEUE.into(),
            },
            // A list reveals everything, so it must be rare.
            _ if number.is_multiple_of(64) && number < 100_000 => Request::List {
                queue: QUEUE.into(),
            },
            _ => self.random_read(),
        };
        let is_change = matches!(
            request,
            Request::Submit(_) | Request::Claim(_) | Request::Act(_)
        );
        if !is_change || self.random.below(2) == 0 {
            return (request, None);
        }
        let key = format!("key-{number}");
        client.last = Some((request.clone(), key.clone()));
        (request, Some(key))
    }

    fn random_task(&mut self, number: usize) -> TaskSpec {
        TaskSpec {
            queue: QUEUE.into(),
            uuid: self.random.uuid().to_string(),
            payload: format!("payload-{number}"),
            priority: i64::from(self.random.below(10) == 0),
            lease_s: LEASE_S,
            ..TaskSpec::default()
        }
    }

    fn random_operation(&mut self, held: &ObservedTask, number: usize) -> Request {
        let deed = match self.random.below(8) {
            0 => OperationKind::Update {
                new_state: "second".into(),
                priority: held.priority,
            },
            1 => OperationKind::Fail,
            2 => OperationKind::Extend,
            3 => OperationKind::Cancel,
            4 => OperationKind::Complete {
                next: Some(self.random_task(number)),
            },
            _ => OperationKind::Complete { next: None },
        };
        Request::Act(WorkerOperation {
            queue: QUEUE.into(),
            uuid: held.uuid.clone(),
            attempt: held.attempt,
            state: held.state.clone(),
            result: None,
            report: None,
            handler: None,
            effect: None,
            deed,
        })
    }

    /// Picks one of the last tasks.
    fn random_read(&mut self) -> Request {
        let last = self.known.len().saturating_sub(50);
        let last = self.known.get(last..).unwrap_or_default();
        let uuid = self.random.choose(last).cloned();
        match uuid {
            Some(uuid) => Request::Get { uuid },
            None => Request::States {
                queue: QUEUE.into(),
            },
        }
    }
}
