//! The model of filters and bulk operations.

use uuid::Uuid;

use super::model::{Entry, Event, HistoryItem, Model};
use super::model_types::{ModelResponse, Row};
use crate::proto::durable::bulk::Act;
use crate::proto::durable::{Bulk, Filter};

impl Model {
    /// The live or archived tasks that match a filter, in the order of their uuids.
    pub fn fitting(&self, filter: &Filter, archived: bool) -> Vec<usize> {
        let fits = |row: &Row| {
            let name = |wanted: &str, name: &str| wanted.is_empty() || wanted == name;
            let before = |limit: i64, time: i64| limit == 0 || time < limit;
            let holds = |wanted: Option<bool>, holds: bool| wanted.unwrap_or(holds) == holds;
            let mut metadata = filter.metadata.iter();
            name(&filter.queue, &row.queue)
                && name(&filter.current_state, &row.state)
                && name(&filter.worker, &row.worker)
                && name(&filter.run, &row.run)
                && metadata.all(|(key, value)| row.metadata.get(key) == Some(value))
                && (row.submitted >= filter.submitted_from_ns
                    && row.updated >= filter.updated_from_ns)
                && before(filter.submitted_before_ns, row.submitted)
                && before(filter.updated_before_ns, row.updated)
                && holds(
                    filter.is_in_flight.as_ref().map(|one| one.holds),
                    row.is_held(),
                )
                && holds(filter.is_delayed.as_ref().map(|one| one.holds), row.delayed)
                && (filter.attempt == 0 || filter.attempt == row.attempt)
                && filter
                    .last_error
                    .as_ref()
                    .is_none_or(|wanted| *wanted == row.error)
                && (filter.uuids.is_empty() || is_named(filter, row.uuid))
        };
        let mut found: Vec<usize> = (0..self.tasks.len())
            .filter(|at| self.tasks[*at].archived.is_some() == archived)
            .filter(|at| fits(&self.tasks[*at].row))
            .collect();
        found.sort_by_key(|at| self.tasks[*at].row.uuid);
        found
    }

    /// Whether any task can match, according to the counts. If not, no task is scanned.
    pub fn may_match(&self, filter: &Filter) -> bool {
        let in_queue = |row: &Row| filter.queue.is_empty() || row.queue == filter.queue;
        let lives = |entry: &&Entry| entry.archived.is_none() && in_queue(&entry.row);
        let mut rows = self.tasks.iter().filter(lives).map(|entry| &entry.row);
        let by_queue = !filter.queue.is_empty();
        let wants_held = filter.is_in_flight.as_ref().is_some_and(|one| one.holds);
        let anything = rows.clone().next().is_some();
        let state = filter.current_state.is_empty()
            || rows.clone().any(|row| row.state == filter.current_state);
        let held = !wants_held || rows.any(|row| row.is_held());
        let live = self.tasks.iter().filter(|entry| entry.archived.is_none());
        let mut runs = live.map(|entry| &entry.row.run);
        let run = filter.run.is_empty() || runs.any(|run| *run == filter.run);
        run && anything && (!by_queue || (state && held))
    }

    pub fn bulk(&mut self, bulk: &Bulk) -> ModelResponse {
        let filter = bulk.filter.clone().unwrap_or_default();
        let next = self.submitted;
        let (after, before) = match &bulk.after {
            Some(after) => (
                Some(Uuid::from_slice(&after.uuid).unwrap()),
                if after.before_seq == 0 {
                    next
                } else {
                    after.before_seq
                },
            ),
            None => (None, next),
        };
        let limit = if bulk.limit == 0 {
            1000
        } else {
            bulk.limit as usize
        };
        let (mut matched, mut changed) = (bulk.already_matched, bulk.already_changed);
        let most = if bulk.max_tasks == 0 {
            u64::MAX
        } else {
            bulk.max_tasks.max(changed)
        };
        if !self.may_match(&filter) {
            return ModelResponse::Bulk(matched, changed, None, true);
        }
        let fitting = self.fitting(&filter, false);
        // Tasks that the filter lists by uuid are looked up without scanning others.
        let looks_at = |row: &Row| match filter.uuids.is_empty() {
            true => self.looks_at(&filter, row),
            false => is_named(&filter, row.uuid),
        };
        let mut all: Vec<(Uuid, usize)> = (0..self.tasks.len())
            .filter(|at| self.tasks[*at].archived.is_none())
            .filter(|at| looks_at(&self.tasks[*at].row))
            .map(|at| (self.tasks[at].row.uuid, at))
            .filter(|(uuid, _)| after.is_none_or(|after| *uuid > after))
            .collect();
        all.sort();
        let mut last = after;
        let mut looked_at = 0;
        for (uuid, at) in all {
            if looked_at == limit || changed == most {
                break;
            }
            looked_at += 1;
            last = Some(uuid);
            if !fitting.contains(&at) || self.tasks[at].row.arrival >= before {
                continue;
            }
            matched += 1;
            if !self.tasks[at].row.is_held() || bulk.include_in_flight {
                changed += u64::from(self.bulk_one(at, bulk.act.as_ref().unwrap()));
            }
        }
        // A step that stops at its limit doesn't check whether more tasks follow.
        let stopped = looked_at == limit || changed == most;
        let cursor = last.map(|last| (last, before)).filter(|_| stopped);
        ModelResponse::Bulk(
            matched,
            changed,
            cursor,
            cursor.is_none() || changed == most,
        )
    }

    /// The state in which a worker held a task before it died.
    pub fn died_in(&self, at: usize) -> Option<String> {
        let target = &self.tasks[at].row.target;
        let left = |moment: &&HistoryItem| {
            moment.1 != "submitted" && moment.2 != "dead" && moment.2 != *target
        };
        let died_in = self.tasks[at].history.iter().rev().find(left);
        died_in.map(|moment| moment.2.clone())
    }

    /// The documented effects of an update's new state.
    pub fn finish_update(&self, at: usize, before: &Row, row: &mut Row) {
        if self.version >= 9 && row.is_held() && row.is_for_workers() {
            row.target = before.target.clone();
        }
        let is_move = self.tasks[at].is_move(before, &row.state);
        if self.version >= 10 && (is_move || before.is_held() && row.is_dead()) {
            row.error.clear();
            // In these logs, only the end of an attempt delays a task that has been claimed.
            if row.delayed && row.attempt > 0 && row.behind.is_none() && !row.is_held_back() {
                (row.delayed, row.not_before) = (false, self.clock);
                row.timed_from = [self.clock, self.steady];
            }
        }
    }

    /// Applies the operation to a task; returns whether it changed it.
    pub fn bulk_one(&mut self, at: usize, act: &Act) -> bool {
        let before = self.tasks[at].row.clone();
        let died_in = self.died_in(at);
        let mut row = before.clone();
        match act {
            Act::Cancel(_) => {
                self.archive(at, "canceled");
                return true;
            }
            Act::Requeue(_) if row.behind.is_some() || row.is_held_back() => return false,
            Act::Requeue(requeue) => {
                if !row.requeue(requeue, died_in) {
                    return false;
                }
                row.touch(self.clock, self.steady);
            }
            Act::Change(change) => {
                if !change.new_state.is_empty() {
                    row.state = change.new_state.clone();
                }
                if !change.auto_target_state.is_empty() {
                    row.target = change.auto_target_state.clone();
                }
                if let Some(priority) = &change.priority {
                    row.priority = priority.value;
                }
                let payload = change.payload.as_ref();
                row.payload = payload.map_or(before.payload.clone(), |new| new.to_vec());
                if row.state != before.state {
                    row.held_since = 0;
                }
                row.updated = self.clock;
                let is_retargeted = self.version >= 11 && row.target != before.target;
                let is_moved =
                    (row.state != before.state || is_retargeted) && !self.times_out_waiting(&row);
                if !row.is_held() && (before.is_held() || is_moved) {
                    row.timeout = 0;
                }
                if let Some(timeout) = &change.timeout_s {
                    let waits = !row.is_held() && !self.times_out_waiting(&row);
                    row.timeout = if waits { 0 } else { timeout.value.max(0) };
                    if timeout.value > 0 {
                        row.given = timeout.value;
                        if self.version >= 10 && row.claim_timeout > 0 {
                            row.claim_timeout = timeout.value;
                        }
                    }
                    row.touch(self.clock, self.steady);
                }
                row.bury(self.version, &before.state);
                self.finish_update(at, &before, &mut row);
            }
        }
        if let Err(holder) = self.take_key_back(&mut row) {
            self.note_kept_dead(at, holder);
            return false;
        }
        self.tasks[at].row = row;
        self.renew_attempts(at, &before, matches!(act, Act::Requeue(_)));
        let what = match act {
            Act::Requeue(_) => "requeued",
            _ => "updated",
        };
        self.note_held(at, what, &before);
        self.happened.last_mut().unwrap().what = Event::Managed;
        true
    }
}

fn is_named(filter: &Filter, uuid: Uuid) -> bool {
    filter
        .uuids
        .iter()
        .any(|named| named[..] == uuid.as_bytes()[..])
}
