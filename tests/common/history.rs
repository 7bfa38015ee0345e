//! Records client requests and responses, and checks that one server state explains them all.
//!
//! A call without a response may or may not have taken effect. Every acknowledged change must be present exactly once.

use std::collections::{BTreeMap, BTreeSet};

use corndogs::proto::v1alpha1::Task;

/// The answer to a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallOutcome {
    Done,
    /// It changed nothing.
    Nothing,
    /// An error that says that nothing was done.
    Refused,
    Unknown,
}

/// One call of one client. Payloads never change, so they name the tasks.
#[derive(Debug, Clone)]
pub enum Event {
    Submit {
        id: String,
        uuid: Option<String>,
        told: CallOutcome,
        client_uuid: bool,
    },
    Claim {
        task: Task,
    },
    /// This worker may have claimed some task.
    ClaimUnknown {
        worker: String,
    },
    /// `next` is the task that is submitted with the completion.
    Complete {
        task: Task,
        next: Option<String>,
        told: CallOutcome,
    },
}

/// The payload of a task, which names it.
pub fn id_of(task: &Task) -> String {
    String::from_utf8(task.payload.to_vec()).unwrap()
}

/// All that happened, over all restarts.
#[derive(Default)]
pub struct History {
    /// The uuids that are known, by id.
    pub submitted: BTreeMap<String, Option<String>>,
    pub maybe_submitted: BTreeSet<String>,
    /// The lease of each uuid, and the client that got it.
    pub leases: BTreeMap<String, Task>,
    /// How many claims of each worker have an unknown outcome.
    pub unknown_claims: BTreeMap<String, usize>,
    /// Ids of tasks that must not exist.
    pub refused: BTreeSet<String>,
    /// Ids by uuid.
    pub completed: BTreeMap<String, String>,
}

impl History {
    /// Adds one client's calls, and compares their answers with those of the others.
    pub fn add(&mut self, event: &Event) {
        match event {
            Event::Submit {
                id,
                uuid,
                told: CallOutcome::Done,
                ..
            } => {
                let twice = self.submitted.insert(id.clone(), uuid.clone());
                assert_eq!(twice, None, "{id} was submitted twice");
                self.maybe_submitted.remove(id);
            }
            Event::Submit {
                id,
                told: CallOutcome::Refused,
                ..
            } => drop(self.refused.insert(id.clone())),
            Event::Submit { id, .. } => drop(self.maybe_submitted.insert(id.clone())),
            Event::Claim { task } => self.claim(task),
            Event::ClaimUnknown { worker } => {
                *self.unknown_claims.entry(worker.clone()).or_default() += 1;
            }
            Event::Complete { task, next, told } => self.complete(task, next.as_ref(), *told),
        }
    }

    fn claim(&mut self, task: &Task) {
        let id = id_of(task);
        self.assert_known(&id, "claimed");
        // No timeout runs, so no two claims of a task are received. `check_drained` counts the unreceived ones.
        if let Some(other) = self.leases.insert(task.uuid.clone(), task.clone()) {
            panic!(
                "two workers hold {id}: {} and {}",
                other.worker, task.worker
            );
        }
    }

    fn complete(&mut self, task: &Task, next: Option<&String>, told: CallOutcome) {
        match told {
            CallOutcome::Done => {
                let twice = self.completed.insert(task.uuid.clone(), id_of(task));
                assert_eq!(twice, None, "completed twice: {task:?}");
                if let Some(next) = next {
                    self.submitted.insert(next.clone(), None);
                    self.maybe_submitted.remove(next);
                }
            }
            CallOutcome::Nothing => panic!("the holder's completion found nothing: {task:?}"),
            CallOutcome::Refused => self.refused.extend(next.cloned()),
            CallOutcome::Unknown => self.maybe_submitted.extend(next.cloned()),
        }
    }

    fn is_known(&self, id: &String) -> bool {
        self.submitted.contains_key(id) || self.maybe_submitted.contains(id)
    }

    /// An id may be on the server only if somebody submitted it.
    fn assert_known(&self, id: &String, what: &str) {
        assert!(
            !self.refused.contains(id),
            "{id} was {what}, but \"nothing was done\" was the answer to its submit"
        );
        assert!(self.is_known(id), "{id} was {what} but never submitted");
    }

    /// Checks a task that a client knows against the server's final state.
    pub fn check(&self, uuid: &str, found: Option<&Task>) {
        let Some(found) = found else {
            panic!("{uuid} was acknowledged and is lost")
        };
        if self.completed.contains_key(uuid) {
            assert_eq!(found.current_state, "completed", "{found:?}");
            return;
        }
        match self.leases.get(uuid) {
            Some(lease) => assert_eq!(found, lease, "a lease was lost"),
            None if found.attempt == 0 => assert_eq!(found.current_state, "submitted", "{found:?}"),
            None => {
                // The server undoes a claim if it notices that the caller has gone.
                let state = found.current_state.as_str();
                assert!(
                    matches!(state, "submitted-working" | "submitted"),
                    "{found:?}"
                );
                let claims = self.unknown_claims.get(&found.worker);
                assert!(claims.is_some(), "nobody claimed {found:?}");
            }
        }
    }

    /// Checks the end; `drained` has all tasks that were still live, by id.
    pub fn check_drained(&self, drained: &[Task]) {
        let mut seen = BTreeSet::new();
        let ends = self
            .completed
            .values()
            .cloned()
            .chain(drained.iter().map(id_of));
        for id in ends {
            self.assert_known(&id, "delivered");
            assert!(seen.insert(id.clone()), "{id} was delivered twice");
        }
        for id in self.submitted.keys() {
            assert!(seen.contains(id), "{id} was acknowledged and is lost");
        }
        // Each attempt that no client received needs its own claim with an unknown outcome.
        let received = |task: &Task| self.leases.get(&task.uuid).map_or(0, |lease| lease.attempt);
        let before_leases = self.leases.values().map(|lease| lease.attempt - 1);
        let before_drain = drained.iter().map(|task| task.attempt - 1 - received(task));
        let holderless = before_leases.chain(before_drain);
        let holderless: usize = holderless
            .map(|count| usize::try_from(count).expect("an attempt was repeated"))
            .sum();
        let unknown = self.unknown_claims.values().sum();
        assert!(
            holderless <= unknown,
            "{holderless} claimed by nobody, {unknown} unknown"
        );
    }
}
