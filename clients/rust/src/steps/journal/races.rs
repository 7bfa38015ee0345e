//! Gets the winner of a race, which the server decides and saves.

use std::collections::HashSet;

use super::{Halt, Journal, Operation};
use crate::Error;
use crate::proto::{SuspendTaskRequest, Wait};
use crate::steps::store::Source;

impl Operation<'_> {
    pub fn into_race(self) -> Self {
        self.update(|entry| entry.is_race = true);
        self
    }

    /// Returns the winner once it has its value.
    pub async fn race<'w>(&self, waits: &'w [Wait]) -> Result<&'w Wait, Error> {
        let (journal, name) = (self.journal, self.name);
        if !journal.has_value(name) {
            self.wait(waits).await?;
            journal.decide(name, waits).await?;
        }
        let why = "an alternative has the name of an unfinished step; rename it";
        let saved = journal.find(name).ok_or_else(|| journal.fatal(name, why))?;
        journal.check_source(&saved, Source::WORKER)?;
        let winner: String = journal.decode(&saved)?;
        let Some(wait) = waits.iter().find(|wait| wait.name == winner) else {
            return Err(journal.stop(Halt::Declined(format!(
                "step {name:?}: the winner {winner:?} is no longer an alternative; restore that name"
            ))));
        };
        self.update(|entry| entry.names = vec![winner]);
        // A requeue may have dropped the winner's value.
        self.wait(std::slice::from_ref(wait)).await.map(|()| wait)
    }
}

impl Journal {
    async fn decide(&self, name: &str, waits: &[Wait]) -> Result<(), Error> {
        let brief = |wait: &Wait| match wait.child {
            // The server needs no child here, and doesn't open a wait with this timeout.
            Some(_) => Wait {
                name: wait.name.clone(),
                timeout: -1,
                on_cancel: wait.on_cancel,
                ..Default::default()
            },
            None => wait.clone(),
        };
        let mut names = HashSet::new();
        let request = SuspendTaskRequest {
            waits: waits
                .iter()
                .filter(|wait| names.insert(&wait.name))
                .map(brief)
                .collect(),
            race: name.to_owned(),
            ..Default::default()
        };
        self.send_with_lease(name, request).await
    }

    /// Detects a value that would win every later race of a loop immediately.
    pub fn check_winner(&self, name: &str) -> Result<(), Error> {
        if self.state().ledger.read_signals.contains(name) {
            self.store.warn_once(&format!(
                "the signal {name:?} wins again with its only value; for repeated values, use Awaited::message"
            ));
        }
        match self.find(name).unwrap_or_default().source.as_str() {
            Source::SIGNAL | Source::CANCELED => Ok(()),
            _ => self.reserve(name),
        }
    }
}
