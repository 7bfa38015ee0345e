//! The client's calls for the checks in `history::unique_keys`.

use corndogs_protocol::proto::v1alpha1::{SubmitTaskRequest, UniqueMode};

use super::history::unique_keys::{AcknowledgedSubmit, KEYS, QUEUE};
use super::{Caller, LEASE_S, now_ms, with_history};

impl Caller {
    /// Submits a task, or replaces the payload of the one that waits.
    pub async fn submit_replacing(&mut self) {
        let request = SubmitTaskRequest {
            queue: QUEUE.into(),
            unique_key: format!("{}", self.random_below(KEYS)),
            unique_mode: UniqueMode::Replace.into(),
            claim_timeout: LEASE_S,
            ..Default::default()
        };
        let asked_ms = now_ms();
        if let Some(task) = self.submit(request).await {
            let sent = AcknowledgedSubmit {
                task: task.uuid,
                asked_ms,
                told_ms: now_ms(),
            };
            with_history(|told| told.newest.0.insert(task.payload.to_vec(), sent));
        }
    }
}
