//! Builds synthetic histories that resemble recorded ones.

use std::collections::BTreeMap;

use crate::history::{
    Claim, ClusterView, NOT_RETURNED, NodeView, ObservedTask, Operation, OperationKind, Outcome,
    Request, Response, RoundPhase, TaskSpec, Totals, WorkerOperation,
};

pub const QUEUE: &str = "queue";
const LEASE_S: i64 = 2;
const NS_PER_S: i64 = 1_000_000_000;
/// The time between two starts or ends of calls: a claim after another one outlasts a lease.
const STEP_US: u64 = 700_000;

/// A history that is being written.
#[derive(Default)]
pub struct HistoryBuilder {
    operations: Vec<Operation>,
    place: usize,
}

impl HistoryBuilder {
    fn tick(&mut self) -> (usize, u64) {
        self.place += 1;
        (self.place, self.place as u64 * STEP_US)
    }

    /// Starts a call.
    pub fn invoke(&mut self, call: u64, request: Request) {
        let (invoked, at_us) = self.tick();
        self.operations.push(Operation {
            call,
            client: "client".into(),
            node: 1,
            key: None,
            at_us,
            end_us: at_us,
            invoked,
            returned: NOT_RETURNED,
            request,
            outcome: Outcome::Unknown("no response".into()),
        });
    }

    /// Ends it with this outcome.
    pub fn end(&mut self, call: u64, outcome: Outcome) {
        let (place, at_us) = self.tick();
        let operation = self.operations.iter_mut().find(|one| one.call == call);
        if let Some(operation) = operation {
            operation.end_us = at_us;
            if outcome.is_known() {
                operation.returned = place;
            }
            operation.outcome = outcome;
        }
    }

    /// Ends it with this task.
    pub fn end_with_task(&mut self, call: u64, task: Option<ObservedTask>) {
        self.end(call, Outcome::Ok(task_response(task, None)));
    }

    /// A call without others between its start and its end.
    pub fn ok(&mut self, call: u64, request: Request, answer: Response) {
        self.invoke(call, request);
        self.end(call, Outcome::Ok(answer));
    }

    /// The same about a task.
    pub fn ok_task(&mut self, call: u64, request: Request, task: Option<ObservedTask>) {
        self.ok_chained(call, request, task, None);
    }

    /// A completion that submits another task.
    pub fn ok_chained(
        &mut self,
        call: u64,
        request: Request,
        task: Option<ObservedTask>,
        next: Option<ObservedTask>,
    ) {
        self.ok(call, request, task_response(task, next));
    }

    /// A call that was refused because of its attempt.
    pub fn fenced(&mut self, call: u64, request: Request) {
        self.invoke(call, request);
        self.end(call, Outcome::Fenced("another attempt".into()));
    }

    /// A call that failed.
    pub fn failed(&mut self, call: u64, request: Request) {
        self.invoke(call, request);
        self.end(call, Outcome::Fail("nothing was done".into()));
    }

    /// A call with an unknown outcome.
    pub fn unknown(&mut self, call: u64, request: Request) {
        self.invoke(call, request);
        self.end(call, Outcome::Unknown("timed out".into()));
    }

    /// Gives the last call a key.
    pub fn set_key(&mut self, key: &str) {
        if let Some(last) = self.operations.last_mut() {
            last.key = Some(key.into());
        }
    }

    pub fn totals(&mut self, call: u64, [live, submitted, archived]: [i64; 3]) {
        let totals = Totals {
            live,
            submitted,
            archived,
        };
        let when = RoundPhase::End;
        self.ok(call, Request::Totals { when }, Response::Totals(totals));
    }

    pub fn state_counts(&mut self, call: u64, states: &[(&str, i64)]) {
        let states: BTreeMap<String, i64> = states
            .iter()
            .map(|(state, number)| ((*state).to_owned(), *number))
            .collect();
        let count = states.values().sum();
        let queue = QUEUE.to_owned();
        self.ok(
            call,
            Request::States { queue },
            Response::States { count, states },
        );
    }

    pub fn list(&mut self, call: u64, tasks: impl IntoIterator<Item = Option<ObservedTask>>) {
        let tasks = tasks.into_iter().flatten().collect();
        let queue = QUEUE.to_owned();
        self.ok(call, Request::List { queue }, Response::List { tasks });
    }

    pub fn status(&mut self, call: u64, term: u64, leader: u64, nodes: &[(u64, u64, &str)]) {
        let nodes = nodes.iter().map(|(id, applied, hash)| NodeView {
            id: *id,
            applied: *applied,
            hash: (*hash).to_owned(),
        });
        let view = ClusterView {
            leader,
            term,
            cluster_id: "cluster".into(),
            nodes: nodes.collect(),
        };
        self.ok(call, Request::Status, Response::Status(view));
    }

    /// The history.
    pub fn build(self) -> Vec<Operation> {
        self.operations
    }
}

fn task_response(task: Option<ObservedTask>, next: Option<ObservedTask>) -> Response {
    let [task, next] = [task, next].map(|task| task.map(Box::new));
    Response::Task { task, next }
}

/// When a task was submitted; the tasks of planted bugs come after the correct ones.
fn submit_time_ns(name: &str) -> i64 {
    let seconds = match name {
        "a" => 1,
        "b" => 3,
        "c" => 6,
        "d" => 11,
        "f" => 21,
        _ => 20,
    };
    seconds * NS_PER_S
}

/// `urgent` has the highest priority.
fn priority(name: &str) -> i64 {
    i64::from(name == "urgent")
}

pub fn task_spec(name: &str) -> TaskSpec {
    TaskSpec {
        queue: QUEUE.into(),
        uuid: name.into(),
        payload: format!("payload of {name}"),
        priority: priority(name),
        lease_s: LEASE_S,
        ..TaskSpec::default()
    }
}

/// Without a uuid: only its key distinguishes a retry from another submit.
pub fn submit_without_uuid(name: &str) -> Request {
    Request::Submit(TaskSpec {
        uuid: String::new(),
        ..task_spec(name)
    })
}

pub fn submit(name: &str) -> Request {
    Request::Submit(task_spec(name))
}

pub fn claim() -> Request {
    Request::Claim(Claim {
        queue: QUEUE.into(),
        state: "submitted".into(),
        worker: "client".into(),
        ..Claim::default()
    })
}

pub fn worker_operation(name: &str, attempt: i64, deed: OperationKind) -> Request {
    Request::Act(WorkerOperation {
        queue: QUEUE.into(),
        uuid: name.into(),
        attempt,
        state: "submitted-working".into(),
        result: None,
        report: None,
        handler: None,
        effect: None,
        deed,
    })
}

pub fn complete(name: &str, attempt: i64, next: Option<&str>) -> Request {
    let next = next.map(task_spec);
    worker_operation(name, attempt, OperationKind::Complete { next })
}

pub fn get(name: &str) -> Request {
    Request::Get { uuid: name.into() }
}

/// The task after this many claims; it last changed at this second.
pub fn task_at(name: &str, attempt: i64, second: i64) -> Option<ObservedTask> {
    let held = leased_task(name, attempt, second);
    match attempt {
        0 => waiting_task(name, 0, second),
        _ => held,
    }
}

/// The task while a worker holds it.
pub fn leased_task(name: &str, attempt: i64, second: i64) -> Option<ObservedTask> {
    Some(ObservedTask {
        uuid: name.into(),
        queue: QUEUE.into(),
        payload: format!("payload of {name}"),
        state: "submitted-working".into(),
        auto_target_state: "submitted".into(),
        attempt,
        priority: priority(name),
        submit_time_ns: submit_time_ns(name),
        update_time_ns: second * NS_PER_S,
        timeout_s: LEASE_S,
        ..ObservedTask::default()
    })
}

/// The waiting task, after this many claims.
pub fn waiting_task(name: &str, attempt: i64, second: i64) -> Option<ObservedTask> {
    leased_task(name, attempt, second).map(|task| ObservedTask {
        state: "submitted".into(),
        auto_target_state: "submitted-working".into(),
        timeout_s: 0,
        ..task
    })
}

/// The archived task.
pub fn completed_task(name: &str, attempt: i64, second: i64) -> Option<ObservedTask> {
    leased_task(name, attempt, second).map(|task| ObservedTask {
        payload: String::new(),
        state: "completed".into(),
        auto_target_state: "completed".into(),
        is_archived: true,
        ..task
    })
}

/// Four tasks, one from a completion and one with a key; expired leases, a late holder, and calls without an answer.
pub fn valid_history() -> HistoryBuilder {
    let mut script = HistoryBuilder::default();
    script.ok_task(1, submit("a"), task_at("a", 0, 1));
    script.unknown(2, submit("b"));
    script.ok_task(3, claim(), task_at("a", 1, 2));
    script.ok_task(4, claim(), task_at("a", 2, 5));
    script.fenced(5, complete("a", 1, Some("never")));
    script.unknown(6, claim());
    script.ok_chained(
        7,
        complete("a", 2, Some("c")),
        completed_task("a", 2, 6),
        task_at("c", 0, 6),
    );
    script.ok_task(8, complete("a", 2, Some("neither")), None);
    script.ok_task(9, get("b"), task_at("b", 1, 6));
    script.ok_task(10, claim(), task_at("c", 1, 7));
    script.unknown(11, complete("c", 1, None));
    script.ok_task(12, claim(), task_at("b", 2, 9));
    script.ok_task(13, complete("b", 2, None), completed_task("b", 2, 10));
    script.unknown(14, submit_without_uuid("d"));
    script.set_key("key");
    script.ok_task(15, submit_without_uuid("d"), task_at("d", 0, 11));
    script.set_key("key");
    script.state_counts(16, &[("submitted", 1)]);
    script.ok_task(17, claim(), task_at("d", 1, 12));
    script.ok_task(18, complete("d", 1, None), completed_task("d", 1, 13));
    script.set_key("another");
    script.totals(19, [0, 4, 4]);
    let ends = [("a", 2, 6), ("b", 2, 10), ("c", 1, 8), ("d", 1, 13)];
    let ends = ends.map(|(name, attempt, second)| completed_task(name, attempt, second));
    script.list(20, ends.clone());
    for (call, end) in (21..).zip(ends) {
        let name = end.as_ref().map(|end| end.uuid.clone());
        script.ok_task(call, get(&name.unwrap_or_default()), end);
    }
    script.status(30, 2, 1, &[(1, 90, "aa"), (2, 89, "bb"), (3, 90, "aa")]);
    script
}
