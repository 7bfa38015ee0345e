//! The encoding of a task's row: its fields, payload and history. In the history, names are stored as indexes into a
//! short list, and times as deltas.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::encoding::{decode, encode};
use super::hashed_bytes::HashedBytes;
use super::history::{History, Transition, TransitionKind};
use super::name::Name;
use super::task::Task;
use crate::store::error::{Result, StoreError};

/// A history on disk. The field order is part of the format.
#[derive(Serialize, Deserialize)]
pub struct CompactHistory<'a> {
    dropped: u32,
    /// The names that the row's other fields don't have.
    #[serde(borrow)]
    names: Vec<&'a str>,
    /// The oldest first.
    transitions: Vec<CompactTransition>,
}

/// A transition on disk: kind, the positions of `from` and `worker` among the names, and the differences of
/// time and attempt from the transition before, or from the submit.
#[derive(Serialize, Deserialize)]
struct CompactTransition(TransitionKind, u16, u16, i64, i64);

/// The names that every row has. They precede the names in the list.
fn implicit_names(task: &Task) -> [Name; 4] {
    [
        Name::default(),
        task.current_state.clone(),
        task.auto_target_state.clone(),
        task.worker.clone(),
    ]
}

/// The position of a name, which is added if it is missing.
fn intern_name<'a>(names: &mut Vec<&'a str>, name: &'a str) -> u16 {
    let known = names.iter().position(|known| *known == name);
    let place = known.unwrap_or_else(|| {
        names.push(name);
        names.len() - 1
    });
    // A history has two names for each of at most 128 transitions.
    u16::try_from(place).unwrap_or(u16::MAX)
}

impl<'a> CompactHistory<'a> {
    /// The history of a task.
    pub fn of(task: &'a Task) -> Self {
        let mut names: Vec<&str> = vec![
            "",
            &task.current_state,
            &task.auto_target_state,
            &task.worker,
        ];
        let own = names.len();
        let mut transitions: Vec<&Transition> = task.history.newest_first().collect();
        transitions.reverse();
        let (mut at_ns, mut attempt) = (task.submit_time_ns, 0i64);
        let rows = transitions.into_iter().map(|one| {
            let row = CompactTransition(
                one.kind,
                intern_name(&mut names, &one.from),
                intern_name(&mut names, &one.worker),
                one.at_ns.wrapping_sub(at_ns),
                one.attempt.wrapping_sub(attempt),
            );
            (at_ns, attempt) = (one.at_ns, one.attempt);
            row
        });
        let transitions = rows.collect();
        Self {
            dropped: task.history.dropped(),
            names: names.split_off(own),
            transitions,
        }
    }

    /// Decodes the history of a task. Names that both have share memory.
    ///
    /// # Errors
    /// If a name is missing.
    pub fn into_history(self, what: &str, task: &Task) -> Result<History> {
        let mut names = implicit_names(task).to_vec();
        names.extend(self.names.iter().map(|name| Name::from(*name)));
        let name = |place: u16| {
            let name = names.get(usize::from(place)).cloned();
            name.ok_or_else(|| {
                StoreError::corrupt(what, format!("name index {place} is out of range"))
            })
        };
        let (mut at_ns, mut attempt) = (task.submit_time_ns, 0i64);
        let mut transitions = Vec::with_capacity(self.transitions.len());
        for CompactTransition(kind, from, worker, later_ns, more) in self.transitions {
            at_ns = at_ns.wrapping_add(later_ns);
            attempt = attempt.wrapping_add(more);
            transitions.push(Transition {
                at_ns,
                kind,
                from: name(from)?,
                worker: name(worker)?,
                attempt,
            });
        }
        Ok(History::from_oldest(self.dropped, transitions))
    }
}

impl Task {
    /// Encodes the value of the task's row.
    ///
    /// # Errors
    /// If serialization fails.
    pub fn encode(&self) -> Result<Vec<u8>> {
        encode(&(self, &self.payload, CompactHistory::of(self)))
    }

    /// Decodes a task from its row. Errors report `what` as corrupt.
    ///
    /// # Errors
    /// If the bytes are malformed.
    pub fn decode(what: &str, uuid: Uuid, bytes: &[u8]) -> Result<Self> {
        let (fields, payload, history): (Self, HashedBytes, CompactHistory<'_>) =
            decode(what, bytes)?;
        Ok(Self {
            uuid,
            payload,
            history: history.into_history(what, &fields)?,
            ..fields
        })
    }
}
