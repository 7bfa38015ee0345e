//! The calls of a user who has only the plain API, as commands with the defaults that the API fills in.

use std::sync::Arc;

use crate::now::Now;
use crate::proto::durable::{self, bulk::Act, command::Kind};
use crate::queue::tests::{bytes_of, command, submit};
use crate::queue::{Outcome, apply};
use crate::store::rows::{Position, Task};
use crate::store::{MemoryStore, View};

/// The states from which the user's workers claim.
const STAGES: [&str; 5] = ["new", "paid", "retry", "review", "invoice"];
const LEASE_S: i64 = 60;

/// An empty state is omitted from the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Call {
    /// With an `auto_target_state` and a timeout.
    Submit(&'static str, i64),
    /// With an `override_current_state` and an `override_auto_target_state`.
    Claim(&'static str, &'static str),
    ClaimDead(&'static str),
    Checkpoint(Style),
    Heartbeat(Style),
    /// With a `new_state` and an `auto_target_state`.
    Update(&'static str, &'static str),
    /// With a `retry_after`.
    Fail(i64),
    Release,
    /// With the next task's `auto_target_state`.
    CompleteWithNext(&'static str),
    TimePasses,
    Requeue,
    RequeueTo(&'static str),
    OperatorMoves(&'static str),
    OperatorSetsPriority,
    OperatorSetsTimeout,
    /// Enough changes of the priority to push all earlier transitions out of the history.
    LongHistory,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Style {
    WithAttempt,
    /// As in the original protocol.
    WithoutAttempt,
    /// Repeats both states of the claim's response.
    BothStates,
    /// `UpdateTasks`, as the command line sends it.
    Bulk,
}

pub const SUBMITS: [Call; 4] = [
    Call::Submit("", 0),
    Call::Submit("charging", 0),
    Call::Submit("charging", 5),
    Call::Submit("dead", 5),
];

pub const CALLS: [Call; 28] = [
    Call::Claim("", ""),
    Call::Claim("busy", ""),
    Call::Claim("", "retry"),
    Call::Claim("", "dead"),
    Call::ClaimDead(""),
    Call::ClaimDead("inspecting"),
    Call::Checkpoint(Style::WithAttempt),
    Call::Checkpoint(Style::WithoutAttempt),
    Call::Checkpoint(Style::BothStates),
    Call::Checkpoint(Style::Bulk),
    Call::Heartbeat(Style::WithAttempt),
    Call::Heartbeat(Style::WithoutAttempt),
    Call::Update("paid", ""),
    Call::Update("paid", "shipping"),
    Call::Update("dead", ""),
    Call::Update("review", ""),
    Call::Fail(0),
    Call::Fail(-1),
    Call::Release,
    Call::CompleteWithNext("invoicing"),
    Call::TimePasses,
    Call::Requeue,
    Call::RequeueTo("review"),
    Call::RequeueTo("dead"),
    Call::OperatorMoves("review"),
    Call::OperatorMoves("dead"),
    Call::OperatorSetsPriority,
    Call::OperatorSetsTimeout,
];

/// A server with one live task, and what its user knows.
#[derive(Clone)]
pub struct User {
    store: MemoryStore,
    now_s: i64,
    /// The response to the last claim. Its lease may have ended.
    claimed: Option<Arc<Task>>,
    /// The state and the `auto_target_state` with which the worker of that claim has moved the task.
    moved_to: Option<(&'static str, &'static str)>,
    /// The stage that the user last named.
    pub stage: &'static str,
    /// Whether the user has given the waiting task a timeout, which may move it.
    pub has_expiry: bool,
    /// The stage of the last claim, or the state in which the task waited if that was later.
    pub waited_in: String,
}

/// Two users in the same situation make the same requests and get the same responses.
#[derive(PartialEq, Eq, Hash)]
pub struct Situation {
    state_hash: u64,
    index: u64,
    next_seq: u64,
    now_s: i64,
    claimed_hash: Option<u64>,
    moved_to: Option<(&'static str, &'static str)>,
    stage: &'static str,
    has_expiry: bool,
    waited_in: String,
}

impl User {
    pub fn new(version: u32) -> Self {
        let mut user = Self {
            store: MemoryStore::new(),
            now_s: 1,
            claimed: None,
            moved_to: None,
            stage: "new",
            has_expiry: false,
            waited_in: String::new(),
        };
        user.propose(Kind::RaiseVersion(durable::RaiseVersion {
            version,
            ..Default::default()
        }));
        user
    }

    pub fn task(&self) -> &Arc<Task> {
        self.store.live_tasks().next().unwrap()
    }

    pub fn situation(&self) -> Situation {
        let Self {
            store,
            now_s,
            claimed,
            moved_to,
            stage,
            has_expiry,
            waited_in,
        } = self;
        Situation {
            state_hash: store.header().state_hash,
            index: store.header().position.index,
            next_seq: store.header().next_seq,
            now_s: *now_s,
            claimed_hash: claimed.as_deref().map(Task::hash),
            moved_to: *moved_to,
            stage,
            has_expiry: *has_expiry,
            waited_in: waited_in.clone(),
        }
    }

    /// Makes a call, and returns whether it changed the task.
    pub fn perform(&mut self, call: Call) -> bool {
        let Some(kind) = self.command_for(call) else {
            return false;
        };
        let before = self.store.live_tasks().next().cloned();
        if let Call::LongHistory = call {
            (0..128).for_each(|_| drop(self.propose(kind.clone())));
        }
        let outcome = self.propose(kind);
        let after = self.task().clone();
        if !after.is_in_flight() && !after.is_dead() {
            self.waited_in = after.current_state.to_string();
        }
        let has_changed = before.as_ref() != Some(&after);
        if let (Call::Update(state, working), Outcome::Task(Some(_))) = (call, outcome) {
            // The retry of a move succeeds too, but must not undo what has happened since.
            if self.moved_to == Some((state, working)) {
                assert!(!has_changed, "{call:?} was applied twice");
            } else {
                assert!(has_changed, "{call:?} was taken for a retry");
                assert_eq!(&*after.current_state, state, "{call:?} succeeded");
                self.moved_to = (!after.is_in_flight()).then_some((state, working));
            }
        }
        let was_held = before.is_some_and(|task| task.is_in_flight());
        if was_held && let Call::Checkpoint(_) | Call::Heartbeat(_) = call {
            assert!(has_changed && after.is_in_flight(), "{call:?} lost a lease");
        }
        if has_changed {
            self.note(call, after);
        }
        has_changed
    }

    fn note(&mut self, call: Call, task: Arc<Task>) {
        let named = match call {
            Call::Claim(_, state)
            | Call::Update(state, _)
            | Call::RequeueTo(state)
            | Call::OperatorMoves(state) => state,
            Call::CompleteWithNext(_) => "invoice",
            Call::Checkpoint(style) if !task.is_in_flight() => self.named_by_late_checkpoint(style),
            _ => "",
        };
        if let Some(stage) = STAGES.into_iter().find(|stage| *stage == named) {
            self.stage = stage;
        }
        match call {
            Call::Submit(_, timeout_s) => self.has_expiry = timeout_s > 0,
            Call::OperatorSetsTimeout => self.has_expiry = !task.is_in_flight(),
            Call::Claim(..) | Call::ClaimDead(_) => {
                (self.claimed, self.moved_to, self.has_expiry) = (Some(task), None, false);
            }
            Call::CompleteWithNext(_) => (self.claimed, self.has_expiry) = (None, false),
            _ => {}
        }
    }

    /// A task can be held under the name of a stage, or of `dead`. Its late checkpoint is then the same request as a move to
    /// that stage, or as a dead letter with a return state.
    fn named_by_late_checkpoint(&self, style: Style) -> &str {
        let claimed = self.claimed.as_ref().unwrap();
        match (&*claimed.current_state, style) {
            ("dead", Style::BothStates) => &claimed.auto_target_state,
            (state, _) => state,
        }
    }

    fn propose(&mut self, kind: Kind) -> Outcome {
        self.now_s += match kind {
            Kind::TimeOut(_) => 2 * LEASE_S,
            _ => 1,
        };
        let entry = durable::LogEntry {
            now: Some(Now::from_ns(self.now_s * 1_000_000_000)),
            commands: vec![command(kind)],
            ..Default::default()
        };
        let position = Position {
            index: self.store.header().position.index + 1,
            ..Position::default()
        };
        apply(&mut self.store, entry, position).unwrap().remove(0)
    }

    /// `None` for a worker's call before the first claim.
    fn command_for(&self, call: Call) -> Option<Kind> {
        let number = |value| Some(durable::Number { value });
        let change = |change| bulk(0, Act::Change(change));
        Some(match call {
            Call::Submit(working, timeout_s) => Kind::Submit(durable::Submit {
                timeout_s,
                ..new_task("order", self.stage, working)
            }),
            Call::Claim(working, back) => claim(self.stage, working, back),
            Call::ClaimDead(working) => claim("dead", working, ""),
            Call::TimePasses => Kind::TimeOut(Default::default()),
            Call::Requeue => self.requeue(durable::Requeue::default()),
            Call::RequeueTo(state) => self.requeue(durable::Requeue {
                new_state: state.into(),
                auto_target_state: or_derived("", state),
                ..Default::default()
            }),
            Call::OperatorMoves(state) => change(move_to(state)),
            Call::OperatorSetsPriority | Call::LongHistory => change(durable::Change {
                priority: number(7),
                ..Default::default()
            }),
            Call::OperatorSetsTimeout => change(durable::Change {
                timeout_s: number(LEASE_S),
                ..Default::default()
            }),
            _ => worker_command(call, self.claimed.as_ref()?),
        })
    }

    fn requeue(&self, requeue: durable::Requeue) -> Kind {
        let mut kind = bulk(0, Act::Requeue(requeue));
        if let Kind::Bulk(bulk) = &mut kind {
            bulk.filter.get_or_insert_default().uuids = vec![bytes_of(self.task().uuid)];
        }
        kind
    }
}

fn worker_command(call: Call, claimed: &Task) -> Kind {
    let target = |style| {
        Some(durable::Target {
            uuid: bytes_of(claimed.uuid),
            attempt: claimed.attempt * i64::from(style != Style::WithoutAttempt),
            ..Default::default()
        })
    };
    let update = |style, state: &str, working: &str| {
        Kind::Update(durable::Update {
            target: target(style),
            new_state: state.into(),
            auto_target_state: or_derived(working, state),
            times_out_waiting: !working.is_empty(),
            ..Default::default()
        })
    };
    let (state, with_attempt) = (&*claimed.current_state, target(Style::WithAttempt));
    match call {
        Call::Checkpoint(Style::Bulk) => bulk(claimed.attempt, Act::Change(move_to(state))),
        Call::Checkpoint(style @ Style::BothStates) => {
            update(style, state, &claimed.auto_target_state)
        }
        Call::Checkpoint(style) => update(style, state, ""),
        Call::Update(state, working) => update(Style::WithAttempt, state, working),
        Call::Heartbeat(style) => Kind::Extend(durable::Extend {
            target: target(style),
            timeout_s: LEASE_S,
            ..Default::default()
        }),
        Call::Fail(retry_after_s) => Kind::Fail(durable::Fail {
            target: with_attempt,
            retry_after_s,
            ..Default::default()
        }),
        Call::Release => Kind::Release(durable::Release {
            target: with_attempt,
            ..Default::default()
        }),
        Call::CompleteWithNext(working) => Kind::Complete(durable::Complete {
            target: with_attempt,
            next_task: Some(new_task(&format!("{}", claimed.seq), "invoice", working)),
            ..Default::default()
        }),
        other => unreachable!("{other:?} is not a worker's call"),
    }
}

fn or_derived(working: &str, state: &str) -> String {
    match working {
        "" => format!("{state}-working"),
        named => named.into(),
    }
}

fn new_task(name: &str, state: &str, working: &str) -> durable::Submit {
    durable::Submit {
        current_state: state.into(),
        auto_target_state: or_derived(working, state),
        times_out_waiting: !working.is_empty(),
        max_attempts: 2,
        ..submit(name)
    }
}

fn claim(state: &str, working: &str, back: &str) -> Kind {
    Kind::Claim(durable::Claim {
        queue: "default".into(),
        current_state: state.into(),
        override_current_state: working.into(),
        override_auto_target_state: back.into(),
        default_timeout_s: LEASE_S,
        ..Default::default()
    })
}

fn move_to(state: &str) -> durable::Change {
    durable::Change {
        new_state: state.into(),
        auto_target_state: or_derived("", state),
        ..Default::default()
    }
}

fn bulk(attempt: i64, act: Act) -> Kind {
    Kind::Bulk(durable::Bulk {
        filter: Some(durable::Filter {
            attempt,
            ..Default::default()
        }),
        include_in_flight: true,
        act: Some(act),
        ..Default::default()
    })
}
