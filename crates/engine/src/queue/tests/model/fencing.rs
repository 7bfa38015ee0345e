//! The model of the preconditions that cluster version 11 added.

use super::{Entry, Model, ModelResponse, Row};
use crate::proto::durable::{Target, Update};

type Found = Result<Option<usize>, ModelResponse>;

fn without_target(update: &Update) -> Update {
    Update {
        target: None,
        ..update.clone()
    }
}

impl Entry {
    pub fn last_working_state(&self) -> Option<&String> {
        let claim = self.history.iter().rfind(|moment| moment.1 == "claimed");
        claim.map(|moment| &moment.3)
    }

    fn has_only_expired(&self) -> bool {
        let last = self.history.last().unwrap();
        last.1 == "timed_out" && Some(&last.2) == self.last_working_state()
    }
}

impl Model {
    /// Whether a timeout runs while the task waits.
    pub fn times_out_waiting(&self, row: &Row) -> bool {
        match self.version >= 11 {
            true => row.target == "dead",
            false => !row.is_for_workers(),
        }
    }

    fn lacks_lease(&self, at: usize, target: Option<&Target>) -> bool {
        let is_fenced = |it: &Target| it.attempt > 0 && it.current_state.is_empty();
        self.version >= 11 && target.is_some_and(is_fenced) && !self.tasks[at].row.is_held()
    }

    fn lease_ended(&self, at: usize) -> Found {
        let row = &self.tasks[at].row;
        Err(ModelResponse::LeaseEnded(row.uuid, row.attempt))
    }

    pub fn find_for_outcome(&self, target: Option<&Target>) -> Found {
        match self.find(target)? {
            Some(at) if self.lacks_lease(at, target) && !self.tasks[at].has_only_expired() => {
                self.lease_ended(at)
            }
            found => Ok(found),
        }
    }

    pub fn find_for_update(&self, update: &Update) -> Found {
        let target = update.target.as_ref();
        let found = self.find(target)?;
        let Some(at) = found.filter(|at| self.lacks_lease(*at, target)) else {
            return Ok(found);
        };
        let entry = &self.tasks[at];
        if entry.has_only_expired() && entry.last_working_state() != Some(&update.new_state) {
            return Ok(found);
        }
        let this = (entry.row.attempt, without_target(update));
        match self.moves.get(&entry.row.uuid) == Some(&this) {
            true => Err(ModelResponse::Task(Some(entry.row.clone()))),
            false => self.lease_ended(at),
        }
    }

    pub fn note_move(&mut self, at: usize, update: &Update) {
        if self.lacks_lease(at, update.target.as_ref()) {
            let row = &self.tasks[at].row;
            let this = (row.attempt, without_target(update));
            self.moves.insert(row.uuid, this);
        }
    }

    pub fn cancel(&mut self, target: Option<&Target>) -> ModelResponse {
        match self.find(target) {
            Ok(Some(at)) => ModelResponse::Task(Some(self.archive(at, "canceled"))),
            Ok(None) => ModelResponse::Task(self.ended_before(target, "canceled")),
            Err(ModelResponse::Mismatch(..)) if self.names_stage(target.unwrap()) => {
                ModelResponse::Task(None)
            }
            Err(refused) => refused,
        }
    }

    fn names_stage(&self, target: &Target) -> bool {
        let in_any_state = Target {
            current_state: String::new(),
            ..target.clone()
        };
        let Ok(Some(at)) = self.find(Some(&in_any_state)) else {
            return false;
        };
        let Entry { row, stage, .. } = &self.tasks[at];
        (row.is_held() || row.is_dead()) && *stage == target.current_state
    }
}
