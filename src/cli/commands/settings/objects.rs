//! The queues, limits and schedules of a cluster.

use std::collections::BTreeMap;
use std::fmt::{self, Write};

use corndogs_console::CommandError;
use corndogs_console::escape::{escape_control, escape_name};
use serde::Serialize;
use tonic::{Code, Request, Response};

use super::keys::{Keys, quote_key};
use crate::cli::commands::limit::{fetch_limits, fetch_queues, owning_queue};
use crate::cli::commands::schedule::fetch_all_schedules;
use crate::cli::connection::client::{ClientFlags, ScheduleService};
use crate::cli::connection::permissions::Permissions;
use crate::proto::v1alpha1::{
    CheckScheduleRequest, Limit, PutScheduleRequest, QueueSettings, RateLimit, Schedule,
};
use crate::queue::schedule_source::APPLICATION;

/// How many calls are in flight concurrently.
pub const CONCURRENT_CALLS: usize = 16;
/// The metadata key in which the client libraries name the application that declares a schedule.
const APP_KEY: &str = "app";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Queue,
    Limit,
    Schedule,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Queue => "queue",
            Self::Limit => "limit",
            Self::Schedule => "schedule",
        }
    }

    pub fn id(self, name: &str) -> Id {
        let name = name.to_owned();
        Id { kind: self, name }
    }
}

/// Identifies an object. It is displayed like the header of its table.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Id {
    pub kind: Kind,
    pub name: String,
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = escape_name(&quote_key(&self.name));
        write!(f, "[{}.{name}]", self.kind.name())
    }
}

#[derive(Default)]
pub struct Settings {
    pub queues: BTreeMap<String, QueueSettings>,
    pub limits: BTreeMap<String, Limit>,
    pub schedules: BTreeMap<String, Schedule>,
    /// The server's default state, which is left out of the schedules.
    pub default_state: String,
}

impl Settings {
    /// Takes the queues' rate limits from `limits`.
    pub fn new(queues: impl IntoIterator<Item = QueueSettings>, limits: Vec<Limit>) -> Self {
        let mut settings = Self::default();
        for queue in queues {
            settings.queues.insert(queue.queue.clone(), queue);
        }
        for limit in limits {
            if let Some(name) = owning_queue(&limit).filter(|_| limit.stage.is_empty()) {
                let (amount, per) = (limit.amount(), limit.per);
                let mut queue = settings.queue(name);
                queue.rate_limit = Some(RateLimit { amount, per });
                settings.queues.insert(name.to_owned(), queue);
            }
            settings.limits.insert(limit.name.clone(), limit);
        }
        settings
    }

    /// Fetches all objects that the caller may read.
    pub async fn fetch(client: &ClientFlags, caller: &Permissions) -> Result<Self, CommandError> {
        let queues = fetch_queues(client, |_| true).await?;
        let limits = fetch_limits(client, String::new(), 0).await?.limits;
        let mut settings = Self::new(queues, limits);
        if !caller.reads_everything() {
            return Ok(settings);
        }
        let probe = PutScheduleRequest {
            name: "probe".to_owned(),
            cron: "@daily".to_owned(),
            ..PutScheduleRequest::default()
        };
        let defaults = check_schedule(client, probe).await?.unwrap_or_default();
        settings.default_state = defaults.task.unwrap_or_default().current_state;
        for schedule in fetch_all_schedules(client).await?.schedules {
            settings.add_schedule(schedule);
        }
        Ok(settings)
    }

    pub fn add_schedule(&mut self, mut schedule: Schedule) {
        let task = schedule.task.get_or_insert_default();
        if task.current_state == self.default_state {
            task.current_state.clear();
        }
        self.schedules.insert(schedule.name.clone(), schedule);
    }

    /// A queue's settings. Every queue has some, if only the defaults.
    pub fn queue(&self, name: &str) -> QueueSettings {
        let defaults = || QueueSettings {
            queue: name.to_owned(),
            ..QueueSettings::default()
        };
        self.queues.get(name).cloned().unwrap_or_else(defaults)
    }

    /// An object's keys; `None` if it doesn't exist, or is a queue with only defaults.
    pub fn keys(&self, Id { kind, name }: &Id) -> Option<Keys> {
        match kind {
            Kind::Queue => Some(Keys::of_queue(self.queues.get(name)?)).filter(|k| !k.0.is_empty()),
            Kind::Limit => self.limits.get(name).map(Keys::of_limit),
            Kind::Schedule => self.schedules.get(name).map(Keys::of_schedule),
        }
    }

    /// The queues on which a caller needs a role for an object. An empty list means all queues.
    pub fn scope(&self, Id { kind, name }: &Id) -> Vec<String> {
        match (kind, self.limits.get(name)) {
            (Kind::Queue, _) => vec![name.clone()],
            (Kind::Limit, Some(limit)) => limit.queues.clone(),
            _ => Vec::new(),
        }
    }

    /// The queues that an object affects. An empty list means all queues.
    pub fn queues_of(&self, id: &Id) -> Vec<String> {
        match self
            .schedules
            .get(&id.name)
            .filter(|_| id.kind == Kind::Schedule)
        {
            Some(schedule) => Vec::from_iter(schedule.task.iter().map(|task| task.queue.clone())),
            None => self.scope(id),
        }
    }

    /// The metadata keys by which an object orders, groups or limits tasks.
    pub fn metadata_keys(&self, Id { kind, name }: &Id) -> Vec<String> {
        match (kind, self.queues.get(name), self.limits.get(name)) {
            (Kind::Queue, Some(queue), _) => {
                let keys = queue.order_by.iter().chain([&queue.group_by]);
                keys.cloned().collect()
            }
            (Kind::Limit, _, Some(limit)) => limit.by.clone(),
            _ => Vec::new(),
        }
    }

    /// The schedules that applications have declared.
    pub fn application_schedules(&self) -> impl Iterator<Item = Id> {
        let schedules = self.schedules.values().filter(|s| is_applications(s));
        schedules.map(|schedule| Kind::Schedule.id(&schedule.name))
    }

    /// The objects that a file can own: all except applications' schedules, and the limits of queues' and stages' settings
    /// that `includes_setting` rejects.
    pub fn ids(&self, includes_setting: impl Fn(&Limit) -> bool) -> impl Iterator<Item = Id> {
        let limits = self.limits.values();
        let limits = limits.filter(move |l| owning_queue(l).is_none() || includes_setting(l));
        let schedules = self.schedules.values().filter(|s| !is_applications(s));
        (self.queues.keys().map(|name| Kind::Queue.id(name)))
            .chain(limits.map(|limit| Kind::Limit.id(&limit.name)))
            .chain(schedules.map(|schedule| Kind::Schedule.id(&schedule.name)))
    }

    pub fn to_toml(&self, includes: impl Fn(&Id) -> bool) -> String {
        let mut text =
            "# Queues, limits and schedules, for `corndogs settings apply`.\n".to_owned();
        for id in self.ids(needs_own_table).filter(includes) {
            let Some(keys) = self.keys(&id) else { continue };
            let header = format!("{}.{}", id.kind.name(), quote_key(&id.name));
            _ = writeln!(text, "\n[{header}]");
            let mut last_stage = "";
            for (key, value) in &keys.0 {
                let of_stage = key.rsplit_once('.').filter(|_| key.starts_with("stage."));
                let (stage, key) = of_stage.unwrap_or(("", key.as_str()));
                if stage != last_stage {
                    _ = writeln!(text, "\n[{header}.{stage}]");
                    last_stage = stage;
                }
                if key == "paused" {
                    text += "# Every apply pauses it again. Remove the next line unless the pause is permanent.\n";
                }
                _ = writeln!(text, "{key} = {value}");
            }
        }
        text
    }
}

/// Whether a limit that enforces a setting has options that the setting's key cannot express.
pub fn needs_own_table(limit: &Limit) -> bool {
    limit.smooth() || limit.count_from_end()
}

fn is_applications(schedule: &Schedule) -> bool {
    schedule.declared_by == APPLICATION || synchronizing_app(schedule).is_some()
}

/// The application whose library deletes or rewrites a schedule at each deployment. Only this marks a stored schedule
/// without `declared_by` as an application's.
pub fn synchronizing_app(schedule: &Schedule) -> Option<&str> {
    if !["", APPLICATION].contains(&&*schedule.declared_by) {
        return None;
    }
    let app = schedule.task.as_ref()?.metadata.get(APP_KEY)?;
    let rest = schedule.name.strip_prefix(app)?;
    rest.starts_with('.').then_some(app)
}

/// Returns the schedule as the server would save it, or the reason why it would not.
pub async fn check_schedule(
    client: &ClientFlags,
    schedule: PutScheduleRequest,
) -> Result<Result<Schedule, String>, CommandError> {
    let check = async |service: &mut ScheduleService, request: Request<CheckScheduleRequest>| {
        Ok(Response::new(match service.check_schedule(request).await {
            Ok(response) => Ok(response.into_inner().schedule.unwrap_or_default()),
            Err(status) => Err(match status.code() {
                Code::InvalidArgument | Code::FailedPrecondition => {
                    escape_control(status.message())
                }
                _ => return Err(status),
            }),
        }))
    };
    let schedule = Some(schedule);
    client.read(CheckScheduleRequest { schedule }, check).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::v1alpha1::SubmitTaskRequest;

    #[test]
    fn stored_schedule_without_a_source_belongs_to_the_application_that_its_name_starts_with() {
        let stored = |name: &str| Schedule {
            name: name.to_owned(),
            task: Some(SubmitTaskRequest {
                metadata: [("app".to_owned(), "shop".to_owned())].into(),
                ..SubmitTaskRequest::default()
            }),
            ..Schedule::default()
        };
        assert!(is_applications(&stored("shop.sync")));
        assert!(!is_applications(&stored("shopping")));
        assert!(!is_applications(&stored("plain")));
    }
}
