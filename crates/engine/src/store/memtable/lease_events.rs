//! Notifies worker streams when their sessions gain or lose leases.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::mpsc;
use uuid::Uuid;

use crate::store::reserved::SEPARATOR;
use crate::store::rows::{Name, Task};

/// The names under which a session's leases may be stored. Before cluster version 2, names had no caller part, so
/// claims that were in progress during the upgrade still use the earlier name for an anonymous caller.
pub fn session_aliases(session: &str) -> [Name; 2] {
    let plain = canonical_name(session);
    [plain.into(), format!("{SEPARATOR}{plain}").into()]
}

/// The name under which a session's stream and its fence are registered.
pub(crate) fn canonical_name(session: &str) -> &str {
    session.strip_prefix(SEPARATOR).unwrap_or(session)
}

/// A change in the leases of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseEvent {
    /// The session has claimed this task.
    Claimed(Arc<Task>),
    /// A lease has ended, for any reason.
    Ended {
        /// The task.
        uuid: Uuid,
        /// The attempt that had the lease.
        attempt: i64,
        /// The queue's time limit in seconds, if that has ended the attempt; otherwise 0.
        time_limit_s: i64,
    },
}

/// The lease events of one session, in order.
pub type LeaseFeed = mpsc::UnboundedReceiver<LeaseEvent>;

/// The sessions that a stream on this node watches. Costs nothing while there are none.
#[derive(Debug, Default)]
pub struct WatchedSessions {
    sessions: BTreeMap<Name, Watcher>,
    /// At this many sessions, those whose streams have ended are removed.
    bound: usize,
}

/// A stream that watches a session.
#[derive(Debug)]
struct Watcher {
    stream: u64,
    /// Whether the stream's takeover of the session has been applied from the log.
    has_taken_over: bool,
    news: mpsc::UnboundedSender<LeaseEvent>,
}

impl WatchedSessions {
    /// Starts watching a session. The previous watcher receives no more events, and its receiver closes.
    pub fn watch(&mut self, session: &Name, stream: u64) -> LeaseFeed {
        if self.sessions.len() >= self.bound {
            self.sessions.retain(|_, watcher| !watcher.news.is_closed());
            self.bound = 2 * (self.sessions.len() + 1);
        }
        // The number of events is bounded by the number of the session's leases.
        let (news, feed) = mpsc::unbounded_channel();
        let watcher = Watcher {
            stream,
            has_taken_over: false,
            news,
        };
        self.sessions
            .insert(canonical_name(session).into(), watcher);
        feed
    }

    /// Assigns the session to this stream, which may be on any node. The previous stream receives no more events.
    pub fn take_over(&mut self, session: &Name, stream: u64) {
        match self.sessions.get_mut(canonical_name(session)) {
            Some(watcher) if watcher.stream == stream => watcher.has_taken_over = true,
            Some(watcher) if watcher.has_taken_over => {
                drop(self.sessions.remove(canonical_name(session)))
            }
            // The local watcher's own takeover comes later in the log.
            _ => {}
        }
    }

    /// Whether a stream on this node watches the session.
    pub fn contains(&self, session: &Name) -> bool {
        self.sessions.contains_key(canonical_name(session))
    }

    /// Whether a stream on this node watches any session. Removes ended streams as it searches.
    pub fn has_any(&mut self) -> bool {
        while let Some(first) = self.sessions.first_entry() {
            if !first.get().news.is_closed() {
                return true;
            }
            first.remove();
        }
        false
    }

    /// Sends the events for a live task that was changed, added or removed.
    pub fn notify(&self, before: Option<&Arc<Task>>, after: Option<&Arc<Task>>) {
        if self.sessions.is_empty() {
            return;
        }
        let watcher = |task: &Arc<Task>| self.sessions.get(canonical_name(task.session()?));
        let lease = |task: &Arc<Task>| Some((watcher(task)?, task.attempt));
        let was = before.and_then(|task| Some((task, lease(task)?)));
        let is = after.and_then(|task| Some((task, lease(task)?)));
        if let (Some((before, _)), Some((after, _))) = (was, is)
            && (before.session(), before.attempt) == (after.session(), after.attempt)
        {
            return;
        }
        // Send errors are ignored, since a closed stream needs no events.
        if let Some((task, (watcher, attempt))) = was {
            let _ = watcher.news.send(LeaseEvent::Ended {
                uuid: task.uuid,
                attempt,
                time_limit_s: after.map_or(0, |after| after.extras.exceeded_time_limit_s(attempt)),
            });
        }
        if let Some((task, (watcher, _))) = is {
            let _ = watcher.news.send(LeaseEvent::Claimed(task.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::task;

    fn held(session: &str, attempt: i64) -> Arc<Task> {
        let mut task = task(7);
        (task.claimed_ns, task.attempt) = (1, attempt);
        task.extras = task.extras.with(|extras| extras.session = session.into());
        Arc::new(task)
    }

    #[test]
    fn a_session_learns_of_its_own_leases() {
        let mut watched = WatchedSessions::default();
        let mut news = watched.watch(&"a".into(), 1);
        let (first, second) = (held("a", 1), held("a", 2));
        watched.notify(None, Some(&held("b", 1)));
        watched.notify(None, Some(&first));
        // An extended lease is the same lease.
        watched.notify(Some(&first), Some(&first.clone()));
        watched.notify(Some(&first), Some(&second));
        watched.notify(Some(&second), Some(&held("b", 3)));
        let ended = |attempt| LeaseEvent::Ended {
            uuid: first.uuid,
            attempt,
            time_limit_s: 0,
        };
        let expected = [
            LeaseEvent::Claimed(first.clone()),
            ended(1),
            LeaseEvent::Claimed(second),
            ended(2),
        ];
        for one in expected {
            assert_eq!(news.try_recv(), Ok(one));
        }
        assert!(news.try_recv().is_err());
    }

    #[test]
    fn a_later_watcher_takes_over() {
        let mut watched = WatchedSessions::default();
        let mut first = watched.watch(&"a".into(), 1);
        let mut second = watched.watch(&"a".into(), 2);
        watched.notify(None, Some(&held("a", 1)));
        assert!(first.try_recv().is_err() && first.is_closed());
        assert!(second.try_recv().is_ok());
        // A takeover may also happen on another node. The log determines the order.
        watched.take_over(&"a".into(), 1);
        watched.take_over(&"a".into(), 2);
        assert!(!second.is_closed());
        watched.take_over(&"a".into(), 3);
        assert!(second.is_closed());
    }

    #[test]
    fn streams_that_have_ended_are_forgotten() {
        let mut watched = WatchedSessions::default();
        for session in 0..1000 {
            drop(watched.watch(&format!("{session}").into(), 1));
        }
        assert!(watched.sessions.len() < 5);
    }
}
