//! The names of stored backups. A name contains the start time, the cluster and its log position. Names sort
//! chronologically.

use std::fmt::{self, Display, Formatter};

use corndogs_protocol::proto::cluster::RestoredFrom;
use corndogs_protocol::proto::durable::LogPoint;
use corndogs_protocol::proto::rfc3339;
use jiff::Timestamp;
use uuid::Uuid;

const SECOND_NS: i64 = 1_000_000_000;
/// The number of characters of the cluster id that earlier versions put into the name.
const LEGACY_ID_PREFIX_LENGTH: usize = 8;
const ID_LENGTH: usize = uuid::fmt::Hyphenated::LENGTH;

/// A position in the log. Of two positions in one cluster, the greater one includes more of the acknowledged changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    /// The term of the last entry.
    pub term: u64,
    /// The numeric id of the last entry's leader.
    pub leader: u64,
    /// The index of the last entry.
    pub index: u64,
}

/// The state of a cluster after one entry of its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StatePoint {
    /// The cluster's id.
    pub cluster: Uuid,
    /// The entry's position.
    pub position: LogPosition,
}

/// The cluster that a backup belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackupOrigin {
    /// A legacy name, which has at most the first digits of the id. Clusters that were bootstrapped at the same time
    /// share these digits.
    Unsure(Option<String>),
    /// The state in the backup and, if its cluster was restored, the state that it was restored from.
    Sure(StatePoint, Option<StatePoint>),
}

/// A name such as `corndogs-20261220T060000Z-ID-2040.3.1.backup`. It contains the cluster's id, and the index, term and
/// leader of the last log entry. For a restored cluster, `-from-ID-1300.2.1` follows. Earlier versions used names such
/// as `corndogs-20261220T060000Z-5f0c2a1e.backup`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupName {
    /// The start time of the backup in nanoseconds since 1970, by the clock of the machine that made it.
    pub began_ns: i64,
    /// The cluster that the backup belongs to.
    pub whose: BackupOrigin,
}

impl BackupName {
    /// Creates the name of a backup that started at `began_ns`.
    pub fn new(began_ns: i64, state: StatePoint, restored_from: Option<StatePoint>) -> Self {
        Self {
            began_ns: began_ns - began_ns.rem_euclid(SECOND_NS),
            whose: BackupOrigin::Sure(state, restored_from),
        }
    }

    /// Creates the name of a backup whose log position, and possibly cluster, is unknown.
    pub fn without_position(began_ns: i64, cluster_id: &str) -> Self {
        let digits = cluster_id.get(..LEGACY_ID_PREFIX_LENGTH);
        Self {
            began_ns: began_ns - began_ns.rem_euclid(SECOND_NS),
            whose: BackupOrigin::Unsure(
                digits.filter(|text| is_lower_hex(text)).map(str::to_owned),
            ),
        }
    }

    /// Returns `None` if `name` is not a backup name. Ignores case, because some tools change it.
    pub fn parse(name: &str) -> Option<Self> {
        let lower = name.to_ascii_lowercase();
        let rest = lower.strip_circumfix("corndogs-", ".backup")?;
        let (digits, whose) = match rest.split_once('-') {
            Some((digits, whose)) => (digits, BackupOrigin::parse(whose)?),
            None => (rest, BackupOrigin::Unsure(None)),
        };
        let began: Timestamp = digits.parse().ok()?;
        let began_ns = i64::try_from(began.as_nanosecond()).ok()?;
        let parsed = Self { began_ns, whose };
        let is_same = parsed.to_string().eq_ignore_ascii_case(name);
        is_same.then_some(parsed)
    }

    /// The state in the backup, if the name specifies it.
    pub fn state(&self) -> Option<StatePoint> {
        match self.whose {
            BackupOrigin::Sure(state, _) => Some(state),
            BackupOrigin::Unsure(_) => None,
        }
    }

    /// The state that the backup's cluster was restored from, if the name specifies it.
    pub fn restored_from(&self) -> Option<StatePoint> {
        match self.whose {
            BackupOrigin::Sure(_, from) => from,
            BackupOrigin::Unsure(_) => None,
        }
    }

    /// The first digits of the cluster's id, if the name has only those.
    pub fn cluster_id_prefix(&self) -> Option<&str> {
        match &self.whose {
            BackupOrigin::Unsure(digits) => digits.as_deref(),
            BackupOrigin::Sure(..) => None,
        }
    }
}

impl BackupOrigin {
    fn parse(text: &str) -> Option<Self> {
        if text.len() == LEGACY_ID_PREFIX_LENGTH && is_lower_hex(text) {
            return Some(Self::Unsure(Some(text.to_owned())));
        }
        let (state, from) = match text.split_once("-from-") {
            Some((state, from)) => (state, Some(StatePoint::parse(from)?)),
            None => (text, None),
        };
        Some(Self::Sure(StatePoint::parse(state)?, from))
    }
}

impl StatePoint {
    /// Returns `None` if `cluster_id` is not a valid cluster id.
    pub fn new(cluster_id: &str, position: LogPosition) -> Option<Self> {
        Some(Self {
            cluster: Uuid::parse_str(cluster_id).ok()?,
            position,
        })
    }

    /// Converts from the representation in the log.
    pub fn from_log_point(point: &LogPoint) -> Option<Self> {
        let position = LogPosition {
            term: point.term,
            leader: point.leader,
            index: point.index,
        };
        Self::new(&point.cluster_id, position)
    }

    /// Converts from the representation in the cluster status.
    pub fn from_status(from: &RestoredFrom) -> Option<Self> {
        let position = LogPosition {
            term: from.log_term,
            leader: from.log_leader,
            index: from.log_index,
        };
        Self::new(&from.cluster_id, position)
    }

    fn parse(text: &str) -> Option<Self> {
        let (id, position) = text.split_at_checked(ID_LENGTH)?;
        let mut numbers = position.strip_prefix('-')?.splitn(3, '.');
        let mut next = || numbers.next()?.parse().ok();
        let index = next()?;
        let (term, leader) = (next()?, next()?);
        Self::new(
            id,
            LogPosition {
                term,
                leader,
                index,
            },
        )
    }
}

fn is_lower_hex(text: &str) -> bool {
    let is_digit = |c: char| c.is_ascii_digit() || ('a'..='f').contains(&c);
    text.chars().all(is_digit)
}

impl Display for StatePoint {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let LogPosition {
            term,
            leader,
            index,
        } = self.position;
        write!(f, "{}-{index}.{term}.{leader}", self.cluster)
    }
}

impl Display for BackupName {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mut time = rfc3339(self.began_ns);
        time.retain(|c| c != '-' && c != ':');
        write!(f, "corndogs-{time}")?;
        match &self.whose {
            BackupOrigin::Unsure(None) => {}
            BackupOrigin::Unsure(Some(digits)) => write!(f, "-{digits}")?,
            BackupOrigin::Sure(state, None) => write!(f, "-{state}")?,
            BackupOrigin::Sure(state, Some(from)) => write!(f, "-{state}-from-{from}")?,
        }
        f.write_str(".backup")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "5f0c2a1e-0000-4000-8000-000000000000";

    #[test]
    fn names_say_when_whose_and_how_far() {
        let state = |term, leader, index| {
            let position = LogPosition {
                term,
                leader,
                index,
            };
            StatePoint::new(ID, position).unwrap()
        };
        let (now, before) = (state(3, 1, 2040), state(2, 1, 1300));
        for (rest, whose) in [
            ("", BackupOrigin::Unsure(None)),
            ("-5f0c2a1e", BackupOrigin::Unsure(Some("5f0c2a1e".into()))),
            (&format!("-{ID}-2040.3.1"), BackupOrigin::Sure(now, None)),
            (
                &format!("-{ID}-2040.3.1-from-{ID}-1300.2.1"),
                BackupOrigin::Sure(now, Some(before)),
            ),
        ] {
            let name = format!("corndogs-20261220T060000Z{rest}.backup");
            let parsed = BackupName::parse(&name).unwrap();
            assert_eq!(rfc3339(parsed.began_ns), "2026-12-20T06:00:00Z");
            assert_eq!((&parsed.whose, parsed.to_string()), (&whose, name.clone()));
            assert_eq!(BackupName::parse(&name.to_uppercase()), Some(parsed));
        }
        // The order follows acknowledged changes, not indexes, because a node may hold entries that were never
        // replicated.
        assert!(state(3, 1, 990).position > state(2, 1, 1000).position);
        let began_ns = 1_766_210_400_999_999_999;
        let name = BackupName::new(began_ns, now, None);
        assert_eq!(BackupName::parse(&name.to_string()), Some(name));
        for (id, end) in [(ID, "Z-5f0c2a1e.backup"), ("", "Z.backup")] {
            let name = BackupName::without_position(began_ns, id).to_string();
            assert!(name.ends_with(end), "{name}");
        }
    }

    #[test]
    fn other_names_are_no_backups() {
        for other in [
            "corndogs-20261220T060000Z.backup#1",
            "corndogs-20261320T060000Z.backup",
            "corndogs-20261220T060000Z-copy.backup",
            "corndogs-20261220T060000Z-5f0c2a1e-0000.backup",
            &format!("corndogs-20261220T060000Z-{ID}.backup"),
            &format!("corndogs-20261220T060000Z-{ID}-7.backup"),
            &format!("corndogs-20261220T060000Z-{ID}-07.1.1.backup"),
            &format!("corndogs-20261220T060000Z-{ID}-7.1.1-from-.backup"),
            "corndogs-.backup",
            "corndogs-äöüäöüäöü.backup",
            "before-upgrade.backup",
        ] {
            assert_eq!(BackupName::parse(other), None, "{other}");
        }
    }
}
