//! Tracks the batches of commands that this process is waiting for, and delivers their outcomes.
//!
//! Every node applies every entry and computes every outcome itself, so outcomes are never sent between nodes. A batch
//! is bound to one leadership: a term and its leader. Once an entry of a later leadership is applied, a batch that has
//! not been applied yet is not in the log and never will be (Raft's log matching property). Nothing was done, so the
//! batch may be proposed again.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::types::{LeaderId, LogId};
use crate::clock;
use crate::proto::durable::Origin;
use crate::queue::Outcome;

/// Why a batch has no outcomes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BatchFailure {
    /// The batch is not in the log and never will be, so it may be proposed again.
    NothingDone,
    /// Like `NothingDone`, because the leader is overloaded.
    Overloaded,
    /// Like `NothingDone`, because this node was removed from the cluster.
    NotMember,
    /// The batch may have been applied, or may still be.
    Unknown,
    /// Like `Unknown`, because applying is blocked on a checkpoint that can't be written to this node's disk.
    HeldUp,
    /// Like `Unknown`, because this node's disk is stalled.
    DiskStalled,
}

/// Receives the outcomes of a batch, in the order of its commands.
pub type OutcomeCallback = Box<dyn FnOnce(Result<Vec<Outcome>, BatchFailure>) + Send>;

/// Receives the outcomes of a batch that is applied after its outcome was reported as unknown.
pub type LateCallback = Box<dyn FnOnce(&[Outcome]) + Send>;

/// Many failed batches are never applied, so only the newest keep their [`LateCallback`].
const MAX_LATE_BATCHES: usize = 1024;

/// The last entry that this node has applied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AppliedEntry {
    /// Its index.
    pub index: u64,
    /// The leadership that proposed it; none before the first entry. Leaderships are ordered by term, then by the leader's id:
    /// openraft may elect a second leader in a term, with a higher id than the first.
    pub leader: Option<LeaderId>,
}

/// How far a node must have applied the log before a read: to this entry, or to any entry of a later leader. That leader
/// may have replaced this one, and its log may end earlier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadIndex(pub(super) LogId);

impl ReadIndex {
    /// The entry's index.
    pub fn index(self) -> u64 {
        self.0.index
    }

    pub(super) fn is_reached_by(self, applied: AppliedEntry) -> bool {
        (applied.leader, applied.index) >= (Some(self.0.leader_id), self.0.index)
    }
}

/// The batches whose outcomes this process is waiting for.
pub struct PendingBatches {
    /// Distinguishes this process's batches from those of other nodes and of earlier runs.
    session: u64,
    waiting: Mutex<BatchTable>,
    applied: watch::Sender<AppliedEntry>,
}

#[derive(Default)]
struct BatchTable {
    last: u64,
    /// The leadership of the last applied entry (see `on_entry_applied`), under the lock that also guards the batches.
    leader: Option<LeaderId>,
    batches: BTreeMap<u64, Batch>,
    late: BTreeMap<u64, LateCallback>,
}

impl BatchTable {
    /// Returns the callback of a batch that has been removed, and keeps its late one if it may still be applied.
    fn give_up(&mut self, (number, batch): (u64, Batch), lost: BatchFailure) -> OutcomeCallback {
        let may_be_applied = !matches!(
            lost,
            BatchFailure::NothingDone | BatchFailure::Overloaded | BatchFailure::NotMember
        );
        if let Some(late) = batch.late.filter(|_| may_be_applied) {
            self.late.insert(number, late);
        }
        if self.late.len() > MAX_LATE_BATCHES {
            self.late.pop_first();
        }
        batch.done
    }
}

struct Batch {
    leader: LeaderId,
    route: u64,
    done: OutcomeCallback,
    late: Option<LateCallback>,
}

impl Default for PendingBatches {
    fn default() -> Self {
        Self {
            session: clock::random_u64(),
            waiting: Mutex::default(),
            applied: watch::Sender::default(),
        }
    }
}

impl PendingBatches {
    /// Registers a batch that only `leader` may propose. `route` identifies the stream that carries it to the leader.
    ///
    /// Returns `None` if that leadership has already ended; `done` then receives [`BatchFailure::NothingDone`].
    pub fn register(
        &self,
        leader: LeaderId,
        route: u64,
        commands: u32,
        (done, late): (OutcomeCallback, Option<LateCallback>),
    ) -> Option<Origin> {
        let mut waiting = self.waiting.lock();
        if waiting.leader > Some(leader) {
            drop(waiting);
            done(Err(BatchFailure::NothingDone));
            return None;
        }
        waiting.last += 1;
        let number = waiting.last;
        waiting.batches.insert(
            number,
            Batch {
                leader,
                route,
                done,
                late,
            },
        );
        Some(Origin {
            session: self.session,
            batch: number,
            commands,
        })
    }

    /// Fails a batch. Does nothing if the batch has already completed.
    pub fn fail(&self, batch: u64, lost: BatchFailure) {
        let mut waiting = self.waiting.lock();
        if let Some(batch) = waiting.batches.remove_entry(&batch) {
            let done = waiting.give_up(batch, lost);
            drop(waiting);
            done(Err(lost));
        }
    }

    /// Fails all batches of one route.
    pub fn fail_route(&self, route: u64, lost: BatchFailure) {
        self.fail_if(|batch| batch.route == route, lost);
    }

    /// Fails all batches.
    pub fn fail_all(&self, lost: BatchFailure) {
        self.fail_if(|_| true, lost);
    }

    fn fail_if(&self, gone: impl Fn(&Batch) -> bool, lost: BatchFailure) {
        let given_up: Vec<OutcomeCallback> = {
            let mut waiting = self.waiting.lock();
            let batches = std::mem::take(&mut waiting.batches).into_iter();
            let (given_up, stay): (BTreeMap<_, _>, _) = batches.partition(|(_, batch)| gone(batch));
            waiting.batches = stay;
            let given_up = given_up.into_iter();
            given_up.map(|batch| waiting.give_up(batch, lost)).collect()
        };
        for done in given_up {
            done(Err(lost));
        }
    }

    /// Whether this process proposed the command at position `command` in an entry.
    pub(super) fn is_own(&self, origins: &[Origin], command: usize) -> bool {
        let mut end = 0;
        let origin = origins.iter().find(|origin| {
            end += origin.commands as usize;
            command < end
        });
        origin.is_some_and(|origin| origin.session == self.session)
    }

    /// Called after an entry is applied. Delivers the outcomes of this process's batches in that entry.
    pub(super) fn on_entry_applied(
        &self,
        entry: AppliedEntry,
        origins: &[Origin],
        outcomes: Vec<Outcome>,
    ) {
        let mut outcomes = outcomes.into_iter();
        for origin in origins {
            let count = origin.commands as usize;
            if origin.session != self.session {
                outcomes.by_ref().take(count).for_each(drop);
                continue;
            }
            let batch = self.waiting.lock().batches.remove(&origin.batch);
            let outcomes: Vec<Outcome> = outcomes.by_ref().take(count).collect();
            if let Some(batch) = batch {
                (batch.done)(Ok(outcomes));
                continue;
            }
            let late = self.waiting.lock().late.remove(&origin.batch);
            if let Some(late) = late {
                late(&outcomes);
            }
        }
        let is_new_leader = {
            let mut waiting = self.waiting.lock();
            let is_new = entry.leader > waiting.leader;
            waiting.leader = waiting.leader.max(entry.leader);
            is_new
        };
        if is_new_leader {
            self.fail_if(
                |batch| Some(batch.leader) < entry.leader,
                BatchFailure::NothingDone,
            );
        }
        self.applied.send_replace(entry);
    }

    /// Called after a snapshot has replaced the state. It is then unknown which batches the state includes.
    pub(super) fn on_snapshot_installed(&self, entry: AppliedEntry) {
        self.fail_all(BatchFailure::Unknown);
        let mut waiting = self.waiting.lock();
        waiting.leader = waiting.leader.max(entry.leader);
        drop(waiting);
        self.applied.send_replace(entry);
    }

    pub(super) fn last_applied(&self) -> Option<LogId> {
        let applied = *self.applied.borrow();
        Some(LogId::new(applied.leader?, applied.index))
    }

    /// Waits until the log is applied far enough for a read; false if the node has stopped.
    pub async fn wait_until_applied(&self, read: ReadIndex) -> bool {
        let mut applied = self.applied.subscribe();
        let reached = applied
            .wait_for(|applied| read.is_reached_by(*applied))
            .await;
        reached.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::raft::member_id::MemberId;

    type Responses = Arc<Mutex<Vec<(u64, Result<usize, BatchFailure>)>>>;

    fn register(
        batches: &PendingBatches,
        answers: &Responses,
        name: u64,
        term: u64,
    ) -> Option<Origin> {
        let answers = answers.clone();
        let done = move |result: Result<Vec<Outcome>, BatchFailure>| {
            answers
                .lock()
                .push((name, result.map(|outcomes| outcomes.len())));
        };
        batches.register(leader(term), name, 2, (Box::new(done), None))
    }

    fn leader(term: u64) -> LeaderId {
        let node_id = MemberId::founder(2);
        LeaderId { term, node_id }
    }

    fn entry(term: u64, index: u64) -> AppliedEntry {
        let leader = Some(leader(term));
        AppliedEntry { index, leader }
    }

    fn outcomes(count: usize) -> Vec<Outcome> {
        vec![Outcome::Task(None); count]
    }

    #[test]
    fn outcomes_find_who_waits() {
        let (batches, answers) = (PendingBatches::default(), Responses::default());
        let mine = register(&batches, &answers, 1, 5).unwrap();
        let others = Origin {
            session: mine.session ^ 1,
            ..mine
        };
        batches.on_entry_applied(entry(5, 1), &[others], outcomes(2));
        assert!(answers.lock().is_empty());
        batches.on_entry_applied(entry(5, 2), &[others, mine], outcomes(4));
        assert_eq!(*answers.lock(), [(1, Ok(2))]);
    }

    #[test]
    fn a_later_term_ends_the_waiting() {
        let (batches, answers) = (PendingBatches::default(), Responses::default());
        register(&batches, &answers, 1, 5).unwrap();
        let late = register(&batches, &answers, 2, 6).unwrap();
        batches.on_entry_applied(entry(6, 1), &[], Vec::new());
        assert_eq!(*answers.lock(), [(1, Err(BatchFailure::NothingDone))]);
        assert_eq!(register(&batches, &answers, 3, 5), None);
        assert_eq!(
            answers.lock().last(),
            Some(&(3, Err(BatchFailure::NothingDone)))
        );
        batches.on_entry_applied(entry(6, 2), &[late], outcomes(2));
        assert_eq!(answers.lock().last(), Some(&(2, Ok(2))));
    }

    #[test]
    fn another_leader_of_the_same_term_ends_the_waiting() {
        let (batches, answers) = (PendingBatches::default(), Responses::default());
        register(&batches, &answers, 1, 5).unwrap();
        let (term, node_id) = (5, MemberId::founder(3));
        let other = AppliedEntry {
            index: 1,
            leader: Some(LeaderId { term, node_id }),
        };
        batches.on_entry_applied(other, &[], Vec::new());
        assert_eq!(*answers.lock(), [(1, Err(BatchFailure::NothingDone))]);
        assert_eq!(register(&batches, &answers, 2, 5), None);
    }

    #[test]
    fn a_snapshot_hides_what_was_done() {
        let (batches, answers) = (PendingBatches::default(), Responses::default());
        register(&batches, &answers, 1, 5).unwrap();
        batches.on_snapshot_installed(entry(7, 9));
        assert_eq!(*answers.lock(), [(1, Err(BatchFailure::Unknown))]);
        assert_eq!(register(&batches, &answers, 2, 6), None);
    }

    #[test]
    fn a_route_is_given_up_as_a_whole() {
        let (batches, answers) = (PendingBatches::default(), Responses::default());
        let first = register(&batches, &answers, 1, 5).unwrap();
        register(&batches, &answers, 2, 5).unwrap();
        batches.fail_route(2, BatchFailure::Unknown);
        batches.fail(first.batch, BatchFailure::Overloaded);
        batches.fail(first.batch, BatchFailure::Unknown);
        assert_eq!(
            *answers.lock(),
            [
                (2, Err(BatchFailure::Unknown)),
                (1, Err(BatchFailure::Overloaded))
            ]
        );
    }
}
