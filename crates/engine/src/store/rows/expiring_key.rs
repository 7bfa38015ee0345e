//! The keys of the expiring rows, whose table has several owners.

use std::fmt;

use super::name::Name;
use crate::store::reserved::SEPARATOR;

// Each prefix has two control characters, because the key of an anonymous caller's response begins with one.
const RESULT: &str = "\u{1f}\u{1f}";
const RUN: &str = "\u{1f}\u{1e}";
const LIMIT: &str = "\u{1f}\u{1d}";
const VIRTUAL_TIME: &str = "\u{1f}\u{1c}";
const STEP: &str = "\u{1f}\u{18}";
const MESSAGE: &str = "\u{1f}\u{16}";
const DECLINES: &str = "\u{1f}\u{17}";
const SUSPECTS: &str = "\u{1f}\u{07}";
const FENCE: &str = "\u{1f}\u{06}";
/// Sorts late, because scans read the first rows of the table ahead, with their payloads.
const KEPT: &str = "\u{7f}\u{7f}";
const RECORD: &str = "\u{1f}\u{10}";
/// Distinguishes a digest of queue weights from a queue name.
const WEIGHTS_MARK: char = '\u{1e}';
/// Distinguishes a limit's number from a queue name, which contains no control characters.
const LIMIT_MARK: char = '\u{1d}';

/// The key of an expiring row. It is displayed as it is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpiringKey<'a> {
    /// A response, by caller and idempotency key.
    Response(&'a str, &'a str),
    /// A response from before idempotency keys were scoped to their callers.
    GlobalResponse(&'a str),
    /// A result, by the hyphenated uuid of its task; or a published value, by a key that contains a separator.
    Result(&'a str),
    /// A run's record.
    Run(&'a str),
    /// A run's record for one queue.
    RunQueue(&'a str, &'a str),
    /// The spent units and the pause of a limit's key, by the limit's number and the key.
    LimitKey(u64, &'a str),
    /// The claims that the limit with this number could not count.
    UncountedClaims(u64),
    /// A virtual time of fair scheduling.
    VirtualTime(VirtualClock<'a>),
    /// A durable step, by its task's `seq` and its name.
    Step(u64, &'a str),
    /// An unread message, by its inbox and its position there.
    Message(u64, &'a str),
    /// The classes of tasks that a worker has declined, by worker and queue.
    Declines(u64, &'a str),
    /// The tasks that may crash the worker with this id.
    Suspects(u64),
    /// The fence of a worker's session.
    Fence(&'a str),
    /// An archived task's payload or step, by queue and position.
    Kept(&'a str, &'a str),
    /// A keyed record, by namespace, key and entry. The entry is empty for the record itself.
    Record(&'a str, &'a str, &'a str),
}

/// Identifies a virtual time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VirtualClock<'a> {
    /// A queue's own time, at which idle groups start.
    Queue(&'a str),
    /// A queue, and one of its groups.
    Group(&'a str, &'a str),
    /// The own time of the limit with this number, at which idle queues start.
    Limit(u64),
    /// A limit's number, and one of its queues.
    Share(u64, &'a str),
    /// The claims whose queues and weights have this digest.
    Weights(u64),
}

impl<'a> ExpiringKey<'a> {
    /// Parses a stored key; `None` if the text after a reserved prefix is malformed.
    pub fn parse(name: &'a str) -> Option<Self> {
        Some(match name.split_at_checked(2) {
            Some((RESULT, uuid)) => Self::Result(uuid),
            Some((SUSPECTS, worker)) => Self::Suspects(worker.parse().ok()?),
            Some((FENCE, session)) => Self::Fence(session),
            Some((RUN, rest)) => match rest.split_once(SEPARATOR) {
                Some((run, queue)) => Self::RunQueue(run, queue),
                None => Self::Run(rest),
            },
            Some((LIMIT, rest)) => match rest.split_once(SEPARATOR) {
                Some((number, key)) => Self::LimitKey(number.parse().ok()?, key),
                None => Self::UncountedClaims(rest.strip_prefix("uncounted ")?.parse().ok()?),
            },
            Some((VIRTUAL_TIME, rest)) => Self::VirtualTime(parse_clock(rest)),
            Some((STEP, rest)) => {
                let (seq, step) = rest.split_once(':')?;
                Self::Step(u64::from_str_radix(seq, 16).ok()?, step)
            }
            Some((KEPT, rest)) => {
                let (queue, position) = rest.split_once(SEPARATOR)?;
                Self::Kept(queue, position)
            }
            Some((RECORD, rest)) => {
                let (namespace, rest) = rest.split_once(SEPARATOR)?;
                let (key, entry) = rest.split_once(SEPARATOR)?;
                Self::Record(namespace, key, entry)
            }
            Some((MESSAGE, rest)) => {
                let (inbox, position) = rest.split_once(':')?;
                Self::Message(u64::from_str_radix(inbox, 16).ok()?, position)
            }
            Some((DECLINES, rest)) => {
                let (worker, queue) = rest.split_once(':')?;
                Self::Declines(worker.parse().ok()?, queue)
            }
            _ => match name.split_once(SEPARATOR) {
                Some((caller, key)) => Self::Response(caller, key),
                None => Self::GlobalResponse(name),
            },
        })
    }

    /// Parses a stored key only if it is one of a run's, and costs almost nothing otherwise.
    pub fn parse_run(name: &'a str) -> Option<Self> {
        name.starts_with(RUN).then(|| Self::parse(name))?
    }

    /// Whether a stored key belongs to a limit or to fair scheduling. Every lookup asks this, so it parses nothing.
    pub fn is_limit_state(name: &str) -> bool {
        name.starts_with(LIMIT) || name.starts_with(VIRTUAL_TIME)
    }

    /// Whether a stored key is that of a kept payload or step.
    pub fn is_kept(name: &str) -> bool {
        name.starts_with(KEPT)
    }

    /// The stored key.
    pub fn name(self) -> Name {
        match self {
            Self::GlobalResponse(key) => key.into(),
            _ => self.to_string().into(),
        }
    }
}

fn parse_clock(name: &str) -> VirtualClock<'_> {
    if let Some(Ok(digest)) = name.strip_prefix(WEIGHTS_MARK).map(str::parse) {
        return VirtualClock::Weights(digest);
    }
    let parts = name.split_once(SEPARATOR);
    let (outer, inner) = parts.map_or((name, None), |(outer, inner)| (outer, Some(inner)));
    let number = outer.strip_prefix(LIMIT_MARK);
    match (number.and_then(|number| number.parse().ok()), inner) {
        (None, None) => VirtualClock::Queue(outer),
        (None, Some(group)) => VirtualClock::Group(outer, group),
        (Some(number), None) => VirtualClock::Limit(number),
        (Some(number), Some(queue)) => VirtualClock::Share(number, queue),
    }
}

impl fmt::Display for ExpiringKey<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use VirtualClock::{Group, Limit, Queue, Share, Weights};
        match *self {
            Self::Response(caller, key) => write!(f, "{caller}{SEPARATOR}{key}"),
            Self::GlobalResponse(key) => f.write_str(key),
            Self::Result(uuid) => write!(f, "{RESULT}{uuid}"),
            Self::Suspects(worker) => write!(f, "{SUSPECTS}{worker}"),
            Self::Fence(session) => write!(f, "{FENCE}{session}"),
            Self::Run(run) => write!(f, "{RUN}{run}"),
            Self::RunQueue(run, queue) => write!(f, "{RUN}{run}{SEPARATOR}{queue}"),
            Self::LimitKey(number, key) => write!(f, "{LIMIT}{number}{SEPARATOR}{key}"),
            Self::UncountedClaims(number) => write!(f, "{LIMIT}uncounted {number}"),
            Self::VirtualTime(clock) => match clock {
                Queue(queue) => write!(f, "{VIRTUAL_TIME}{queue}"),
                Group(queue, group) => write!(f, "{VIRTUAL_TIME}{queue}{SEPARATOR}{group}"),
                Limit(number) => write!(f, "{VIRTUAL_TIME}{LIMIT_MARK}{number}"),
                Weights(digest) => write!(f, "{VIRTUAL_TIME}{WEIGHTS_MARK}{digest}"),
                Share(number, queue) => {
                    write!(f, "{VIRTUAL_TIME}{LIMIT_MARK}{number}{SEPARATOR}{queue}")
                }
            },
            Self::Kept(queue, position) => write!(f, "{KEPT}{queue}{SEPARATOR}{position}"),
            Self::Step(seq, step) => write!(f, "{STEP}{seq:016x}:{step}"),
            Self::Record(namespace, key, entry) => {
                write!(f, "{RECORD}{namespace}{SEPARATOR}{key}{SEPARATOR}{entry}")
            }
            Self::Message(inbox, position) => write!(f, "{MESSAGE}{inbox:016x}:{position}"),
            Self::Declines(worker, queue) => write!(f, "{DECLINES}{worker}:{queue}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ExpiringKey::{self, *};
    use super::VirtualClock::*;

    #[test]
    fn keys_keep_their_stored_bytes() {
        for (key, stored) in [
            (Response("me", "k"), "me\x1fk"),
            (Response("", "ü"), "\x1fü"),
            (GlobalResponse("k"), "k"),
            (Result("uuid"), "\x1f\x1fuuid"),
            (Run(""), "\x1f\x1e"),
            (Run("r"), "\x1f\x1er"),
            (RunQueue("r", "q"), "\x1f\x1er\x1fq"),
            (LimitKey(26, ""), "\x1f\x1d26\x1f"),
            (LimitKey(26, "x\x1fy"), "\x1f\x1d26\x1fx\x1fy"),
            (UncountedClaims(26), "\x1f\x1duncounted 26"),
            (VirtualTime(Queue("26")), "\x1f\x1c26"),
            (VirtualTime(Group("q", "")), "\x1f\x1cq\x1f"),
            (VirtualTime(Group("q", "g")), "\x1f\x1cq\x1fg"),
            (VirtualTime(Limit(26)), "\x1f\x1c\x1d26"),
            (VirtualTime(Share(26, "q")), "\x1f\x1c\x1d26\x1fq"),
            (VirtualTime(Weights(26)), "\x1f\x1c\x1e26"),
            (Record("n", "k", ""), "\x1f\x10n\x1fk\x1f"),
            (Kept("q", "1a:s"), "\x7f\x7fq\x1f1a:s"),
            (Declines(26, "q:1"), "\x1f\x1726:q:1"),
            (Suspects(26), "\x1f\x0726"),
            (Message(26, "t:1"), "\x1f\x16000000000000001a:t:1"),
            (Step(26, "s:1"), "\x1f\x18000000000000001a:s:1"),
        ] {
            assert_eq!(&*key.name(), stored);
            assert_eq!(ExpiringKey::parse(stored), Some(key));
            let is_reserved = stored.chars().take(2).all(char::is_control);
            assert_ne!(is_reserved, matches!(key, Response(..) | GlobalResponse(_)));
        }
    }
}
