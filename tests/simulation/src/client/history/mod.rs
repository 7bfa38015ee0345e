//! Records the responses that clients received, and checks their consistency.

pub(super) mod backlog;
pub(super) mod handlers;
pub(super) mod joins;
pub(super) mod keyed_limits;
pub(super) mod messages;
pub(super) mod sagas;
pub(super) mod steps;
pub(super) mod unique_keys;

use std::cell::RefCell;
use std::collections::BTreeMap;

use corndogs_protocol::proto::v1alpha1::{GetTaskResponse, ListedTask, Task};

use crate::payload;
use crate::world::with_world;
use joins::JoinHistory;
use keyed_limits::LimitHistory;
use messages::MessageHistory;
use sagas::SagaHistory;
use steps::StepHistory;
use unique_keys::ReplaceHistory;

/// The length of leases. Simulated monotonic clocks are exact, so no lease may end earlier.
pub(super) const LEASE_S: i64 = 1;
/// The metadata key for a task's name.
pub(super) const NAME_KEY: &str = "name";

/// The answers that all clients got, by task.
#[derive(Default)]
pub struct ClientHistory {
    /// Tasks that were submitted, and whether that was acknowledged.
    pub submits: BTreeMap<String, bool>,
    /// Leases by task and attempt: who got the answer first, when it asked, and when it was answered.
    pub(super) leases: BTreeMap<(String, i64), Lease>,
    /// When the release of a lease was requested, by task and attempt.
    releases: BTreeMap<(String, i64), u64>,
    /// Tasks whose completion was acknowledged, with attempt and time.
    pub(super) completed: BTreeMap<String, (i64, u64)>,
    /// The names of tasks whose uuid the server chose, and whether the submit was acknowledged.
    pub(super) names: BTreeMap<String, bool>,
    /// Tasks that a read has shown as expired, and when.
    pub(super) expired: BTreeMap<String, u64>,
    pub(super) newest: ReplaceHistory,
    pub(super) handlers: handlers::HandlerHistory,
    pub(super) backlog: backlog::BacklogHistory,
    pub(super) joined: JoinHistory,
    pub(super) limited: LimitHistory,
    pub(super) steps: StepHistory,
    pub(super) messages: MessageHistory,
    pub(super) sagas: SagaHistory,
    /// Acknowledged tasks, the newest last.
    pub(super) acknowledged: Vec<String>,
}

pub(super) struct Lease {
    pub holder: String,
    pub asked_ms: u64,
    pub told_ms: u64,
}

thread_local! {
    static TOLD: RefCell<ClientHistory> = RefCell::new(ClientHistory::default());
}

/// Runs a function on the recorded answers.
pub fn with_history<T>(look: impl FnOnce(&mut ClientHistory) -> T) -> T {
    TOLD.with_borrow_mut(look)
}

pub(super) fn now_ms() -> u64 {
    with_world(|world| world.now_ms)
}

pub(super) fn report_violation(what: String) {
    with_world(|world| world.record_violation(what));
}

impl ClientHistory {
    pub(super) fn record_lease(&mut self, task: &Task, lease: Lease) {
        check_payload(task);
        let uuid = &task.uuid;
        if !self.was_submitted(task) {
            report_violation(format!("{uuid} was claimed, but never submitted"));
        }
        self.joined
            .record_claim(task, lease.asked_ms, lease.told_ms);
        self.limited
            .record_claim(task, lease.asked_ms, lease.told_ms);
        let key = (uuid.clone(), task.attempt);
        let earlier = self.leases.range(..key.clone()).next_back();
        let later = self.leases.range((uuid.clone(), task.attempt + 1)..).next();
        if let Some(((known, attempt), earlier)) = earlier
            && known == uuid
        {
            self.check_lease(uuid, (*attempt, earlier), (task.attempt, &lease));
        }
        if let Some(((known, attempt), later)) = later
            && known == uuid
        {
            self.check_lease(uuid, (task.attempt, &lease), (*attempt, later));
        }
        if self
            .expired
            .get(uuid)
            .is_some_and(|at_ms| lease.asked_ms > *at_ms)
        {
            report_violation(format!("{uuid} was leased after it had expired"));
        }
        // A retry gets the first answer, however late.
        if let Some((attempt, told_ms)) = self.completed.get(uuid)
            && (task.attempt > *attempt || lease.asked_ms > *told_ms)
        {
            report_violation(format!(
                "{uuid} was completed by attempt {attempt} at {told_ms} ms, but leased as attempt {}",
                task.attempt
            ));
        }
        let holder = lease.holder.clone();
        if let Some(other) = self.leases.insert(key, lease) {
            report_violation(format!(
                "attempt {} of {uuid} is held by {holder} and {}",
                task.attempt, other.holder
            ));
        }
    }

    /// Checks that no lease ended early, whatever the wall clocks showed.
    fn check_lease(&self, uuid: &str, earlier: (i64, &Lease), later: (i64, &Lease)) {
        let shortest_ms = LEASE_S as u64 * 1000;
        let (first, second) = (earlier.1.asked_ms, later.1.told_ms);
        let released_ms = self.releases.get(&(uuid.to_owned(), earlier.0));
        let ends_ms = (first + shortest_ms).min(*released_ms.unwrap_or(&u64::MAX));
        // Simulated time has whole milliseconds.
        if second + 2 < ends_ms {
            report_violation(format!(
                "{uuid} was leased as {} at {first} ms or later, and as {} at {second} ms or earlier",
                earlier.0, later.0
            ));
        }
    }

    pub(super) fn record_possible_release(&mut self, task: &Task, has_begun: bool) {
        self.releases
            .insert((task.uuid.clone(), task.attempt), now_ms());
        self.limited
            .record_possible_end(task, (!has_begun).then_some(0));
        if let Some(hold) = self
            .limited
            .holds
            .get_mut(&(task.uuid.clone(), task.attempt))
        {
            hold.is_refunded |= !has_begun;
        }
    }

    pub(super) fn record_completion(&mut self, task: &Task, asked_ms: u64) {
        let later = (task.uuid.clone(), task.attempt + 1)..=(task.uuid.clone(), i64::MAX);
        for ((uuid, attempt), lease) in self.leases.range(later) {
            if lease.told_ms < asked_ms {
                report_violation(format!(
                    "{uuid} was completed by attempt {} at {asked_ms} ms or later, but attempt {attempt} held it at {} ms",
                    task.attempt, lease.told_ms
                ));
            }
        }
        let done = (task.attempt, now_ms());
        if let Some((other, _)) = self.completed.insert(task.uuid.clone(), done) {
            report_violation(format!(
                "{} was completed by attempts {other} and {}",
                task.uuid, task.attempt
            ));
        }
    }

    /// Whether somebody submitted the task.
    fn was_submitted(&self, task: &Task) -> bool {
        let name = task.metadata.get(NAME_KEY);
        self.submits.contains_key(&task.uuid)
            || name.is_some_and(|name| self.names.contains_key(name))
    }

    /// Checks the final state.
    pub fn check_final_state(&self, tasks: &[ListedTask]) {
        joins::check_final_state(tasks);
        self.handlers.check(tasks);
        self.limited.check();
        self.messages.check();
        self.sagas.check(tasks);
        let mut named: BTreeMap<(&str, bool), &str> = BTreeMap::new();
        let mut found: BTreeMap<&str, bool> = BTreeMap::new();
        for listed in tasks {
            let Some(task) = &listed.task else { continue };
            check_payload(task);
            if found.insert(&task.uuid, listed.is_archived).is_some() {
                report_violation(format!("{} exists twice", task.uuid));
            }
            if !self.was_submitted(task) {
                report_violation(format!("{} exists, but was never submitted", task.uuid));
            }
            let name = task.metadata.get(NAME_KEY).map_or("", String::as_str);
            let is_rerun = task.metadata.contains_key("corndogs.rerun_of");
            if let Some(other) = named.insert((name, is_rerun), &task.uuid) {
                report_violation(format!(
                    "{name} was submitted once, but exists as both {other} and {}",
                    task.uuid
                ));
            }
        }
        for (uuid, is_known) in &self.submits {
            match found.get(uuid.as_str()) {
                None if *is_known => report_violation(format!("{uuid} was submitted, but is lost")),
                Some(false) if self.completed.contains_key(uuid) => {
                    report_violation(format!(
                        "{uuid} was completed, but is still live at the end"
                    ));
                }
                _ => {}
            }
        }
    }
}

/// Checks that a task has the payload of its submit, or of any submit if a newer one may have replaced it.
pub(super) fn check_payload(task: &Task) {
    let name = task.metadata.get(NAME_KEY).map(String::as_str);
    check_payload_name(task, name.filter(|_| task.queue != unique_keys::QUEUE));
}

/// Checks that a payload is intact, and has the expected name if there is one. Finished tasks have no payload.
pub(super) fn check_payload_name(task: &Task, expected: Option<&str>) {
    let is_finished = ["completed", "canceled", "expired"].contains(&task.current_state.as_str());
    let found = payload::name_of(&task.payload);
    let is_valid = match found {
        Some(_) => expected.is_none() || found == expected,
        None => is_finished && task.payload.is_empty(),
    };
    if !is_valid {
        let (uuid, bytes) = (&task.uuid, task.payload.len());
        report_violation(format!(
            "{uuid} has a wrong payload of {bytes} bytes: {found:?}, expected {expected:?}"
        ));
    }
}

/// What the worker of an attempt says that came of its task.
pub(super) fn expected_result(uuid: &str, attempt: i64) -> String {
    payload::expand(&format!("{uuid} by {attempt}"))
}

/// Checks what a node says of a task that was submitted, and was completed by this attempt, if by any.
pub(super) fn check_read(
    uuid: &str,
    at: &str,
    completed_by: Option<i64>,
    answer: &GetTaskResponse,
) {
    let Some(task) = &answer.task else {
        return report_violation(format!("{uuid} was submitted, but is not found at {at}"));
    };
    check_payload(task);
    if task.current_state == "expired" {
        with_history(|told| {
            let first = told.expired.entry(uuid.to_owned());
            first.or_insert_with(now_ms);
        });
    }
    let Some(attempt) = completed_by else { return };
    if !answer.is_archived {
        report_violation(format!("{uuid} was completed, but is still live at {at}"));
    }
    let expected = task.keep_result.then(|| expected_result(uuid, attempt));
    let result = answer.result.as_deref().map(String::from_utf8_lossy);
    if result.as_deref() != expected.as_deref() {
        report_violation(format!(
            "{uuid} has the result {result:?} at {at}, expected {expected:?}"
        ));
    }
}

/// Checks that a release used no attempt, and kept the task's priority.
pub(super) fn check_release(claimed: &Task, has_begun: bool, released: &Task) {
    let has_expired = !has_begun && claimed.start_by > 0 && released.current_state == "expired";
    let kept = |task: &Task| (task.attempt, task.failed_attempts, task.priority);
    if kept(released) != kept(claimed)
        || !(has_expired || released.current_state == claimed.auto_target_state)
    {
        report_violation(format!("{} was released as {released:?}", claimed.uuid));
    }
}
