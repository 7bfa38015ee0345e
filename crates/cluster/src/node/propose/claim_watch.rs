//! Notices the tasks of a unary claim that its caller never receives.
//!
//! A caller may leave, or be told that the outcome is unknown, before its claim is applied. The call, its proposal and its
//! pending batch therefore share a [`ClaimWatch`], and the last one to drop it reports the tasks unless they were delivered.

use parking_lot::Mutex;
use tokio::sync::mpsc;
use uuid::Uuid;

use super::pending_releases::PendingRelease;
use crate::proto::durable::RequestKey;
use crate::queue::Outcome;

pub struct Lease {
    pub uuid: Uuid,
    pub attempt: i64,
    pub timeout_s: i64,
}

/// The leases and the idempotency key of a claim.
pub struct Unreceived(pub Vec<Lease>, pub Option<RequestKey>, pub PendingRelease);

/// Collects the tasks of one call.
pub struct ClaimWatch {
    key: Option<RequestKey>,
    undelivered: Mutex<Vec<Lease>>,
    reports: mpsc::UnboundedSender<Unreceived>,
    pending: PendingRelease,
}

impl ClaimWatch {
    pub(super) fn new(
        key: Option<RequestKey>,
        reports: mpsc::UnboundedSender<Unreceived>,
        pending: PendingRelease,
    ) -> Self {
        let undelivered = Mutex::default();
        Self {
            key,
            undelivered,
            reports,
            pending,
        }
    }

    pub(super) fn record(&self, outcome: &Outcome) {
        let leases = outcome.claimed_tasks().iter().map(|task| Lease {
            uuid: task.uuid,
            attempt: task.attempt,
            timeout_s: task.timeout_s,
        });
        self.undelivered.lock().extend(leases);
    }

    /// Reports that the response with the tasks is complete, so the caller may receive it.
    pub fn mark_delivered(&self) {
        self.undelivered.lock().clear();
    }
}

impl Drop for ClaimWatch {
    fn drop(&mut self) {
        let leases = std::mem::take(self.undelivered.get_mut());
        if !leases.is_empty() {
            // The receiver ends only with the process.
            drop(
                self.reports
                    .send(Unreceived(leases, self.key.take(), self.pending.clone())),
            );
        }
    }
}
