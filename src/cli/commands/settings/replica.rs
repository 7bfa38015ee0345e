//! A dry run of changes to queues and limits. The server's own validation and state machine run in memory, so none of
//! their rules is repeated here.

use corndogs_server::api::queues::{
    current_settings, limit_changes, limits_response, translate_set_queue,
};

use super::objects::Settings;
use super::writes::Write;
use crate::proto::durable::{Command, LogEntry, RaiseVersion, command::Kind};
use crate::queue::{self, Outcome};
use crate::store::rows::Position;
use crate::store::{MemoryStore, View};

pub struct Replica(MemoryStore);

impl Replica {
    /// An empty cluster of this version.
    pub fn new(version: u32) -> Self {
        let mut replica = Self(MemoryStore::new());
        let cluster_id = String::new();
        _ = replica.execute(Kind::RaiseVersion(RaiseVersion {
            version,
            cluster_id,
        }));
        replica
    }

    /// Makes a change, or returns the server's reason for rejecting it.
    pub fn apply(&mut self, write: &Write) -> Result<(), String> {
        let command = match write.clone() {
            Write::Queue(request) => translate_set_queue(*request).map(Kind::SetQueue),
            Write::Limit(request) => limit_changes::translate_set(*request).map(Kind::SetLimit),
            Write::Schedule(_) | Write::DeleteSchedule(_) => return Ok(()),
        };
        self.execute(command.map_err(|invalid| invalid.to_string())?)
    }

    fn execute(&mut self, kind: Kind) -> Result<(), String> {
        let command = Command {
            kind: Some(kind),
            ..Command::default()
        };
        let entry = LogEntry {
            commands: vec![command],
            ..LogEntry::default()
        };
        let outcomes = queue::apply(&mut self.0, entry, Position::default());
        match outcomes.map_err(|error| error.to_string())?.pop() {
            Some(Outcome::Refused(rejection)) => Err(rejection.to_string()),
            _ => Ok(()),
        }
    }

    pub fn settings(&self) -> Settings {
        let controls = self.0.controls();
        let queues = controls.iter();
        let queues = queues.map(|(queue, _)| current_settings(&self.0, queue));
        let limits: Vec<_> = controls.limits().iter().cloned().collect();
        Settings::new(queues, limits_response(&limits).limits)
    }
}
