//! The size and age of the archive, by queue, compared with retentions and the size limit.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{SizeLimit, as_ns};
use crate::node::{Node, NodeError};
use crate::queue::maintenance::trim_archive;
use crate::store::cow_map::CowMap;
use crate::store::history_size::ArchiveSize;
use crate::store::rows::Name;

const NS_PER_S: i64 = 1_000_000_000;
/// Queues with an explicit retention leave the other queues at least the size limit divided by this.
const MIN_TRIMMABLE_DIVISOR: u64 = 4;
/// Small queues keep their tasks with client-supplied uuids, as long as together they take at most the allowed size
/// divided by this.
const SMALL_QUEUES_DIVISOR: u64 = 4;

/// Statistics of the archive at one moment.
#[derive(Clone, Debug)]
pub struct ArchiveStats {
    queues: CowMap<ArchiveSize>,
    /// The per-queue retentions.
    retentions_ns: BTreeMap<Name, i64>,
    /// The server's retention; `i64::MAX` means indefinitely.
    retention_ns: i64,
    is_retention_explicit: bool,
    trimmed_upto_ns: Option<i64>,
    /// The current steady time.
    pub(super) now_ns: i64,
    /// The size limit that the volumes allow, regardless of the operator's setting.
    pub(super) affordable_bytes: Option<u64>,
    /// The size limit.
    pub max_bytes: Option<u64>,
    /// The number of archived tasks.
    pub tasks: u64,
    /// Their approximate size.
    pub bytes: u64,
    /// The additional size of their kept payloads and step values.
    pub kept_bytes: u64,
}

/// A warning that explicit retentions will make the archive exceed its size limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetentionRisk {
    /// The queue with an explicit retention that has the largest archive.
    pub queue: Name,
    /// The current size of all such queues.
    pub bytes: u64,
    /// Their projected size once their retentions are reached, at the rates so far; `u64::MAX` if they grow
    /// indefinitely.
    pub projected_bytes: u64,
}

impl Node {
    /// The archive statistics from this node's local state. Holds the state's lock only briefly.
    ///
    /// # Errors
    /// If the state can't be read.
    pub fn archive_stats(&self) -> Result<ArchiveStats, NodeError> {
        let (queues, retentions_ns, trimmed_upto_ns) = self.read_local(|view| {
            let own = view
                .controls()
                .iter()
                .map(|(queue, control)| (queue, control.settings.retention_s));
            let own = own.filter(|(_, retention_s)| *retention_s > 0);
            let own = own
                .map(|(queue, retention_s)| (queue.clone(), retention_s.saturating_mul(NS_PER_S)));
            let queues = view.ledger().history().archive().clone();
            Ok((queues, own.collect(), trim_archive::trimmed_upto_ns(view)?))
        })?;
        let sum = |of: fn(&ArchiveSize) -> u64| queues.iter().map(|(_, size)| of(size)).sum();
        let (tasks, bytes) = (sum(|size| size.tasks), sum(|size| size.bytes));
        let options = &self.history.options;
        let kept_bytes = self.read_local(|view| Ok(view.ledger().history().kept_bytes()))?;
        let affordable_bytes = self.update_archive_capacity(bytes + kept_bytes);
        Ok(ArchiveStats {
            queues,
            retentions_ns,
            retention_ns: options.archive_retention.map_or(i64::MAX, as_ns),
            is_retention_explicit: options.is_retention_explicit,
            trimmed_upto_ns,
            now_ns: self.clock.now().steady_ns,
            affordable_bytes,
            max_bytes: match options.max_archive {
                SizeLimit::Auto => affordable_bytes,
                SizeLimit::Bytes(bytes) => Some(bytes),
                SizeLimit::Off => None,
            },
            tasks,
            bytes,
            kept_bytes,
        })
    }
}

impl ArchiveStats {
    fn retention_ns(&self, queue: &str) -> i64 {
        self.retentions_ns
            .get(queue)
            .copied()
            .unwrap_or(self.retention_ns)
    }

    /// Whether the size limit doesn't apply to a queue, because its retention is explicit.
    fn is_exempt(&self, queue: &str) -> bool {
        self.is_retention_explicit || self.retentions_ns.contains_key(queue)
    }

    fn exempt_queues(&self) -> impl Iterator<Item = (&Name, &ArchiveSize)> {
        self.queues
            .iter()
            .filter(|(queue, _)| self.is_exempt(queue))
    }

    /// The queues to which the size limit applies.
    pub(super) fn trimmable_queues(&self) -> impl Iterator<Item = (&Name, &ArchiveSize)> {
        self.queues
            .iter()
            .filter(|(queue, _)| !self.is_exempt(queue))
    }

    /// The size of the queues with an explicit retention.
    pub(super) fn exempt_bytes(&self) -> u64 {
        self.exempt_queues().map(|(_, size)| size.bytes).sum()
    }

    /// How many bytes the trimmable queues may take together.
    pub(super) fn allowed_bytes(&self) -> Option<u64> {
        let max_bytes = self.max_bytes?;
        Some(
            max_bytes
                .saturating_sub(self.exempt_bytes())
                .saturating_sub(self.kept_bytes.min(max_bytes / 2))
                .max(max_bytes / MIN_TRIMMABLE_DIVISOR),
        )
    }

    /// The size that counts against the limit.
    pub fn total_bytes(&self) -> u64 {
        self.bytes + self.kept_bytes
    }

    /// Payloads may use the space that the tasks leave, and at least half of the limit.
    pub(super) fn excess_kept_bytes(&self) -> u64 {
        let allowed = self
            .max_bytes
            .map(|max| max - self.bytes.min(max.div_ceil(2)));
        allowed.map_or(0, |allowed| self.kept_bytes.saturating_sub(allowed))
    }

    /// A queue counts as small if its archive is below this size. A flood of tasks in another queue doesn't end a small
    /// queue's duplicate detection.
    pub(super) fn small_queue_threshold(&self) -> u64 {
        let mut sizes: Vec<u64> = self
            .trimmable_queues()
            .map(|(_, size)| size.bytes)
            .collect();
        sizes.sort_unstable();
        let budget = self.allowed_bytes().unwrap_or(u64::MAX) / SMALL_QUEUES_DIVISOR;
        let mut sum = 0;
        let first_large = sizes.into_iter().find(|bytes| {
            sum += bytes;
            sum > budget
        });
        first_large.unwrap_or(u64::MAX)
    }

    /// The queues that have tasks past their retention, each with its cutoff in steady time.
    pub(super) fn past_retention(&self) -> Vec<(Name, i64)> {
        let due = self.queues.iter().filter_map(|(queue, size)| {
            let before_ns = self.now_ns.saturating_sub(self.retention_ns(queue));
            (size.oldest_ns < before_ns).then(|| (queue.clone(), before_ns))
        });
        due.collect()
    }

    /// The archive time of the newest task that the size limit has deleted; `None` if its retention would have expired
    /// by now anyway.
    fn trimmed_upto_ns(&self) -> Option<i64> {
        let retained_since_ns = self.now_ns.saturating_sub(self.retention_ns);
        self.trimmed_upto_ns
            .filter(|upto_ns| *upto_ns > retained_since_ns)
    }

    /// Whether the size limit has deleted tasks that the retention would still keep.
    pub fn is_trimmed(&self) -> bool {
        self.trimmed_upto_ns().is_some()
    }

    /// Whether a queue would lose tasks to the size limit without a retention of its own. A trimmed archive hovers just below it.
    pub fn is_full(&self) -> bool {
        let is_over = self.max_bytes.is_some_and(|max| self.total_bytes() > max);
        !self.is_retention_explicit && (is_over || self.is_trimmed())
    }

    /// How far back the archive is complete, for queues without their own retention.
    pub fn effective_retention(&self) -> Duration {
        let oldest_ns = self.queues.iter().map(|(_, size)| size.oldest_ns).min();
        let since_ns = self.trimmed_upto_ns().or(oldest_ns);
        let reach = since_ns.map_or(Duration::ZERO, |since_ns| self.age(since_ns));
        reach.min(Duration::from_nanos(self.retention_ns.unsigned_abs()))
    }

    /// How long a queue still detects the uuid of a finished task as a duplicate, if the size limit has shortened that
    /// period.
    pub fn trimmed_retention(&self, queue: &str) -> Option<Duration> {
        let upto_ns = self.trimmed_upto_ns().filter(|_| !self.is_exempt(queue))?;
        let bytes = self.queues.get(queue).map_or(0, |(_, size)| size.bytes);
        (bytes >= self.small_queue_threshold()).then(|| self.age(upto_ns))
    }

    /// Reports explicit retentions that have used half of the size limit, and will exceed it.
    pub fn retention_risk(&self) -> Option<RetentionRisk> {
        let (bytes, max_bytes) = (self.exempt_bytes(), self.max_bytes?);
        let projected = self
            .exempt_queues()
            .map(|(queue, size)| match self.retention_ns(queue) {
                i64::MAX => u64::MAX,
                retention_ns => {
                    let age_ns = self.age(size.oldest_ns).as_nanos().max(1);
                    let projected =
                        u128::from(size.bytes) * u128::from(retention_ns.unsigned_abs()) / age_ns;
                    u64::try_from(projected).unwrap_or(u64::MAX)
                }
            });
        let projected_bytes = projected.fold(0, u64::saturating_add).max(bytes);
        let (queue, _) = self.exempt_queues().max_by_key(|(_, size)| size.bytes)?;
        (bytes > max_bytes / 2 && projected_bytes > max_bytes).then(|| RetentionRisk {
            queue: queue.clone(),
            bytes,
            projected_bytes,
        })
    }

    fn age(&self, since_ns: i64) -> Duration {
        Duration::from_nanos(self.now_ns.saturating_sub(since_ns).max(0).unsigned_abs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// At second 1,000, with a limit of 1,000 bytes. Each queue has a size, an age, and a retention in seconds or 0.
    fn sample_stats(queues: &[(&str, u64, i64, i64)]) -> ArchiveStats {
        let mut survey = ArchiveStats {
            queues: CowMap::default(),
            retentions_ns: BTreeMap::new(),
            retention_ns: 500 * NS_PER_S,
            is_retention_explicit: false,
            trimmed_upto_ns: None,
            now_ns: 1000 * NS_PER_S,
            affordable_bytes: None,
            max_bytes: Some(1000),
            tasks: 0,
            bytes: 0,
            kept_bytes: 0,
        };
        for (queue, bytes, age_s, retention_s) in queues {
            *survey.queues.get_or_default(&(*queue).into()) = ArchiveSize {
                tasks: 1,
                bytes: *bytes,
                oldest_ns: survey.now_ns - age_s * NS_PER_S,
            };
            if *retention_s > 0 {
                survey
                    .retentions_ns
                    .insert((*queue).into(), retention_s * NS_PER_S);
            }
        }
        survey
    }

    #[test]
    fn explicit_retention_reduces_but_never_removes_the_share_of_other_queues() {
        assert_eq!(
            sample_stats(&[("a", 300, 1, 60), ("b", 5, 1, 0)]).allowed_bytes(),
            Some(700)
        );
        assert_eq!(
            sample_stats(&[("a", 3000, 1, 60)]).allowed_bytes(),
            Some(250)
        );
    }

    #[test]
    fn risk_is_reported_at_half_of_the_limit_if_growth_continues() {
        let projected = |bytes, age_s| {
            let risk = sample_stats(&[("a", bytes, age_s, 100)]).retention_risk();
            risk.map(|risk| risk.projected_bytes)
        };
        assert_eq!(projected(400, 1), None);
        assert_eq!(projected(600, 10), Some(6000));
        assert_eq!(projected(600, 100), None);
        assert_eq!(sample_stats(&[("a", 5000, 1, 0)]).retention_risk(), None);
    }

    #[test]
    fn reach_ends_at_the_newest_trimmed_task() {
        let mut survey = sample_stats(&[
            ("own", 10, 900, 9000),
            ("quiet", 10, 30, 0),
            ("flood", 900, 20, 0),
        ]);
        assert_eq!(
            (survey.effective_retention().as_secs(), survey.is_trimmed()),
            (500, false)
        );
        survey.trimmed_upto_ns = Some(979 * NS_PER_S);
        assert_eq!(
            (survey.effective_retention().as_secs(), survey.is_trimmed()),
            (21, true)
        );
        let windows = ["own", "quiet", "flood"].map(|queue| survey.trimmed_retention(queue));
        assert_eq!(windows, [None, None, Some(Duration::from_secs(21))]);
    }
}
