//! The keys of the counts table, and the names of lanes.

use super::name::Name;
use super::status::{Status, Statuses};
use crate::store::reserved::SEPARATOR;

const BLOCKED_LANE: &str = "\u{1f}";
const SUSPENDED_LANE: &str = "\u{1f}suspended";
const STATUS_PREFIX: &str = "\u{1f}status ";
const RUN_PREFIX: char = '\u{1f}';
const UNIT_PREFIX: char = '\u{1e}';

/// The key of a count. It is stored as two names, which are ordinarily a queue and a lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CountKey<'a> {
    /// A queue and a state.
    State(&'a Name, &'a Name),
    /// A queue, a state and a group.
    Group(&'a Name, &'a str, &'a str),
    /// A queue's tasks that are blocked by dependencies.
    Blocked(&'a Name),
    /// A queue's suspended tasks.
    Suspended(&'a Name),
    /// A queue's tasks with one of [`Statuses::DELAYED`].
    Status(&'a Name, Status),
    /// A run, and the [`lane_name`] of a queue and a state.
    Run(&'a str, &'a Name),
    /// A queue, and the [`lane_name`] of a unit and a group.
    Unit(&'a str, &'a Name),
}

impl<'a> CountKey<'a> {
    /// Parses a stored key.
    pub fn parse((queue, lane): &'a (Name, Name)) -> Self {
        if let Some(run) = queue.strip_prefix(RUN_PREFIX) {
            return Self::Run(run, lane);
        }
        if let Some(queue) = queue.strip_prefix(UNIT_PREFIX) {
            return Self::Unit(queue, lane);
        }
        if let Some(name) = lane.strip_prefix(STATUS_PREFIX)
            && let Some(status) = Statuses::DELAYED.iter().find(|it| it.name() == name)
        {
            return Self::Status(queue, status);
        }
        match (&**lane, split_lane(lane)) {
            (BLOCKED_LANE, _) => Self::Blocked(queue),
            (SUSPENDED_LANE, _) => Self::Suspended(queue),
            (_, Some((state, group))) => Self::Group(queue, state, group),
            (_, None) => Self::State(queue, lane),
        }
    }

    /// The stored key.
    pub fn names(self) -> (Name, Name) {
        match self {
            Self::State(queue, state) => (queue.clone(), state.clone()),
            Self::Group(queue, state, group) => (queue.clone(), group_lane(state, group)),
            Self::Blocked(queue) => (queue.clone(), BLOCKED_LANE.into()),
            Self::Suspended(queue) => (queue.clone(), SUSPENDED_LANE.into()),
            Self::Status(queue, status) => (
                queue.clone(),
                [STATUS_PREFIX, status.name()].concat().into(),
            ),
            Self::Run(run, lane) => (format!("{RUN_PREFIX}{run}").into(), lane.clone()),
            Self::Unit(queue, lane) => (format!("{UNIT_PREFIX}{queue}").into(), lane.clone()),
        }
    }
}

fn group_lane(state: &str, group: &str) -> Name {
    format!("{state}{SEPARATOR}{group}").into()
}

/// The name of the lane for a state's tasks of one group; the state's name if the group is empty.
pub fn lane_name(state: &Name, group: &str) -> Name {
    match group.is_empty() {
        true => state.clone(),
        false => group_lane(state, group),
    }
}

/// The state and the group of a lane's name; none if it is a state's own lane.
pub fn split_lane(lane: &str) -> Option<(&str, &str)> {
    lane.split_once(SEPARATOR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lanes_have_names_that_no_state_has() {
        let lane = lane_name(&"new".into(), "a");
        assert_eq!(split_lane(&lane), Some(("new", "a")));
        assert_eq!(split_lane("new"), None);
        assert_eq!(&*lane_name(&"new".into(), ""), "new");
    }

    #[test]
    fn keys_keep_their_stored_bytes() {
        let [queue, state, lane] = ["q", "s", "x\x1fy"].map(Name::from);
        for (key, first, second) in [
            (CountKey::State(&queue, &state), "q", "s"),
            (CountKey::Group(&queue, "s", "g\x1fh"), "q", "s\x1fg\x1fh"),
            (CountKey::Blocked(&queue), "q", "\x1f"),
            (CountKey::Suspended(&queue), "q", "\x1fsuspended"),
            (
                CountKey::Status(&queue, Status::Retrying),
                "q",
                "\x1fstatus retrying",
            ),
            (CountKey::Run("r", &lane), "\x1fr", "x\x1fy"),
            (CountKey::Unit("q", &lane), "\x1eq", "x\x1fy"),
        ] {
            let stored = (first.into(), second.into());
            assert_eq!(key.names(), stored);
            assert_eq!(CountKey::parse(&stored), key);
        }
    }
}
