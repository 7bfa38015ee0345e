//! Requests changes to the cluster. A change that admits a node transfers the whole state to it, so its duration
//! depends on the network link.

use std::time::Duration;

use corndogs_console::CommandError;
use corndogs_console::escape::escape_control;
use corndogs_console::notice::print_note;
use corndogs_console::rpc_error::is_outcome_unknown;
use tokio::time::sleep;
use tonic::Status;

use crate::cli::connection::client::{ClientFlags, ClusterService, ServiceClient};
use crate::clock;
use crate::proto::cluster::change_request::Change;
use crate::proto::cluster::{ChangeRequest, ChangeResponse, Node, Replace, StatusRequest};

/// The interval at which progress is polled and reported.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
const UNKNOWN_OUTCOME_HINT: &str =
    "; the change may have been applied, and it is safe to repeat the command";

/// The last observed progress of a change, and when it was observed.
struct ChangeProgress {
    how_far: Vec<String>,
    at: Duration,
    was_told: bool,
}

/// Requests a change, and waits until it has finished.
pub async fn request_change(
    client: &ClientFlags,
    change: Change,
) -> Result<ChangeResponse, CommandError> {
    match &change {
        Change::Add(new) => admit_node(client, &change, new.id).await,
        Change::Replace(Replace { old, new }) => {
            let id = new.as_ref().map_or(*old, |new| new.id);
            admit_node(client, &change, id).await
        }
        _ => {
            let mut service = ClusterService::from_channel(client.connect().await?);
            let request = client.request_with_deadline(ChangeRequest {
                change: Some(change),
            });
            let response = client.with_timeout(
                client.deadline,
                UNKNOWN_OUTCOME_HINT,
                service.change(request),
            );
            Ok(response.await?.into_inner())
        }
    }
}

/// Admits a node, and waits for as long as it makes progress. The deadline counts from the last progress.
async fn admit_node(
    client: &ClientFlags,
    change: &Change,
    id: u64,
) -> Result<ChangeResponse, CommandError> {
    let mut service = ClusterService::from_channel(client.connect().await?);
    let mut progress = ChangeProgress {
        how_far: Vec::new(),
        at: clock::monotonic(),
        was_told: false,
    };
    let mut is_retry = false;
    loop {
        let request = ChangeRequest {
            change: Some(change.clone()),
        };
        let mut changing = service.clone();
        let answered = tokio::select! {
            answered = changing.change(request) => answered.map(tonic::Response::into_inner),
            late = progress.report_until_stalled(client, service.clone()) => Err(late),
        };
        if is_retry
            && answered.is_err()
            && let Some(leader) = leader_if_admitted(client, service.clone(), id).await
        {
            return Ok(ChangeResponse {
                leader,
                clock: None,
            });
        }
        match answered {
            // For example, the leader has changed. Repeating the same request resumes the change.
            Err(status) if is_outcome_unknown(&status) && progress.is_recent(client) => {
                sleep(POLL_INTERVAL / 10).await;
                if client.can_fail_over()
                    && let Ok(channel) = client.connect().await
                {
                    service = ClusterService::from_channel(channel);
                }
            }
            answered => {
                let answered = std::future::ready(answered);
                return client
                    .with_timeout(client.deadline, UNKNOWN_OUTCOME_HINT, answered)
                    .await;
            }
        }
        is_retry = true;
    }
}

/// Returns the leader if the node is a voter and no change is in progress, which means that the change finished between
/// two attempts.
async fn leader_if_admitted(
    client: &ClientFlags,
    mut service: ClusterService,
    id: u64,
) -> Option<u64> {
    let status = service
        .status(client.request_with_deadline(StatusRequest {}))
        .await;
    let status = status.ok()?.into_inner();
    let is_voter = |node: &Node| node.id == id && ["leader", "follower"].contains(&&*node.role);
    let is_done = status.changes.is_empty() && status.nodes.iter().any(is_voter);
    is_done.then_some(status.leader)
}

impl ChangeProgress {
    fn is_recent(&self, client: &ClientFlags) -> bool {
        self.was_told && clock::monotonic().saturating_sub(self.at) < client.deadline
    }

    /// Reports the change's progress, and returns once there has been none for the length of the deadline.
    async fn report_until_stalled(
        &mut self,
        client: &ClientFlags,
        mut service: ClusterService,
    ) -> Status {
        loop {
            let left = (self.at + client.deadline).saturating_sub(clock::monotonic());
            if left.is_zero() {
                let why = format!("no progress within {:?}", client.deadline);
                return Status::deadline_exceeded(why);
            }
            sleep(left.min(POLL_INTERVAL)).await;
            // Ignore errors here, because the call that requests the change reports them.
            let Ok(status) = service
                .status(client.request_with_deadline(StatusRequest {}))
                .await
            else {
                continue;
            };
            let changes = status.into_inner().changes;
            // In "12 of 40 log entries", ignore the second number, because it grows with each write.
            let parts = changes
                .iter()
                .filter_map(|change| change.split(" of ").next());
            let how_far: Vec<String> = parts.map(str::to_owned).collect();
            if how_far.is_empty() || how_far == self.how_far {
                continue;
            }
            let hint = match self.was_told {
                true => "",
                false => " (Ctrl-C stops only this command; the change continues in the cluster)",
            };
            print_note(&format!("{}{hint}", escape_control(&changes.join("; "))));
            self.how_far = how_far;
            self.at = clock::monotonic();
            self.was_told = true;
        }
    }
}
