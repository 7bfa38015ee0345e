//! Undoes unary claims whose callers never received their tasks.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::sleep;

use super::claim_watch::{ClaimWatch, Unreceived};
use super::pending_releases::PendingReleases;
use super::proposer::Proposer;
use crate::proto::durable::{Command, RequestKey, Target, UndoClaim, command::Kind};
use crate::{background, clock};

/// How long the tasks are kept for a retry with the claim's idempotency key, at most half of their leases.
const RETRY_GRACE: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// During a longer outage, the leases are left to expire.
const MAX_OUTAGE: Duration = Duration::from_secs(300);

/// Creates watches, and undoes the claims that they report. Each report has its own leases, which bounds their number.
pub struct ClaimWatcher {
    reports: mpsc::UnboundedSender<Unreceived>,
    pub releases: PendingReleases,
}

impl ClaimWatcher {
    pub fn start(proposer: Proposer) -> Self {
        let (sender, mut reports) = mpsc::unbounded_channel();
        background::spawn(async move {
            while let Some(claim) = reports.recv().await {
                background::spawn(undo(proposer.clone(), claim));
            }
        });
        Self {
            reports: sender,
            releases: PendingReleases::default(),
        }
    }

    pub fn watch(&self, key: Option<RequestKey>) -> Arc<ClaimWatch> {
        Arc::new(ClaimWatch::new(
            key,
            self.reports.clone(),
            self.releases.begin(),
        ))
    }
}

async fn undo(proposer: Proposer, Unreceived(leases, claim_key, mut pending): Unreceived) {
    if let Some(key) = &claim_key {
        let timeouts = leases.iter().filter(|lease| lease.timeout_s > 0);
        let halves = timeouts.map(|lease| Duration::from_secs(lease.timeout_s.unsigned_abs()) / 2);
        let window = Duration::from_nanos(key.window_ns.unsigned_abs());
        pending
            .sleep(halves.fold(RETRY_GRACE.min(window), Duration::min))
            .await;
    }
    let leases = leases.into_iter().map(|lease| Target {
        uuid: lease.uuid.as_bytes().to_vec().into(),
        attempt: lease.attempt,
        ..Target::default()
    });
    let command = Command {
        // If it were applied twice, it could release a task that a retry has received.
        key: Some(RequestKey {
            key: clock::random_uuid().to_string(),
            request_digest: vec![0; 16].into(),
            window_ns: i64::try_from(2 * MAX_OUTAGE.as_nanos()).unwrap_or(i64::MAX),
            ..RequestKey::default()
        }),
        kind: Some(Kind::UndoClaim(UndoClaim {
            leases: leases.collect(),
            claim_key,
        })),
        audit_record: None,
    };
    let deadline = clock::monotonic() + MAX_OUTAGE;
    while proposer.propose(&command).await.is_err() && clock::monotonic() < deadline {
        sleep(RETRY_DELAY).await;
    }
}
