//! Commit notices: append requests without entries, which only report a new commit index.
//!
//! openraft sends one after every commit, which doubles the messages of an entry. Two rules remove them where they serve
//! nobody. Raft's safety depends on neither message: a commit may be reported at any later time.
//!
//! - A follower that has no callers stores each entry immediately, but learns of commits only at intervals. It then
//!   applies many entries together, which also costs less. A read on that follower does not wait for the interval,
//!   because its ReadIndex causes a heartbeat, which carries the commit index.
//! - A follower does not respond to a notice if the response would repeat its previous one.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Poll, ready};
use std::time::Duration;

use futures::{Stream, StreamExt};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use tokio::time::{Sleep, sleep};

use crate::clock;
use crate::raft::types::{LogId, TypeConfig};

/// The longest delay of a notice.
const MAX_DELAY: Duration = Duration::from_millis(10);
/// How long a follower gets its notices immediately after it has forwarded commands or asked for a ReadIndex.
const CALL_MEMORY: Duration = Duration::from_secs(1);

type Request = AppendEntriesRequest<TypeConfig>;

/// What the leader knows about the callers of one follower.
#[derive(Default)]
pub(super) struct FollowerCallers {
    /// From the follower's last response. Versions up to 0.6.0 never report it.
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

/// The commit index of one stream, as far as the leader has reported it.
#[derive(Default)]
struct ReportedCommit {
    reported: Option<LogId>,
    /// The notice of a later commit.
    withheld: Option<Request>,
}

impl ReportedCommit {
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

    fn release(&mut self) -> Option<Request> {
        self.withheld.take().map(|notice| self.report(notice))
    }
}

/// The leader's side: reports commits to a follower without callers only once per [`MAX_DELAY`]. Entries are not delayed.
pub(super) fn delay_unneeded(
    first: Request,
    rest: impl Stream<Item = Request> + Unpin,
    callers: Arc<FollowerCallers>,
) -> impl Stream<Item = Request> + Unpin {
    let (mut rest, mut commit) = (rest.fuse(), ReportedCommit::default());
    // openraft waits for the response to a stream's first request, even if it has no entries.
    let first = futures::stream::iter([commit.report(first)]);
    let mut timer: Option<Pin<Box<Sleep>>> = None;
    first.chain(futures::stream::poll_fn(move |cx| {
        loop {
            if commit.withheld.is_some() && timer.is_none() {
                timer = Some(Box::pin(sleep(MAX_DELAY)));
            }
            let expired = timer.take_if(|timer| timer.as_mut().poll(cx).is_ready());
            let next = match expired {
                Some(_) => commit.release(),
                None => match ready!(rest.poll_next_unpin(cx)) {
                    Some(request) if callers.is_empty() => commit.withhold(request),
                    Some(request) => Some(commit.report(request)),
                    None => return Poll::Ready(commit.release()),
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
    use futures::FutureExt;
    use openraft::raft::AppendError;
    use tokio::sync::mpsc;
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

    /// The input, and the commit index and number of entries of each request that the follower gets.
    fn stream_to(
        callers: &Arc<FollowerCallers>,
    ) -> (
        mpsc::UnboundedSender<Request>,
        impl Stream<Item = (u64, usize)> + Unpin + use<>,
    ) {
        let (input, requests) = mpsc::unbounded_channel();
        let mut sent = delay_unneeded(
            notice(0),
            UnboundedReceiverStream::new(requests),
            callers.clone(),
        );
        assert!(
            sent.next().now_or_never().is_some(),
            "the first request is delayed"
        );
        let summary = |sent: Request| (sent.leader_commit.unwrap().index, sent.entries.len());
        (input, sent.map(summary))
    }

    fn no_callers() -> Arc<FollowerCallers> {
        let callers = Arc::<FollowerCallers>::default();
        callers.record_response(true);
        callers
    }

    #[tokio::test(start_paused = true)]
    async fn follower_without_callers_gets_entries_immediately_and_their_commits_together() {
        let (input, mut sent) = stream_to(&no_callers());
        for committed in 0..3 {
            input.send(entry_after(committed)).unwrap();
            input.send(notice(committed + 1)).unwrap();
            assert_eq!(sent.next().now_or_never(), Some(Some((0, 1))));
            assert_eq!(sent.next().now_or_never(), None);
        }
        assert_eq!(sent.next().await, Some((3, 0)));
        let later = tokio::time::timeout(MAX_DELAY * 3, sent.next()).await;
        assert!(later.is_err(), "{later:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn steady_entries_do_not_postpone_the_commit() {
        let (input, mut sent) = stream_to(&no_callers());
        for committed in 0..100 {
            input.send(entry_after(committed)).unwrap();
            let (reported, _) = sent
                .by_ref()
                .filter(|sent| std::future::ready(sent.1 > 0))
                .next()
                .await
                .unwrap();
            assert!(committed - reported <= 12, "{reported} of {committed}");
            tokio::time::advance(MAX_DELAY / 10).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn first_call_on_a_follower_ends_the_delay() {
        let callers = no_callers();
        let (input, mut sent) = stream_to(&callers);
        input.send(notice(1)).unwrap();
        assert_eq!(sent.next().now_or_never(), None);
        callers.record_call();
        input.send(entry_after(1)).unwrap();
        assert_eq!(sent.next().now_or_never(), Some(Some((1, 1))));
    }

    #[tokio::test(start_paused = true)]
    async fn last_commit_arrives_after_the_delay_or_before_the_stream_ends() {
        let (input, mut sent) = stream_to(&no_callers());
        for committed in [1, 3] {
            input.send(notice(committed)).unwrap();
            input.send(notice(committed + 1)).unwrap();
            let next = tokio::time::timeout(MAX_DELAY * 2, sent.next()).await;
            assert_eq!(next, Ok(Some((committed + 1, 0))));
        }
        input.send(notice(5)).unwrap();
        drop(input);
        assert_eq!(sent.collect::<Vec<_>>().now_or_never(), Some(vec![(5, 0)]));
    }

    #[tokio::test(start_paused = true)]
    async fn follower_with_callers_or_of_an_earlier_version_gets_each_commit_immediately() {
        let (calling, waiting) = (no_callers(), no_callers());
        calling.record_call();
        waiting.record_response(false);
        for callers in [calling, waiting, Arc::default()] {
            let (input, mut sent) = stream_to(&callers);
            input.send(notice(1)).unwrap();
            assert_eq!(sent.next().now_or_never(), Some(Some((1, 0))));
        }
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
