//! A dry run of changes to queues and limits. The server's own validation and state machine run in memory, so none of
//! their rules is repeated here.

use std::collections::BTreeSet;

use corndogs_console::CommandError;
use corndogs_server::api::queues::{
    current_settings, limit_changes, limits_response, translate_set_queue,
};

use super::file::SettingsFile;
use super::objects::{Id, Kind, Settings};
use super::writes::Write;
use crate::cli::commands::limit::{owning_queue, resembles_setting};
use crate::cli::commands::queue::find_stage;
use crate::proto::durable::{Command, LogEntry, RaiseVersion, command};
use crate::proto::v1alpha1::{Limit, QueueSettings, RateLimit, SetQueueRequest};
use crate::queue::{self, Outcome};
use crate::store::rows::Position;
use crate::store::{MemoryStore, View};
use crate::version;

pub struct Replica(MemoryStore);

impl Replica {
    /// An empty cluster.
    fn new() -> Self {
        let mut replica = Self(MemoryStore::new());
        let cluster_id = String::new();
        _ = replica.execute(command::Kind::RaiseVersion(RaiseVersion {
            version: version::NEWEST,
            cluster_id,
        }));
        replica
    }

    /// Copies a cluster's queues and limits. They can contradict each other if they changed while they were read. What is
    /// rejected is then left out, and only the server checks it.
    pub fn copy_of(settings: &Settings) -> Self {
        let (mut replica, empty) = (Self::new(), Settings::default());
        let mut ids = Vec::from_iter(
            settings
                .ids(|_| true)
                .filter(|id| id.kind != Kind::Schedule),
        );
        // The queues then find their settings' limits under the same names as in the cluster.
        ids.sort_by_key(|id| id.kind != Kind::Limit);
        for id in ids {
            for write in Write::between(&empty, settings, &id) {
                _ = replica.apply(&write);
            }
        }
        // A paused queue counts towards the maximum of queues with settings.
        for queue in settings.queues.values().filter(|queue| queue.paused) {
            _ = replica.apply(&Write::Queue(Box::new(SetQueueRequest {
                queue: queue.queue.clone(),
                paused: Some(true),
                ..SetQueueRequest::default()
            })));
        }
        replica
    }

    /// Makes a change, or returns the server's reason for rejecting it.
    pub fn apply(&mut self, write: &Write) -> Result<(), String> {
        let command = match write.clone() {
            Write::Queue(request) => translate_set_queue(*request).map(command::Kind::SetQueue),
            Write::Limit(request) => {
                limit_changes::translate_set(*request).map(command::Kind::SetLimit)
            }
            Write::Schedule(_) | Write::DeleteSchedule(_) => return Ok(()),
        };
        self.execute(command.map_err(|invalid| invalid.to_string())?)
    }

    fn execute(&mut self, kind: command::Kind) -> Result<(), String> {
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
        let limits: Vec<_> = controls.limits().iter().cloned().collect();
        let limits = limits_response(&limits).limits;
        let mut names: BTreeSet<&str> = controls.iter().map(|(queue, _)| &**queue).collect();
        // A queue whose only settings are limits has no stored settings.
        names.extend(limits.iter().filter_map(owning_queue));
        let queues: Vec<QueueSettings> = names
            .into_iter()
            .map(|queue| current_settings(&self.0, queue))
            .collect();
        Settings::new(queues, limits)
    }
}

/// The file's queues and limits, as an empty cluster would save them.
pub fn declared_settings(file: &SettingsFile) -> Result<Settings, CommandError> {
    let (mut replica, mut problems) = (Replica::new(), Vec::new());
    let mut create = |id: Id, write: Write| {
        if let Err(why) = replica.apply(&write) {
            problems.push(file.write_problem(&id, &write, &why));
        }
    };
    let (early, late): (Vec<&Limit>, Vec<&Limit>) = file
        .limits
        .iter()
        .partition(|limit| resembles_setting(limit));
    for limit in early {
        create(
            Kind::Limit.id(&limit.name),
            Write::limit(limit.clone(), false),
        );
    }
    for queue in &file.queues {
        let write = Write::Queue(Box::new(queue.clone()));
        create(Kind::Queue.id(&queue.queue), write);
    }
    for limit in late {
        let write = Write::limit(limit.clone(), false);
        create(Kind::Limit.id(&limit.name), write);
    }
    file.reject(problems)?;

    let (settings, mut problems) = (replica.settings(), Vec::new());
    for request in &file.queues {
        if let Some(key) = overridden_key(request, &settings.queue(&request.queue)) {
            let why = format!(
                "{key}: differs from the amount of the limit that enforces it, which has a table too; make them equal"
            );
            let write = Write::Queue(Box::new(request.clone()));
            problems.push(file.write_problem(&Kind::Queue.id(&request.queue), &write, &why));
        }
    }
    file.reject(problems)?;
    Ok(settings)
}

/// The key of a queue or stage whose amount was not saved, because the table of a limit has changed it.
fn overridden_key(request: &SetQueueRequest, saved: &QueueSettings) -> Option<&'static str> {
    let differs = |requested: Option<RateLimit>, saved: Option<RateLimit>| {
        requested.is_some_and(|rate| rate.amount != saved.unwrap_or_default().amount)
    };
    let Some(change) = &request.stage else {
        return differs(request.rate_limit, saved.rate_limit).then_some("rate-limit");
    };
    let saved = find_stage(saved, &change.stage)
        .cloned()
        .unwrap_or_default();
    match change.max_in_flight {
        Some(amount) if amount.max(0) != saved.max_in_flight => Some("max-in-flight"),
        _ => differs(change.rate_limit, saved.rate_limit).then_some("rate-limit"),
    }
}
