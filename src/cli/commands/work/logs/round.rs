//! The order in which one round sends the changed logs, and their division into calls.

use std::collections::VecDeque;

use super::attempt::{Log, SharedLog};
use crate::clock;
use crate::proto::v1alpha1::TaskLogWrite;

const MAX_CALL_BYTES: usize = 256 << 10;
/// Added to the size of each write, which also keeps a call below the server's 1,000 writes.
const WRITE_OVERHEAD: usize = 300;

/// In the order of sending.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Failed,
    Running,
    Completed,
    Rejected,
}

fn rank(log: &Log) -> Rank {
    match log.has_succeeded {
        _ if log.is_rejected => Rank::Rejected,
        Some(false) => Rank::Failed,
        None => Rank::Running,
        Some(true) => Rank::Completed,
    }
}

pub enum CallError {
    Unavailable,
    /// One of the call's logs may be the reason.
    Rejected,
}

pub struct Round {
    queue: VecDeque<SharedLog>,
    /// The writes of the call in flight.
    batch: Vec<(SharedLog, TaskLogWrite)>,
    /// Whether the server has stored everything so far.
    pub is_stored: bool,
}

impl Round {
    /// Within a rank, the log that has waited longest goes first, so a flood starves no other.
    pub fn new(mut logs: Vec<SharedLog>) -> Self {
        logs.sort_by_cached_key(|log| {
            let log = log.lock();
            (rank(&log), log.sent_at, log.pages.unsent_bytes())
        });
        Self {
            queue: logs.into(),
            batch: Vec::new(),
            is_stored: true,
        }
    }

    /// Takes the writes of as many logs as fit in one call. A rejected log goes alone.
    pub fn next_call(&mut self) -> Option<Vec<TaskLogWrite>> {
        let (mut bytes, now) = (0, clock::monotonic());
        while let Some(shared) = self.queue.front().cloned() {
            let mut log = shared.lock();
            let writes = log.writes();
            let sizes = writes.iter().map(|write| write.text.len() + WRITE_OVERHEAD);
            bytes += sizes.sum::<usize>();
            if !self.batch.is_empty() && (bytes > MAX_CALL_BYTES || log.is_rejected) {
                break;
            }
            if !writes.is_empty() {
                log.sent_at = Some(now);
            }
            self.batch
                .extend(writes.into_iter().map(|write| (shared.clone(), write)));
            self.queue.pop_front();
        }
        // An overloaded server drops the end of a call.
        self.batch.sort_by_cached_key(|(log, _)| {
            let log = log.lock();
            (rank(&log), log.stored_at)
        });
        let writes = self.batch.iter().map(|(_, write)| write.clone());
        (!self.batch.is_empty()).then(|| writes.collect())
    }

    /// Records the result of the call: the indexes of the dropped writes, or an error.
    pub fn record(&mut self, result: &Result<Vec<i32>, CallError>) {
        let first_rank = self.batch.first().map(|(log, _)| rank(&log.lock()));
        for (index, (log, write)) in (0..).zip(self.batch.drain(..)) {
            let mut log = log.lock();
            match result {
                Ok(dropped) if !dropped.contains(&index) => {
                    log.acknowledge(&write);
                    (log.stored_at, log.is_rejected) = (Some(clock::monotonic()), false);
                }
                Err(CallError::Rejected) => log.is_rejected = true,
                _ => {}
            }
        }
        if result.as_ref().is_ok_and(Vec::is_empty) {
            return;
        }
        // Logs that the server never stores must not block those of a later rank.
        self.queue
            .retain(|log| Some(rank(&log.lock())) > first_rank);
        self.is_stored = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(letter: &str, pages: usize, has_succeeded: Option<bool>) -> SharedLog {
        let log = SharedLog::default();
        (0..pages).for_each(|_| log.lock().pages.push(&letter.repeat(4096)));
        log.lock().has_succeeded = has_succeeded;
        log
    }

    /// Returns the letters of the logs in each call.
    fn send(logs: &[SharedLog], respond: fn(&str) -> Result<Vec<i32>, CallError>) -> Vec<String> {
        let (mut round, mut calls) = (Round::new(logs.to_vec()), Vec::new());
        while let Some(writes) = round.next_call() {
            let mut letters = Vec::from_iter(writes.iter().map(|write| &write.text[..1]));
            letters.dedup();
            round.record(&respond(&letters.concat()));
            calls.push(letters.concat());
        }
        calls
    }

    #[test]
    fn rejected_log_is_sent_last_and_alone() {
        let respond = |call: &str| match call.contains('x') {
            true => Err(CallError::Rejected),
            false => Ok(Vec::new()),
        };
        let mut logs = vec![log("x", 1, Some(false)), log("a", 1, None)];
        assert_eq!(send(&logs, respond), ["xa"]);
        logs.push(log("b", 1, Some(true)));
        assert_eq!(send(&logs, respond), ["b", "x"]);
        assert_eq!(send(&logs, respond), ["a", "x"]);
        assert!(!logs[1].lock().is_rejected);
    }

    #[test]
    fn failed_attempts_go_first_and_an_outage_rejects_none() {
        let logs = [
            log("c", 1, Some(true)),
            log("r", 1, None),
            log("f", 1, Some(false)),
        ];
        assert_eq!(send(&logs, |_| Err(CallError::Unavailable)), ["frc"]);
        assert_eq!(send(&logs, |_| Ok(Vec::new())), ["frc"]);
    }

    #[test]
    fn dropped_logs_block_no_later_rank() {
        let mut logs = Vec::from(["a", "b", "c", "d"].map(|letter| log(letter, 16, Some(false))));
        logs.push(log("r", 1, None));
        assert_eq!(send(&logs, |_| Ok((0..99).collect())), ["abc", "r"]);
    }
}
