//! Opens, updates, resolves and expires incidents.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::entry::{DAY_NS, Entry, MINUTE_NS};
use crate::proto::durable::{IncidentHeader, NoticeState, RecordIncidents, StoredIncident};
use crate::queue::incidents;
use crate::store::{StoreError, View};

const RETENTION_NS: i64 = 7 * DAY_NS;
pub(super) const MAX_INCIDENTS: usize = 1000;
/// All of them fit in one response.
const MAX_BYTES: usize = 2 << 20;
/// A flood of one kind must displace neither the other kinds nor the history.
pub(super) const MAX_OPEN_OF_KIND: usize = 200;
/// An incident that was never observed while it was open is stored if it ended within this time.
const MAX_DISCOVERY_DELAY_NS: i64 = 30 * MINUTE_NS;

/// A copy of the stored incidents.
#[derive(Clone, Default)]
pub struct IncidentLog {
    pub header: IncidentHeader,
    pub entries: Vec<Entry>,
    /// Whether the observations cover the failures of all tasks, which a node scans after its start.
    pub has_all_failures: bool,
    /// The incidents as they were read, by id.
    stored: BTreeMap<String, StoredIncident>,
}

impl IncidentLog {
    pub fn read(view: &dyn View, now_ns: i64) -> Result<Self, StoreError> {
        Self::decode(incidents::header(view)?, incidents::read(view)?, now_ns)
    }

    pub(super) fn decode(
        header: IncidentHeader,
        all: Vec<StoredIncident>,
        now_ns: i64,
    ) -> Result<Self, StoreError> {
        let mut log = Self {
            header,
            ..Self::default()
        };
        for stored in all {
            let mut entry = Entry::decode(stored.clone())?;
            log.stored.insert(entry.id.clone(), stored);
            // After a reset of the clock, an episode in the future would hide its queue's failures.
            let times = entry.state.episodes.iter().map(|one| one.until_ns);
            let is_future = times
                .chain([entry.since, entry.until])
                .any(|at_ns| at_ns > now_ns + 10 * MINUTE_NS);
            if is_future && entry.awaits_notice() {
                (entry.since, entry.until, entry.state.episodes) = (now_ns, now_ns, Vec::new());
                log.entries.push(entry);
            } else if !is_future
                && (entry.is_open() || entry.awaits_notice() || entry.until > now_ns - RETENTION_NS)
            {
                log.entries.push(entry);
            }
        }
        Ok(log)
    }

    /// Applies the observations. An open incident that was not observed is resolved if `was_examined` is true for it.
    pub fn update(
        &mut self,
        observed: Vec<Entry>,
        was_examined: impl Fn(&Entry) -> bool,
        now_ns: i64,
    ) {
        // Requeued tasks that die again continue their incident, which must go on reporting new causes.
        let may_continue =
            |one: &mut Entry| one.is_open() || one.kind == "dead" && one.awaits_notice();
        let mut open: Vec<_> = self.entries.extract_if(.., may_continue).collect();
        let open_keys: BTreeSet<String> = open.iter().map(|one| one.state.key.clone()).collect();
        let mut periods: BTreeMap<String, Vec<(i64, i64)>> = BTreeMap::new();
        for old in &self.entries {
            let known = periods.entry(old.state.key.clone()).or_default();
            known.push((old.since, old.until));
        }
        for mut new in observed {
            // Tasks keep their timestamps when the clock is reset.
            if new.until > now_ns + MINUTE_NS {
                continue;
            }
            new.since = new.since.min(now_ns);
            let has_id = new.kind == "failing" && !new.state.episodes.is_empty();
            let is_same = |old: &Entry| match has_id {
                true => old.id == new.id,
                false => old.state.key == new.state.key,
            };
            let had_gap = |old: &Entry| old.since < new.absent_ns && new.absent_ns <= now_ns;
            // A gap resolves a reported incident. An unreported one is reused, so that gaps do not fill the history.
            let continues = |old: &Entry| is_same(old) && !(had_gap(old) && old.awaits_notice());
            let known = periods.entry(new.state.key.clone()).or_default();
            if (has_id || open_keys.contains(&new.state.key))
                && let Some(at) = open.iter().position(continues)
            {
                let mut old = open.swap_remove(at);
                if had_gap(&old) {
                    (old.since, old.state.serious_since_ns) = (new.absent_ns, 0);
                }
                continue_from(&mut new, old);
            } else if !new.is_open()
                && known
                    .iter()
                    .any(|(since, until)| (*since..=*until).contains(&new.until))
            {
                continue;
            }
            known.push((new.since, new.until));
            let is_due = new.notify_after.is_some_and(|minutes| {
                minutes == 0 || new.since != 0 && now_ns - new.since >= minutes * MINUTE_NS
            });
            // These two need attention, but cause no message of their own.
            new.is_minor =
                !(is_due || new.awaits_notice() || matches!(&*new.kind, "dead" | "webhook"));
            self.entries.push(new);
        }
        for mut old in open {
            if old.is_open() && was_examined(&old) {
                old.until = now_ns.max(old.since);
            }
            self.entries.push(old);
        }
    }

    /// Reduces the entries to those that are to be stored, and gives the new ones an id.
    pub fn admit(&mut self, now_ns: i64) {
        self.entries.retain(|one| {
            !one.id.is_empty()
                || !one.is_tentative
                    && (one.is_open() || one.until > now_ns - MAX_DISCOVERY_DELAY_NS)
        });
        // The most valuable come first. A reported incident stays, or it would be opened and reported again.
        self.entries.sort_by_key(|one| match one.is_open() {
            _ if one.awaits_notice() => (0, !one.is_open(), Reverse(one.tasks)),
            true => (
                1 + u8::from(one.notify_after.is_none()),
                one.id.is_empty(),
                Reverse(one.tasks),
            ),
            false => (
                3,
                one.state.notice() == NoticeState::None && one.until < now_ns - DAY_NS,
                Reverse(one.until),
            ),
        });
        let (mut bytes, mut open) = (0, BTreeMap::<String, usize>::new());
        self.entries.retain_mut(|one| {
            let count = open.entry(one.kind.clone()).or_default();
            *count += usize::from(one.is_open());
            if one.is_open() && *count > MAX_OPEN_OF_KIND {
                return false;
            }
            if one.id.is_empty() {
                one.since = if one.since == 0 { now_ns } else { one.since };
                one.assign_id(now_ns);
            }
            bytes += one.encode().encoded_len();
            bytes <= MAX_BYTES
        });
        self.entries.truncate(MAX_INCIDENTS);
    }

    /// The command that stores the changes, if there are any.
    pub fn changes(&self) -> Option<RecordIncidents> {
        Some(self.next_revision()).filter(|it| it.written.len() + it.deleted.len() > 0)
    }

    /// The command that stores the changes, and invalidates the commands that were built from the same revision.
    pub fn next_revision(&self) -> RecordIncidents {
        let changed = self.entries.iter().filter_map(|one| {
            let old = self.stored.get(&one.id);
            let new = old
                .and_then(|old| keep_peak(one, old))
                .unwrap_or_else(|| one.encode());
            (old != Some(&new)).then(|| (one.id.clone(), new))
        });
        let kept: BTreeSet<_> = self.entries.iter().map(|one| &one.id).collect();
        RecordIncidents {
            header: Some(IncidentHeader {
                revision: self.header.revision + 1,
                ..self.header.clone()
            }),
            written: changed.collect(),
            deleted: self
                .stored
                .keys()
                .filter(|id| !kept.contains(id))
                .cloned()
                .collect(),
            notification: None,
        }
    }
}

impl Entry {
    pub fn assign_id(&mut self, now_ns: i64) {
        let name = format!("{}{}", self.state.key, self.since);
        self.id = format!(
            "{:016x}",
            xxh3_64_with_seed(name.as_bytes(), now_ns.unsigned_abs())
        );
    }
}

fn continue_from(new: &mut Entry, old: Entry) {
    new.since = if new.since == 0 {
        old.since
    } else {
        new.since.min(old.since)
    };
    new.id = old.incident.id;
    new.state = StoredIncident {
        episodes: std::mem::take(&mut new.state.episodes),
        affected: std::mem::take(&mut new.state.affected),
        ..old.state
    };
}

/// The history describes a backlog at its worst, and not its last few tasks.
fn keep_peak(new: &Entry, old: &StoredIncident) -> Option<StoredIncident> {
    let peak = Entry::decode(old.clone()).ok()?;
    // A shrinking backlog is at its worst when it exceeds its acceptable wait.
    let is_receding = new.is_open()
        && new.state.episodes.is_empty()
        && new.tasks < peak.tasks
        && (new.is_minor || !peak.is_minor);
    is_receding.then(|| StoredIncident {
        incident: old.incident.clone(),
        ..new.state.clone()
    })
}
