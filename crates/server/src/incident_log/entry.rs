//! An incident, with the state that is needed to follow it.

use std::ops::{Deref, DerefMut};

use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

use crate::proto::durable::{NoticeState, StoredIncident};
use crate::proto::v1alpha1::Incident;
use crate::store::StoreError;

pub const MINUTE_NS: i64 = 60_000_000_000;
pub const DAY_NS: i64 = 24 * 60 * MINUTE_NS;
pub const MAX_EPISODE_CAUSES: usize = 10;
const MAX_ERROR_BYTES: usize = 300;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Entry {
    pub incident: Incident,
    pub state: StoredIncident,
    /// If the incident is serious now, the minutes for which it must stay so before it is reported. Not stored.
    pub notify_after: Option<i64>,
    /// Descriptions of the queues and causes with which tasks have died lately, newest first. Not stored.
    pub recent_deaths: Vec<String>,
    /// Whether the next few attempts could disprove the incident, so that it is not stored yet.
    pub is_tentative: bool,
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
            "dead" | "lost" => ("", "", 0),
            "schedule" | "stuck" => ("", subject, 0),
            "failing" | "full" | "late" | "hung" | "poison" => (queue, "", 1),
            "slower" => (queue, subject, 5),
            "skipped" | "retention" | "node" => ("", subject, 5),
            // A pause is deliberate, unless it has been forgotten.
            "paused" | "paused_function" => (queue, "", 60),
            _ => ("", subject, 1),
        };
        Self {
            state: StoredIncident {
                key: format!("{}\n{queue}\n{subject}", incident.kind),
                ..StoredIncident::default()
            },
            notify_after: Some(minutes),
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

    /// Whether a notification has named this one of the `recent_deaths`.
    pub fn has_reported(&self, death: &str) -> bool {
        self.state
            .reported_causes
            .contains(&xxh3_64(death.as_bytes()))
    }

    /// Whether it concerns a node, which `subject` names. The queues' detectors know nothing about those.
    pub fn is_about_node(&self) -> bool {
        matches!(&*self.kind, "disk" | "quorum" | "node")
    }

    pub(super) fn decode(mut state: StoredIncident) -> Result<Self, StoreError> {
        let incident = Incident::decode(std::mem::take(&mut state.incident))
            .map_err(|error| StoreError::corrupt("incident", error.to_string()))?;
        Ok(Self {
            incident,
            state,
            ..Self::default()
        })
    }

    /// Omits the details that describe only the present.
    pub(super) fn encode(&self) -> StoredIncident {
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
