//! Commit notices: append requests without entries, which only report a new commit index.
//!
//! openraft sends one after every commit, which doubles the messages of an entry. Two rules remove them where they serve
//! nobody. Raft's safety depends on neither message: a commit may be reported at any later time.
//!
//! - While entries arrive steadily, a follower that has no callers stores each one immediately, but learns of commits
//!   only at intervals. It then applies many entries together, which also costs less. A read on that follower normally
//!   doesn't wait for the interval, because its ReadIndex causes a heartbeat, which carries the commit index.
//! - A follower does not respond to a notice if the response would repeat its previous one.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Poll, ready};
use std::time::Duration;

use futures::{Stream, StreamExt};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use tokio::time::{Sleep, sleep};

use crate::raft::types::{LogId, TypeConfig};
use crate::{clock, simulation};

/// The longest delay of a notice.
const MAX_DELAY: Duration = Duration::from_millis(10);
/// Notices are delayed only after this many consecutive intervals with several entries. Delaying occasional ones would
/// save nothing, and warnings that use a follower's local state would miss the most recent change.
const BUSY_INTERVALS: u32 = 5;
/// How long a follower gets its notices immediately after it has forwarded commands or asked for a ReadIndex.
const CALL_MEMORY: Duration = Duration::from_secs(1);

type Request = AppendEntriesRequest<TypeConfig>;

/// What the leader knows about the callers of one follower.
#[derive(Default)]
pub(super) struct FollowerCallers {
    /// From the follower's last response.
    has_no_waiters: AtomicBool,
    /// In milliseconds on the monotonic clock.
    active_until_ms: AtomicU64,
}

impl FollowerCallers {
    pub fn record_response(&self, has_no_waiters: bool) {
        self.has_no_waiters.store(has_no_waiters, Ordering::Relaxed);
    }

    /// Records a request that the follower has sent for a caller.
    pub fn record_call(&self) {
        let until = clock::monotonic() + CALL_MEMORY;
        self.active_until_ms
            .store(until.as_millis() as u64, Ordering::Relaxed);
    }

    fn is_empty(&self) -> bool {
        let until = Duration::from_millis(self.active_until_ms.load(Ordering::Relaxed));
        self.has_no_waiters.load(Ordering::Relaxed) && clock::monotonic() >= until
    }
}

/// Decides when one stream reports commits. Time passes in intervals of [`MAX_DELAY`].
#[derive(Default)]
struct CommitReporter {
    reported: Option<LogId>,
    /// The notice of a later commit.
    withheld: Option<Request>,
    /// The requests with entries in the current interval, while the follower had no callers.
    appends: u32,
    busy_intervals: u32,
}

impl CommitReporter {
    /// Returns the part of a request that is sent now.
    fn pass(&mut self, request: Request, callers: &FollowerCallers) -> Option<Request> {
        if !callers.is_empty() {
            return Some(self.report(request));
        }
        self.appends += u32::from(!request.entries.is_empty());
        // Simulations have too little traffic to test the delay otherwise.
        match self.busy_intervals >= BUSY_INTERVALS || simulation::is_enabled() {
            true => self.withhold(request),
            false => Some(self.report(request)),
        }
    }

    fn report(&mut self, request: Request) -> Request {
        (self.reported, self.withheld) = (request.leader_commit, None);
        request
    }

    /// Splits a request into its entries, which are returned, and a notice, which replaces any earlier one.
    fn withhold(&mut self, mut request: Request) -> Option<Request> {
        let last = request.entries.last().map(|entry| entry.log_id);
        self.withheld = (request.leader_commit > self.reported).then(|| Request {
            vote: request.vote,
            prev_log_id: last.or(request.prev_log_id),
            entries: Vec::new(),
            leader_commit: request.leader_commit,
        });
        request.leader_commit = self.reported;
        last.map(|_| request)
    }

    /// Returns the notice that was withheld during the interval.
    fn end_interval(&mut self) -> Option<Request> {
        self.busy_intervals = match std::mem::take(&mut self.appends) {
            0 | 1 => 0,
            _ => self.busy_intervals.saturating_add(1),
        };
        self.withheld.take().map(|notice| self.report(notice))
    }

    fn needs_timer(&self) -> bool {
        self.withheld.is_some() || self.appends > 0 || self.busy_intervals > 0
    }
}

/// The leader's side: reports steady commits to a follower without callers only once per [`MAX_DELAY`]. Entries are not
/// delayed.
pub(super) fn delay_unneeded(
    first: Request,
    rest: impl Stream<Item = Request> + Unpin,
    callers: Arc<FollowerCallers>,
) -> impl Stream<Item = Request> + Unpin {
    let (mut rest, mut reporter) = (rest.fuse(), CommitReporter::default());
    // openraft waits for the response to a stream's first request, even if it has no entries.
    let first = futures::stream::iter([reporter.report(first)]);
    let mut timer: Option<Pin<Box<Sleep>>> = None;
    first.chain(futures::stream::poll_fn(move |cx| {
        loop {
            if timer.is_none() && reporter.needs_timer() {
                timer = Some(Box::pin(sleep(MAX_DELAY)));
            }
            let next = match timer.take_if(|timer| timer.as_mut().poll(cx).is_ready()) {
                Some(_) => reporter.end_interval(),
                None => match ready!(rest.poll_next_unpin(cx)) {
                    Some(request) => reporter.pass(request, &callers),
                    None => return Poll::Ready(reporter.end_interval()),
                },
            };
            if next.is_some() {
                return Poll::Ready(next);
            }
        }
    }))
}

/// The follower's side: finds the responses of one stream that the leader does not need.
#[derive(Default)]
pub(super) struct RepeatedMatches {
    /// Set by the leader's request. Versions up to 0.6.0 expect every response.
    pub may_be_omitted: Arc<AtomicBool>,
    last: Option<Option<LogId>>,
}

impl RepeatedMatches {
    pub fn is_needed(&mut self, response: &AppendResult<TypeConfig>) -> bool {
        let Ok(matched) = response else { return true };
        self.last.replace(*matched) != Some(*matched)
            || !self.may_be_omitted.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use openraft::raft::AppendError;
    use tokio::sync::mpsc;
    use tokio::time::timeout;
    use tokio_stream::wrappers::UnboundedReceiverStream;

    use super::*;
    use crate::raft::member_id::MemberId;
    use crate::raft::types::{Entry, LeaderId, Payload, Vote};

    fn vote() -> Vote {
        Vote::new_committed(1, MemberId::founder(1))
    }

    fn log_id(index: u64) -> LogId {
        let leader: LeaderId = vote().leader_id;
        LogId::new(leader, index)
    }

    fn notice(committed: u64) -> Request {
        Request {
            vote: vote(),
            prev_log_id: Some(log_id(committed)),
            entries: Vec::new(),
            leader_commit: Some(log_id(committed)),
        }
    }

    fn entry_after(committed: u64) -> Request {
        let entry = Entry {
            log_id: log_id(committed + 1),
            payload: Payload::Blank,
        };
        Request {
            entries: vec![entry],
            ..notice(committed)
        }
    }

    /// A request's previous entry, its number of entries, and its commit index.
    type Summary = (u64, usize, u64);

    fn summary(request: Request) -> Summary {
        let index = |id: Option<LogId>| id.unwrap().index;
        (
            index(request.prev_log_id),
            request.entries.len(),
            index(request.leader_commit),
        )
    }

    /// Appends and commits the entry with this index, and returns what the follower gets.
    fn commit(
        reporter: &mut CommitReporter,
        callers: &FollowerCallers,
        index: u64,
    ) -> Vec<Summary> {
        let requests = [entry_after(index - 1), notice(index)].into_iter();
        requests
            .filter_map(|request| reporter.pass(request, callers))
            .map(summary)
            .collect()
    }

    /// Has reported 100 commits, ten per interval.
    fn busy_reporter(callers: &FollowerCallers) -> CommitReporter {
        let mut reporter = CommitReporter::default();
        for index in 1..=100 {
            commit(&mut reporter, callers, index);
            if index % 10 == 0 {
                reporter.end_interval();
            }
        }
        reporter
    }

    fn no_callers() -> FollowerCallers {
        let callers = FollowerCallers::default();
        callers.record_response(true);
        callers
    }

    #[test]
    fn busy_follower_without_callers_gets_entries_immediately_and_their_commits_together() {
        let callers = no_callers();
        let mut reporter = busy_reporter(&callers);
        for index in 101..=103 {
            assert_eq!(
                commit(&mut reporter, &callers, index),
                [(index - 1, 1, 100)]
            );
        }
        assert_eq!(reporter.end_interval().map(summary), Some((103, 0, 103)));
        assert_eq!(reporter.end_interval().map(summary), None);
    }

    #[test]
    fn commit_that_came_with_an_entry_is_reported_after_that_entry() {
        let callers = no_callers();
        let mut reporter = busy_reporter(&callers);
        commit(&mut reporter, &callers, 101);
        assert_eq!(
            reporter.pass(entry_after(101), &callers).map(summary),
            Some((101, 1, 100))
        );
        assert_eq!(reporter.end_interval().map(summary), Some((102, 0, 101)));
    }

    #[test]
    fn commits_after_a_pause_are_reported_immediately() {
        let callers = no_callers();
        let mut reporter = busy_reporter(&callers);
        reporter.end_interval();
        assert!(!reporter.needs_timer());
        for index in 101..=110 {
            let expected = [(index - 1, 1, index - 1), (index, 0, index)];
            assert_eq!(commit(&mut reporter, &callers, index), expected);
        }
    }

    #[test]
    fn follower_with_callers_or_of_an_earlier_version_gets_each_commit_immediately() {
        let (calling, waiting) = (no_callers(), no_callers());
        calling.record_call();
        waiting.record_response(false);
        for callers in [calling, waiting, FollowerCallers::default()] {
            let mut reporter = busy_reporter(&no_callers());
            commit(&mut reporter, &no_callers(), 101);
            assert_eq!(
                commit(&mut reporter, &callers, 102),
                [(101, 1, 101), (102, 0, 102)]
            );
        }
    }

    #[tokio::test]
    async fn withheld_commit_arrives_without_a_further_request() {
        let (input, rest) = mpsc::unbounded_channel();
        let rest = UnboundedReceiverStream::new(rest);
        let mut sent = delay_unneeded(notice(0), rest, Arc::new(no_callers())).map(summary);
        let mut index = 0;
        // Append until an entry arrives without the previous commit, which shows that the delay has begun.
        let test = async {
            loop {
                input.send(entry_after(index)).unwrap();
                let mut entries = sent.by_ref().filter(|sent| std::future::ready(sent.1 > 0));
                if entries.next().await.unwrap().2 < index {
                    return sent.next().await;
                }
                index += 1;
            }
        };
        let last = timeout(Duration::from_secs(60), test).await;
        assert_eq!(last, Ok(Some((index + 1, 0, index))));
    }

    #[test]
    fn only_repeated_matches_are_omitted_and_only_with_permission() {
        let rejection = Err(AppendError::HigherVote(vote()));
        let matched = |index| Ok(Some(log_id(index)));
        let responses = [Ok(None), matched(1), matched(1), matched(2), rejection];
        for (is_permitted, expected) in
            [(true, [true, true, false, true, true]), (false, [true; 5])]
        {
            let mut repeats = RepeatedMatches::default();
            repeats
                .may_be_omitted
                .store(is_permitted, Ordering::Relaxed);
            assert_eq!(
                responses.each_ref().map(|it| repeats.is_needed(it)),
                expected
            );
        }
    }
}
