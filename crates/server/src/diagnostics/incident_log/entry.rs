//! An incident, with the state that is needed to follow it.

use std::ops::{Deref, DerefMut};

use prost::Message;

use crate::proto::durable::{NoticeState, StoredIncident};
use crate::proto::v1alpha1::Incident;
use crate::store::StoreError;

pub const MINUTE_NS: i64 = 60_000_000_000;
pub const DAY_NS: i64 = 24 * 60 * MINUTE_NS;
pub const MAX_EPISODE_CAUSES: usize = 10;
const STAGE_PART: &str = " in the stage ";
const MAX_ERROR_BYTES: usize = 300;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Entry {
    pub incident: Incident,
    pub state: StoredIncident,
    /// If the incident is serious now, the minutes for which it must stay so before it is reported. Not stored.
    pub notify_after: Option<i64>,
    /// What it consists of now. A part that is new, or has grown tenfold, causes a further notification. Not stored.
    pub parts: Vec<Part>,
    /// Parts that have not stopped, even if they have few or no tasks at this moment. Not stored.
    pub lingering: Vec<Part>,
    /// Whether the next few attempts could disprove the incident, so that it is not stored yet.
    pub is_tentative: bool,
    /// When the problem was last known to be absent, or 0. That may be between two checks which both saw it. Not stored.
    pub absent_ns: i64,
}

/// The tasks of an incident that have one cause.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Part {
    /// Follows the number in a sentence, as in `dead with “timeout” in mail`. Empty for all of the incident's tasks.
    pub name: String,
    pub tasks: u64,
}

impl Part {
    /// The tasks of one stage, as in `waiting in the stage paid`.
    pub fn of_stage(what: &str, state: &str, tasks: u64) -> Self {
        let name = format!("{what}{STAGE_PART}{}", state.escape_debug());
        Self { name, tasks }
    }
}

impl Deref for Entry {
    type Target = Incident;

    fn deref(&self) -> &Incident {
        &self.incident
    }
}

impl DerefMut for Entry {
    fn deref_mut(&mut self) -> &mut Incident {
        &mut self.incident
    }
}

impl From<Incident> for Entry {
    /// Applies the identity and the notification delay of the incident's kind.
    fn from(incident: Incident) -> Self {
        let (queue, subject) = (
            incident.queues.first().map_or("", String::as_str),
            &*incident.subject,
        );
        let (queue, subject, minutes) = match &*incident.kind {
            "dead" | "lost" | "backup" => ("", "", Some(0)),
            "schedule" | "stuck" | "denied" => ("", subject, Some(0)),
            "failing" | "full" | "late" | "hung" | "poison" | "expired" | "paused"
            | "paused_function" => (queue, "", Some(1)),
            "skipped" | "retention" | "node" => ("", subject, Some(5)),
            // If it matters, its queue becomes late.
            "slower" => (queue, subject, None),
            _ => ("", subject, Some(1)),
        };
        Self {
            state: StoredIncident {
                key: format!("{}\n{queue}\n{subject}", incident.kind),
                ..StoredIncident::default()
            },
            notify_after: minutes,
            parts: vec![Part {
                name: String::new(),
                tasks: incident.tasks.unsigned_abs(),
            }],
            incident,
            ..Self::default()
        }
    }
}

impl Entry {
    /// Distinguishes this problem from others of its kind in the same queue.
    pub fn with_key_suffix(mut self, suffix: &str) -> Self {
        self.state.key += &format!("\n{suffix}");
        self
    }

    pub fn is_open(&self) -> bool {
        self.until == 0
    }

    /// Whether a notification has yet to report its resolution.
    pub fn awaits_notice(&self) -> bool {
        matches!(self.state.notice(), NoticeState::Due | NoticeState::Opened)
    }

    pub fn serious_if(mut self, is_serious: bool) -> Self {
        self.notify_after = self.notify_after.filter(|_| is_serious);
        self
    }

    /// Takes over the notifications of a backlog that this incident causes.
    pub fn absorb(&mut self, backlog: Self) {
        if backlog.notify_after.is_some() {
            self.notify_after = self.notify_after.or(backlog.notify_after);
            let (name, tasks) = ("waiting".to_owned(), backlog.tasks.unsigned_abs());
            self.parts.push(Part { name, tasks });
            let stages = backlog.parts.into_iter();
            self.parts
                .extend(stages.filter(|it| it.name.contains(STAGE_PART)));
            self.lingering.extend(backlog.lingering);
        }
    }

    /// Whether it concerns a node, which `subject` names. The queues' detectors know nothing about those.
    pub fn is_about_node(&self) -> bool {
        matches!(&*self.kind, "disk" | "memory" | "quorum" | "node")
    }

    pub fn decode(mut state: StoredIncident) -> Result<Self, StoreError> {
        let incident = Incident::decode(std::mem::take(&mut state.incident))
            .map_err(|error| StoreError::corrupt("incident", error.to_string()))?;
        Ok(Self {
            incident,
            state,
            ..Self::default()
        })
    }

    /// Omits the details that describe only the present.
    pub fn encode(&self) -> StoredIncident {
        let (mut incident, mut state) = (self.incident.clone(), self.state.clone());
        incident.done_at = 0;
        for cause in &mut incident.causes {
            (cause.queues, cause.values) = Default::default();
            cause
                .last_error
                .truncate(cause.last_error.floor_char_boundary(MAX_ERROR_BYTES));
        }
        for episode in &mut state.episodes {
            episode.causes.truncate(MAX_EPISODE_CAUSES);
        }
        state.incident = incident.encode_to_vec().into();
        state
    }
}
