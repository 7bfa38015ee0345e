//! A naive model of return states. It follows each transition as it happens, where the state machine reads the history.

use std::collections::BTreeSet;

use crate::queue::tests::model_types::Row;

type States = (String, String);

#[derive(Clone, Debug, Default)]
pub struct StateRoles {
    stage: Option<String>,
    working: Option<String>,
    stages: BTreeSet<String>,
    leased: BTreeSet<String>,
    /// Set while the row's target is a state of the dead-letter queue.
    hidden: Option<States>,
}

impl StateRoles {
    pub fn new(state: &str) -> Self {
        let mut roles = Self::default();
        roles.enter(state);
        roles
    }

    fn enter(&mut self, stage: &str) {
        if stage != "dead" {
            self.working = self
                .working
                .take()
                .filter(|_| self.stage.as_deref() == Some(stage));
            self.stage = Some(stage.into());
            self.stages.insert(stage.into());
        }
    }

    fn is_only_leased(&self, state: &str) -> bool {
        self.leased.contains(state) && !self.stages.contains(state)
    }

    fn is_derived(&self, state: &str) -> bool {
        let stem = state.strip_suffix("-working");
        !self.stages.contains(state)
            && stem.is_some_and(|it| it == "dead" || self.is_only_leased(it))
    }

    fn is_working(&self, state: &str) -> bool {
        state != "dead" && (self.is_only_leased(state) || self.is_derived(state))
    }

    fn with_working_state(&self, stage: &str) -> States {
        let working = self.working.clone().filter(|working| working != "dead");
        (stage.into(), working.unwrap_or(format!("{stage}-working")))
    }

    /// The state in which a lease ends, unless the task dies.
    pub fn return_state(&self, row: &Row) -> String {
        let stage = self
            .stage
            .clone()
            .filter(|_| row.is_held() && row.is_for_workers());
        stage.unwrap_or(row.target.clone())
    }

    /// Where a requeue returns a waiting task that has left its stage.
    pub fn displaced(&self, row: &Row) -> Option<States> {
        let stage = self.stage.as_ref().filter(|stage| **stage != row.state)?;
        let states = self
            .hidden
            .clone()
            .unwrap_or(self.with_working_state(stage));
        (!row.is_held() && !row.is_dead() && states.0 != row.state).then_some(states)
    }

    pub fn expected(&self, row: &Row) -> Option<States> {
        let is_named = !["dead", "dead-working"].contains(&&*row.target);
        let stage = match (row.is_held(), row.is_dead()) {
            (true, _) if row.target != "dead" => {
                return Some((self.return_state(row), row.state.clone()));
            }
            (false, false) => {
                return self
                    .displaced(row)
                    .or(Some((row.state.clone(), row.target.clone())));
            }
            _ if self.hidden.is_some() => return self.hidden.clone(),
            _ if is_named && (self.stage.is_none() || !self.is_working(&row.target)) => &row.target,
            _ => self.stage.as_ref()?,
        };
        Some(self.with_working_state(stage))
    }

    /// Adjusts an updated row. Returns false for a late checkpoint without an attempt; `selected` is the call's state and attempt.
    pub fn admit_update(&self, before: &Row, row: &mut Row, selected: (&str, i64)) -> bool {
        if row.is_held() && row.is_for_workers() {
            row.target = self.return_state(before);
        }
        let is_informed = !selected.0.is_empty() || selected.1 > 0 && before.is_held();
        let is_expected = self.expected(before).is_some_and(|it| it.0 == row.state);
        let comes_to_rest = row.state != before.state && row.timeout == 0;
        let is_late = !is_informed && !is_expected && comes_to_rest && self.is_working(&row.state);
        if is_late && selected.1 > 0 {
            (row.state, row.target) = (before.state.clone(), before.target.clone());
            (row.timeout, row.timed_from) = (before.timeout, before.timed_from);
        }
        !is_late || selected.1 > 0
    }

    pub fn note(&mut self, what: &str, before: &Row, row: &Row) {
        let states = |row: &Row| (row.state.clone(), row.target.clone(), row.is_held());
        if ["claimed", "updated", "requeued"].contains(&what) && states(before) != states(row) {
            let is_hidden = (row.is_held() || row.is_dead()) && row.target == "dead"
                || row.is_dead() && row.is_for_workers();
            self.hidden = self.expected(before).filter(|_| is_hidden);
        }
        let is_expiry = what == "timed_out" && !before.is_held() && before.state != "dead";
        match what {
            "claimed" => {
                self.enter(&before.state);
                if before.state != "dead" {
                    self.working = Some(row.state.clone());
                }
                self.leased.insert(row.state.clone());
            }
            _ if row.state == before.state => {}
            "updated" => self.enter(&row.state),
            "requeued" if !self.is_derived(&row.state) => self.enter(&row.state),
            _ if is_expiry && !self.stages.contains(&row.state) => {
                self.working = Some(row.state.clone())
            }
            _ if !self.is_working(&row.state) => self.enter(&row.state),
            _ => {}
        }
    }
}
