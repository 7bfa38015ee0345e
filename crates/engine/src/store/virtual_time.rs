//! The virtual times of fair scheduling (start-time fair queuing): between the groups of a queue, and between the queues
//! of a shared limit. Each is an expiring row.

use crate::proto::durable::Turn;
use crate::store::error::Result;
use crate::store::ledger::keyed_limits::Limit;
use crate::store::limit_capacity::{load_row, replace_row};
use crate::store::reserved::{SEPARATOR, VIRTUAL_TIME_PREFIX};
use crate::store::rows::Name;
use crate::store::{Change, View};
use crate::version;

const RETENTION_NS: i64 = 3_600_000_000_000;
/// Distinguishes a limit's number from a queue name, which contains no control characters.
const LIMIT_MARK: char = '\u{1d}';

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
}

impl<'a> VirtualClock<'a> {
    /// Parses the name of an expiring row.
    pub fn parse(name: &'a str) -> Option<Self> {
        let name = name.strip_prefix(VIRTUAL_TIME_PREFIX)?;
        let parts = name.split_once(SEPARATOR);
        let (outer, inner) = parts.map_or((name, None), |(outer, inner)| (outer, Some(inner)));
        let number = outer
            .strip_prefix(LIMIT_MARK)
            .and_then(|number| number.parse().ok());
        Some(match (number, inner) {
            (None, None) => Self::Queue(outer),
            (None, Some(group)) => Self::Group(outer, group),
            (Some(number), None) => Self::Limit(number),
            (Some(number), Some(queue)) => Self::Share(number, queue),
        })
    }

    fn row_name(self) -> Name {
        let name = match self {
            Self::Queue(queue) => format!("{VIRTUAL_TIME_PREFIX}{queue}"),
            Self::Group(queue, group) => format!("{VIRTUAL_TIME_PREFIX}{queue}{SEPARATOR}{group}"),
            Self::Limit(number) => format!("{VIRTUAL_TIME_PREFIX}{LIMIT_MARK}{number}"),
            Self::Share(number, queue) => {
                format!("{VIRTUAL_TIME_PREFIX}{LIMIT_MARK}{number}{SEPARATOR}{queue}")
            }
        };
        name.into()
    }

    /// Reads the virtual time.
    ///
    /// # Errors
    /// If reading the view fails.
    pub fn load(self, view: &(impl View + ?Sized)) -> Result<Turn> {
        load_row(view, &self.row_name())
    }

    /// Returns the changes that store the virtual time.
    ///
    /// # Errors
    /// If reading the view fails.
    pub fn save(self, view: &(impl View + ?Sized), turn: Turn) -> Result<Vec<Change>> {
        let expires_ns = view.header().now.steady_ns.saturating_add(RETENTION_NS);
        replace_row(view, self.row_name(), expires_ns, &turn)
    }
}

/// The limit whose units the groups of a fair queue share equally: its oldest quota with a period and without keys.
pub fn shared_quota<'a>(view: &'a (impl View + ?Sized), queue: &str) -> Option<&'a Limit> {
    if view.header().version < version::WITH_FAIR_QUEUES {
        return None;
    }
    let limits = view.controls().limits().for_queue(queue);
    let quotas = limits
        .filter(|limit| limit.is_shared() && limit.kept.per_s > 0 && !limit.kept.unit.is_empty());
    let number = quotas.map(|limit| limit.kept.number).min()?;
    view.controls()
        .limits()
        .get_by_number(number)
        .map(|limit| &**limit)
}
