//! Determines the cluster that a starting node belongs to: its own, a restored one, a running one or a new one.

use tokio::sync::mpsc;

use super::data_dir::DataDir;
use super::error::{ServerError, start_error};
use super::membership::auto_join::{self, JoinPolicy};
use super::membership::bootstrap::{self, GREETING_INTERVAL, JoinStep};
use super::membership::discovery::Discovery;
use super::membership::reason_logger::ReasonLogger;
use super::restore::{Participant, Progress};
use crate::config::Config;
use crate::node::health::{Health, HealthState};
use crate::raft::network::peers::Peers;
use crate::raft::network::service::Invitation;
use crate::{background, clock};

/// Waits until the data directory has the identity with which the node runs.
pub async fn acquire(
    config: &Config,
    directory: &mut DataDir,
    mut restore: Participant,
    peers: &Peers,
    mut invitations: mpsc::Receiver<Invitation>,
    health: &HealthState,
) -> Result<(), ServerError> {
    let policy = JoinPolicy::from_config(config);
    let mut joining = config
        .cluster
        .as_ref()
        .map(|_| auto_join::run(peers.clone(), policy));
    let mut reasons = ReasonLogger::default();
    loop {
        if let Progress::Waiting(why) = restore.advance(health).await? {
            health.set(Health::Starting(why.clone()));
            reasons.log_info(why);
            tokio::time::sleep(GREETING_INTERVAL).await;
            if let Ok(invitation) = invitations.try_recv() {
                _ = invitation
                    .answer
                    .send(Err("the node is restoring a backup".into()));
            }
            continue;
        }
        directory.load(peers.me().id())?;
        if let Some(joining) = joining.take() {
            background::spawn(joining);
        }
        if let Some(identity) = directory.identity() {
            peers.join(identity.cluster_id, identity.incarnation);
            return Ok(());
        }

        let discovery = Discovery::run(peers).await;
        restore.follow_founder(&discovery);
        match bootstrap::next_join_step(peers, &discovery, policy) {
            JoinStep::GoOn(cluster_id) => {
                bootstrap::store_identity(directory, peers, cluster_id, 0)?
            }
            JoinStep::Found => {
                bootstrap::store_identity(directory, peers, clock::random_uuid(), 0)?
            }
            JoinStep::Refuse(why) if config.cluster.is_none() => {
                return Err(start_error("cannot start")(why));
            }
            JoinStep::Refuse(why) => {
                health.set(Health::Starting(why.clone()));
                reasons.log_error(why);
            }
            JoinStep::Wait(why) => {
                health.set(Health::Starting(why.clone()));
                reasons.log_info(why);
            }
        }
        if directory.identity().is_none()
            && let Ok(Some(invitation)) =
                tokio::time::timeout(GREETING_INTERVAL, invitations.recv()).await
        {
            bootstrap::answer_invitation(directory, peers, invitation)?;
        }
        if directory.identity().is_some() {
            return restore.record_join().await;
        }
    }
}
