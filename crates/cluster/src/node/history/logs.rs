//! Admits task logs, and evicts the oldest. They have a size limit of their own, so they take no space from other records.

use std::time::Duration;

use metrics::counter;
use parking_lot::Mutex;

use crate::clock;
use crate::node::health::Health;
use crate::node::step_throttle::StepThrottle;
use crate::node::{Envelope, Node, NodeError};
use crate::proto::durable::{self, RecordWrite, WriteRecords, command::Kind};
use crate::queue::record_limit::shares;
use crate::queue::records::MAX_TTL_S;
use crate::store::rows::ExpiringKey;

/// The rate at which a node accepts logs. It allows a burst of one second.
const MAX_LOG_BYTES_PER_S: u32 = 1 << 20;
/// What a record costs besides its value.
const ROW_BYTES: usize = 100;
const BURST: Duration = Duration::from_secs(1);

/// When the logs that were admitted so far are paid for, on the monotonic clock.
#[derive(Default)]
pub(super) struct LogRate(Mutex<Duration>);

impl LogRate {
    fn admit(&self, bytes: usize, now: Duration) -> bool {
        let cost = Duration::from_secs(bytes as u64) / MAX_LOG_BYTES_PER_S;
        let mut paid_at = self.0.lock();
        let next = now.max(*paid_at) + cost;
        let is_admitted = next <= now + BURST;
        if is_admitted {
            *paid_at = next;
        }
        is_admitted
    }
}

impl Node {
    /// How long a page of a log is kept.
    pub fn log_retention_s(&self) -> u32 {
        let seconds = self.history.options.log_retention.as_secs();
        u32::try_from(seconds).unwrap_or(MAX_TTL_S).max(1)
    }

    /// Decides whether this node stores these pages now, and otherwise names the reason.
    ///
    /// # Errors
    /// If the state can't be read.
    pub fn admit_logs(
        &self,
        command: &WriteRecords,
    ) -> Result<Result<(), &'static str>, NodeError> {
        let max_bytes = self.max_log_bytes();
        let bytes = command
            .writes
            .iter()
            .map(|write| ROW_BYTES + write.value.len());
        let is_deletion = command.writes.iter().all(|write| write.ttl_s == 0);
        Ok(match self.health.get() {
            // Other records may use the space that is reserved for finishing tasks.
            Health::Tight(_) | Health::ReadOnly(_) if !is_deletion => Err("disk"),
            _ if !self.read_local(|view| shares::admits(view, command, max_bytes))? => Err("size"),
            _ if !self.history.log_rate.admit(bytes.sum(), clock::monotonic()) => Err("rate"),
            _ => Ok(()),
        })
    }
}

/// Deletes pages like a client would. An eviction by `ForgetEarly` would open an incident.
pub(super) async fn delete(
    node: &Node,
    steps: &mut StepThrottle,
    namespace: &str,
    rows: Vec<durable::ExpiringKey>,
) -> Result<(), NodeError> {
    let keys = rows
        .iter()
        .filter_map(|row| match ExpiringKey::parse(&row.key)? {
            ExpiringKey::Record(_, key, _) => Some(key.to_owned()),
            _ => None,
        });
    let mut writes: Vec<_> = keys
        .map(|key| RecordWrite {
            key,
            ..RecordWrite::default()
        })
        .collect();
    while !writes.is_empty() {
        let step = |limit| {
            let writes = writes.drain(..writes.len().min(limit as usize)).collect();
            Kind::WriteRecords(WriteRecords {
                namespace: namespace.to_owned(),
                writes,
            })
        };
        steps.execute(node, Envelope::default(), step).await?;
    }
    counter!("corndogs_task_log_evicted_pages_total").increment(rows.len() as u64);
    tokio::task::yield_now().await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_allows_one_second_of_logs_and_charges_nothing_for_a_rejection() {
        let (rate, start) = (LogRate::default(), Duration::from_secs(100));
        let admitted = |now| (0..1000).filter(|_| rate.admit(64 << 10, now)).count();
        assert_eq!(admitted(start), 16);
        assert_eq!(admitted(start + BURST / 2), 8);
        assert_eq!(admitted(start + 60 * BURST), 16);
    }
}
