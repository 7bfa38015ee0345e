//! Validates a settings file, compares it with the cluster, and orders the writes.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use corndogs_console::CommandError;
use corndogs_console::escape::escape_name;
use futures::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use toml::Value;

use super::file::SettingsFile;
use super::keys::Keys;
use super::objects::{
    CONCURRENT_CALLS, Id, Kind, Settings, check_schedule, needs_own_table, synchronizing_app,
};
use super::replica::{Replica, declared_settings};
use super::retention::{KeptRetention, keep_if_deleting};
use super::writes::{Write, to_request};
use crate::cli::commands::limit::{fetch_limits, resembles_setting};
use crate::cli::connection::client::ClientFlags;
use crate::cli::connection::permissions::{OPERATE, Permissions, READ, covers};
use crate::proto::v1alpha1::Schedule;
use crate::queue::schedule::MAX_SCHEDULES;

#[derive(Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    Create,
    Update,
    Remove,
}

/// A key whose value differs. `None` is the default.
#[derive(Serialize)]
pub struct KeyChange {
    pub key: String,
    pub old: Option<Value>,
    pub new: Option<Value>,
}

#[derive(Serialize)]
pub struct Change {
    #[serde(flatten)]
    pub id: Id,
    pub action: Action,
    pub keys: Vec<KeyChange>,
    /// Sentences about the current tasks.
    pub effects: Vec<String>,
    /// Whether tasks or their payloads would be deleted immediately.
    pub deletes_tasks: bool,
}

/// What a file may change besides the keys that it states.
#[derive(Debug, Args)]
pub struct Reach {
    /// Also remove the limits, schedules and queue settings that the file does not name. Applications' own schedules, pauses of queues,
    /// tasks, and objects that you may not change are kept.
    #[arg(long)]
    pub prune: bool,
    /// Restrict the file and --prune to the objects of these queues, so that each team can have its own file. A pattern is a name, or a
    /// prefix followed by *.
    #[arg(long, value_name = "PATTERN", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    only_queues: Vec<String>,
}

#[derive(Default, Serialize)]
pub struct Plan {
    pub changes: Vec<Change>,
    /// The objects that the file doesn't name, and that are kept.
    pub unnamed: Vec<Id>,
    /// The file's queues and schedules that are paused, although it doesn't say so.
    pub paused: Vec<Id>,
    /// The schedules of applications that the file doesn't name. They are never pruned.
    pub application_schedules: Vec<Id>,
    pub kept_retentions: Vec<KeptRetention>,
    #[serde(skip)]
    pub current: Settings,
    #[serde(skip)]
    pub wanted: Settings,
    #[serde(skip)]
    pub writes: Vec<(Id, Write)>,
}

impl Plan {
    pub async fn new(
        client: &ClientFlags,
        caller: &Permissions,
        file: &SettingsFile,
        reach: &Reach,
    ) -> Result<Self, CommandError> {
        let wanted = declared_settings(file)?;
        for id in file.ids() {
            caller.require(READ, &id.to_string(), &wanted.scope(id))?;
        }
        let mut plan = Self {
            current: Settings::fetch(client, caller).await?,
            wanted,
            ..Self::default()
        };
        plan.add_schedules(client, file).await?;
        plan.reject_foreign_objects(client, caller, file, reach)
            .await?;
        let unnamed = plan.find_unnamed(caller, file, reach);
        let pruned = unnamed.iter().filter(|_| reach.prune);
        plan.keep_retentions(client, file.ids().chain(pruned))
            .await?;
        plan.compare(file, unnamed, reach.prune);
        plan.order_writes(file)?;
        Ok(plan)
    }

    pub fn count(&self, action: Action) -> usize {
        let changes = self.changes.iter();
        changes.filter(|change| change.action == action).count()
    }

    /// Fails unless the caller may make all changes.
    pub fn authorize(&self, caller: &Permissions) -> Result<(), CommandError> {
        for Change { id, .. } in &self.changes {
            for settings in [&self.current, &self.wanted] {
                if settings.keys(id).is_some() {
                    caller.require(OPERATE, &id.to_string(), &settings.scope(id))?;
                }
            }
        }
        Ok(())
    }

    /// Adds the file's schedules to the wanted settings, as the server would save them.
    async fn add_schedules(
        &mut self,
        client: &ClientFlags,
        file: &SettingsFile,
    ) -> Result<(), CommandError> {
        let current = &self.current.schedules;
        let check = async |declared: &Schedule| {
            let old = current.get(&declared.name);
            if let Some(app) = old.and_then(synchronizing_app) {
                let app = escape_name(app);
                return Ok(Err(format!(
                    "belongs to the application {app}; change it in that code, or use another name"
                )));
            }
            match old.filter(|old| Keys::of_schedule(old) == Keys::of_schedule(declared)) {
                Some(unchanged) => Ok(Ok(unchanged.clone())),
                None => check_schedule(client, to_request(declared.clone())).await,
            }
        };
        let checks = stream::iter(&file.schedules).map(check);
        let checked: Vec<_> = checks.buffered(CONCURRENT_CALLS).try_collect().await?;
        self.wanted
            .default_state
            .clone_from(&self.current.default_state);
        let mut problems = Vec::new();
        for (declared, checked) in file.schedules.iter().zip(checked) {
            match checked {
                Ok(schedule) => self.wanted.add_schedule(schedule),
                Err(why) => problems.push(file.problem(&Kind::Schedule.id(&declared.name), &why)),
            }
        }
        file.reject(problems)
    }

    /// Fails if the file names an object of other queues, including a limit that the caller cannot see.
    async fn reject_foreign_objects(
        &self,
        client: &ClientFlags,
        caller: &Permissions,
        file: &SettingsFile,
        reach: &Reach,
    ) -> Result<(), CommandError> {
        let mut problems = Vec::new();
        for id in file.ids() {
            let is_covered =
                |settings: &Settings| covers(&reach.only_queues, &settings.queues_of(id));
            let exists = self.current.keys(id).is_some();
            let may_be_hidden = id.kind == Kind::Limit && !exists && !caller.reads_everything();
            if !is_covered(&self.wanted) {
                problems.push(file.problem(id, "concerns queues that --only-queues excludes"));
            } else if exists && !is_covered(&self.current) {
                let queues = match self.current.queues_of(id).join(", ").as_str() {
                    "" => "all".to_owned(),
                    names => escape_name(names),
                };
                let why = format!(
                    "{TAKEN} ({queues}); use another name, or change its queues back with a command"
                );
                problems.push(file.problem(id, &why));
            } else if may_be_hidden
                && fetch_limits(client, id.name.clone(), 0)
                    .await?
                    .is_name_taken
            {
                problems.push(file.problem(id, &format!("{TAKEN}; use another name")));
            }
        }
        file.reject(problems)
    }

    /// The objects that `--prune` would remove. Also lists the applications' schedules, which it would keep.
    fn find_unnamed(
        &mut self,
        caller: &Permissions,
        file: &SettingsFile,
        reach: &Reach,
    ) -> Vec<Id> {
        let current = &self.current;
        let is_unnamed =
            |id: &Id| !file.names(id) && covers(&reach.only_queues, &current.queues_of(id));
        self.application_schedules = current.application_schedules().filter(is_unnamed).collect();
        // Any other limit that enforces a setting of a queue or stage ends with its key.
        let ids = current
            .ids(|limit| needs_own_table(limit) && self.wanted.limits.contains_key(&limit.name));
        ids.filter(|id| is_unnamed(id) && caller.may_prune(&current.scope(id)))
            .collect()
    }

    async fn keep_retentions(
        &mut self,
        client: &ClientFlags,
        ids: impl Iterator<Item = &Id>,
    ) -> Result<(), CommandError> {
        let keep = async |id: &Id| {
            let mut new = self.wanted.queue(&id.name);
            let kept = keep_if_deleting(client, &self.current.queue(&id.name), &mut new).await?;
            Ok::<_, CommandError>((new, kept))
        };
        let queues = stream::iter(ids.filter(|id| id.kind == Kind::Queue)).map(keep);
        let queues: Vec<_> = queues.buffered(CONCURRENT_CALLS).try_collect().await?;
        for (new, kept) in queues.into_iter().filter(|(_, kept)| !kept.is_empty()) {
            self.wanted.queues.insert(new.queue.clone(), new);
            self.kept_retentions.extend(kept);
        }
        Ok(())
    }

    /// Whether a schedule's pause is a file's, which ends unless this file has it too.
    fn owns_pause(&self, id: &Id) -> bool {
        let old = self.current.schedules.get(&id.name);
        id.kind == Kind::Schedule && old.is_some_and(|old| old.is_paused_by_file)
    }

    fn compare(&mut self, file: &SettingsFile, unnamed: Vec<Id>, prune: bool) {
        for (name, limit) in &mut self.wanted.limits {
            if let Some(old) = self.current.limits.get(name)
                && !file.has_key(&Kind::Limit.id(name), "for")
                && old.by == limit.by
            {
                limit.amounts.clone_from(&old.amounts);
            }
        }
        for id in file.ids().cloned().chain(unnamed) {
            let (old, new) = (self.current.keys(&id), self.wanted.keys(&id));
            let action = match (&old, file.names(&id)) {
                (_, false) => Action::Remove,
                (None, true) => Action::Create,
                (Some(_), true) => Action::Update,
            };
            let changes_existence = old.is_some() != new.is_some();
            let mut keys = differences(old, new);
            if action != Action::Remove && !self.owns_pause(&id) {
                let count = keys.len();
                keys.retain(|change| change.key != "paused" || change.new.is_some());
                if keys.len() < count
                    || (id.kind == Kind::Queue && self.current.queue(&id.name).paused)
                {
                    self.paused.push(id.clone());
                }
            }
            let schedule = self
                .current
                .schedules
                .get(&id.name)
                .filter(|_| id.kind == Kind::Schedule);
            if keys.is_empty()
                && !changes_existence
                && !schedule.is_some_and(|old| old.is_author_denied || old.is_taken_from_file)
            {
                continue;
            }
            match action == Action::Remove && !prune {
                true => self.unnamed.push(id),
                false => self.changes.push(Change {
                    id,
                    action,
                    keys,
                    effects: Vec::new(),
                    deletes_tasks: false,
                }),
            }
        }
    }

    /// Finds an order in which the server accepts all writes. A limit or schedule is removed after its successor is created, if
    /// possible. Schedules come last, so that their tasks find the new settings.
    fn order_writes(&mut self, file: &SettingsFile) -> Result<(), CommandError> {
        let mut changes: Vec<&Change> = self.changes.iter().collect();
        let new = self.wanted.schedules.keys();
        let new = new.filter(|name| !self.current.schedules.contains_key(*name));
        let exceeds_maximum = (self.current.schedules.len() + new.count()) as u64 > MAX_SCHEDULES;
        let needs_its_name =
            |name: &str| self.wanted.limits.get(name).is_some_and(resembles_setting);
        changes.sort_by_key(|change| match (change.id.kind, change.action) {
            (Kind::Limit, Action::Create) if needs_its_name(&change.id.name) => -1,
            (Kind::Schedule, Action::Remove) if exceeds_maximum => 2,
            (Kind::Schedule, Action::Remove) => 4,
            (Kind::Schedule, _) => 3,
            (_, Action::Remove) => 1,
            _ => 0,
        });
        let mut pending = Vec::new();
        for Change { id, .. } in changes {
            let mut writes = Write::between(&self.current, &self.wanted, id);
            if let [Write::Schedule(put)] = &mut writes[..] {
                put.keep_pause = !self.owns_pause(id);
            }
            pending.extend(writes.into_iter().map(|write| (id.clone(), write)));
        }
        let mut replica = Replica::copy_of(&self.current);
        while !pending.is_empty() {
            let (accepted, mut problems) = (self.writes.len(), Vec::new());
            for (id, write) in std::mem::take(&mut pending) {
                match replica.apply(&write) {
                    Ok(()) => self.writes.push((id, write)),
                    Err(why) => {
                        problems.push(file.write_problem(&id, &write, &with_remedy(why)));
                        pending.push((id, write));
                    }
                }
            }
            if self.writes.len() == accepted {
                file.reject(problems)?;
            }
        }
        self.check_outcome(file, &replica.settings())
    }

    /// Rejects the changes that the server would ignore, and too many schedules.
    fn check_outcome(&self, file: &SettingsFile, outcome: &Settings) -> Result<(), CommandError> {
        let (mut problems, mut schedules) = (Vec::new(), self.current.schedules.len() as u64);
        for Change {
            id, action, keys, ..
        } in self.changes.iter().rev()
        {
            match (id.kind, action) {
                (Kind::Schedule, Action::Remove) => schedules -= 1,
                (Kind::Schedule, Action::Create) if schedules >= MAX_SCHEDULES => {
                    let why = format!(
                        "exceeds the cluster's maximum of {MAX_SCHEDULES} schedules; remove others"
                    );
                    problems.push(file.problem(id, &why));
                }
                (Kind::Schedule, Action::Create) => schedules += 1,
                (Kind::Schedule, Action::Update) => {}
                _ => {
                    let changed: BTreeSet<&str> = keys.iter().map(|change| &*change.key).collect();
                    let missed = differences(outcome.keys(id), self.wanted.keys(id));
                    for KeyChange { key, .. } in missed
                        .iter()
                        .filter(|missed| changed.contains(&*missed.key))
                    {
                        let why = match &**key {
                            "queue" | "stage" | "by" | "unit" | "per" => {
                                with_remedy(format!("{key}: {IMMUTABLE}; use a different name"))
                            }
                            _ => {
                                format!("{}: the server would ignore this change", escape_name(key))
                            }
                        };
                        problems.push(file.problem(id, &why));
                    }
                }
            }
        }
        file.reject(problems)
    }
}

const TAKEN: &str = "already exists for other queues";
/// The server uses the same words.
const IMMUTABLE: &str = "cannot be changed for the existing limit";

fn with_remedy(rejection: String) -> String {
    match rejection.contains(IMMUTABLE) {
        true => rejection + ", and remove the old one with --prune",
        false => {
            rejection
                + "; this depends on the cluster's other limits and queues, so remove those with --prune, or change them first"
        }
    }
}

fn differences(old: Option<Keys>, new: Option<Keys>) -> Vec<KeyChange> {
    let mut old: BTreeMap<String, Value> = old.unwrap_or_default().0.into_iter().collect();
    let mut changes = Vec::new();
    for (key, new) in new.unwrap_or_default().0 {
        let (old, new) = (old.remove(&key), Some(new));
        if old != new {
            changes.push(KeyChange { key, old, new });
        }
    }
    let removed = old.into_iter().map(|(key, old)| KeyChange {
        key,
        old: Some(old),
        new: None,
    });
    changes.extend(removed);
    changes
}
