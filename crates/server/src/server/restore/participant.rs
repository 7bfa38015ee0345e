//! Performs the steps of the restore protocol on a starting node. Each state is durable before peers learn of it.

use std::collections::BTreeMap;
use std::path::Path;

use xxhash_rust::xxh3::xxh3_64;

use super::install::{self, FetchedBackup, RestoreError};
use super::protocol::{Situation, Step, has_completed, is_in_progress};
use crate::config::Config;
use crate::node::health::{Health, HealthState};
use crate::proto::durable::restore_state::Phase;
use crate::proto::durable::{RestorePlan, RestoreState};
use crate::raft::network::peers::Peers;
use crate::server::data_dir::{DataDirError, RestoreFiles};
use crate::server::error::{ServerError, start_error};
use crate::server::membership::discovery::Discovery;
use crate::{blocking, clock};

/// Finds the backup at a path or URL, and downloads it to the given file unless it is local. Blocks the thread.
pub type FetchBackup = fn(&str, &Path) -> Result<FetchedBackup, String>;

/// How far a node got.
pub enum Progress {
    /// It starts with the data that is in place, or joins a cluster.
    Finished,
    /// It must try again later, for this reason.
    Waiting(String),
}

/// A starting node's part in a restore. Every node has one, because an earlier process may have begun a restore.
pub struct Participant {
    peers: Peers,
    files: RestoreFiles,
    members: BTreeMap<u64, String>,
    source: Option<String>,
    requested: Option<u64>,
    version: u32,
    fetch: FetchBackup,
    state: RestoreState,
}

impl Participant {
    /// Reads and announces the state of a locked data directory.
    pub fn load(config: &Config, peers: &Peers, fetch: FetchBackup) -> Result<Self, ServerError> {
        let files = RestoreFiles::new(&config.data_dir);
        let mut state = files.read_state()?;
        if state.phase() != Phase::Idle {
            files.sync_state()?;
        }
        let hash = |name: &str| xxh3_64(name.as_bytes());
        if let Some(name) = config
            .restore_name()
            .filter(|name| files.has_legacy_marker(name))
        {
            state
                .ancestry
                .get_or_insert_default()
                .restores
                .push(hash(name));
        }
        if config
            .restore_name()
            .is_some_and(|name| has_completed(&state, hash(name)))
        {
            tracing::info!(
                "ignoring --restore-from, because this restore is complete; to repeat it, set a new --restore-id"
            );
        }
        peers.announce(state.clone());
        Ok(Self {
            peers: peers.clone(),
            files,
            members: match &config.cluster {
                Some(cluster) => cluster.members.clone(),
                None => [(peers.me().id(), config.listen.to_string())].into(),
            },
            source: config.restore_from.clone(),
            requested: config.restore_name().map(hash),
            version: config.agreed_version(),
            fetch,
            state,
        })
    }

    /// Takes all steps that are possible now.
    pub async fn advance(&mut self, health: &HealthState) -> Result<Progress, ServerError> {
        loop {
            let situation = Situation {
                id: self.peers.me().id(),
                members: &self.members,
                requested: self.requested,
                has_data: self.files.has_data()?,
                state: &self.state,
            };
            let step = match situation.local_step() {
                Some(step) => step,
                None => {
                    let peers = Discovery::run(&self.peers).await;
                    let step = situation.shared_step(&peers);
                    if !situation.has_data {
                        self.follow_founder(&peers);
                    }
                    step
                }
            };
            match step {
                Step::Proceed => {
                    self.with_files(RestoreFiles::discard_staged).await?;
                    return Ok(Progress::Finished);
                }
                Step::Wait(why) => return Ok(Progress::Waiting(why)),
                Step::Request(restore) => self.request(restore).await?,
                Step::Stage(plan) => {
                    health.set(Health::Starting("restoring the backup".into()));
                    self.stage(plan).await?;
                }
                Step::Enter(phase) => self.enter(phase).await?,
                Step::Switch => self.switch().await?,
                Step::Fail(why) => {
                    self.request(self.state.restore).await?;
                    return Err(self.error(&why));
                }
            }
        }
    }

    /// Lets an empty node without `--restore-from` take part in the restore of the node with the lowest id.
    pub fn follow_founder(&mut self, peers: &Discovery) {
        let founder = peers
            .others()
            .find(|(id, _)| self.members.keys().next() == Some(id));
        if let (None, Some((_, founder))) = (&self.source, founder) {
            self.requested = is_in_progress(&founder.restore).then_some(founder.restore.restore);
        }
    }

    /// Records that the node has joined a running cluster, which the configured restore must then never replace.
    pub async fn record_join(&mut self) -> Result<(), ServerError> {
        self.state = self.files.read_state()?;
        self.peers.announce(self.state.clone());
        match self.state.phase() {
            Phase::Requested => self.enter(Phase::Declined).await,
            _ => Ok(()),
        }
    }

    async fn request(&mut self, restore: u64) -> Result<(), ServerError> {
        self.state.restore = restore;
        self.state.nonce = clock::random_u64();
        self.state.version = self.version;
        self.unstage().await
    }

    async fn unstage(&mut self) -> Result<(), ServerError> {
        (self.state.plan, self.state.staged_hash) = (None, None);
        self.enter(Phase::Requested).await
    }

    async fn enter(&mut self, phase: Phase) -> Result<(), ServerError> {
        let before = self.state.phase();
        let was_staged = matches!(before, Phase::Staged | Phase::Promised);
        let discards = self.state.plan.is_none();
        // The remains of an interrupted attempt may fill the disk. Staged data must outlast the state that refers to it.
        if discards && !was_staged {
            self.with_files(RestoreFiles::discard_staged).await?;
        }
        self.state.set_phase(phase);
        let state = self.state.clone();
        self.with_files(move |files| files.write_state(&state))
            .await?;
        self.peers.announce(self.state.clone());
        if discards && was_staged {
            self.with_files(RestoreFiles::discard_staged).await?;
        }
        match phase {
            Phase::Idle => {}
            Phase::Abandoned if before == Phase::Declined => {}
            Phase::Requested if was_staged => {
                tracing::info!("restore withdrawn; the staged data was deleted")
            }
            Phase::Declined => tracing::warn!(
                "the backup was not restored, because the other members are running a cluster; joining that cluster instead (to replace that cluster, stop all nodes, and start them with a new --restore-id)"
            ),
            Phase::Abandoned => tracing::warn!(
                "--restore-from was removed before the restore was committed; the node's data is unchanged"
            ),
            _ => tracing::info!("restore {}", phase.as_str_name().to_lowercase()),
        }
        Ok(())
    }

    async fn stage(&mut self, mut plan: RestorePlan) -> Result<(), ServerError> {
        if self.state.plan.is_some() {
            self.unstage().await?;
        }
        tracing::info!(backup = self.source, "restoring the backup");
        let (id, source, fetch) = (self.peers.me().id(), self.source.clone(), self.fetch);
        // An empty node has nothing to lose, and can get the state from the leader.
        let needs_backup = self.files.has_data()? || self.members.keys().next() == Some(&id);
        let staged = self.with_files(move |files| {
            files.discard_staged()?;
            let fetched = match source
                .map(|source| fetch_readable(fetch, &source, files))
                .transpose()
            {
                Err(why) if !needs_backup => {
                    tracing::warn!(
                        "cannot read the backup: {why}; this node will copy the data from its peers"
                    );
                    Ok(None)
                }
                fetched => fetched,
            };
            let hash = fetched.and_then(|backup| {
                install::stage(id, &files.staged_path(), backup, &mut plan).map_err(|error| {
                    match error {
                        RestoreError::Damaged(why) => format!("it is corrupt: {why}"),
                        RestoreError::Failed(error) => error.to_string(),
                    }
                })
            });
            if hash.is_err() {
                files.discard_staged()?;
            }
            Ok(hash.map(|hash| (Some(plan), hash)))
        });
        (self.state.plan, self.state.staged_hash) =
            staged.await?.map_err(|why| self.error(&why))?;
        self.enter(Phase::Staged).await
    }

    async fn switch(&mut self) -> Result<(), ServerError> {
        let (nonce, plan) = (self.state.nonce, self.state.plan.take());
        let has_staged = plan.is_some();
        if let Some(path) = self
            .with_files(move |files| files.switch(nonce, has_staged))
            .await?
        {
            tracing::warn!(
                ?path,
                "the node's earlier data was moved aside for the restore"
            );
        }
        let restore = std::mem::take(&mut self.state).restore;
        let Some(plan) = plan else {
            return self.request(restore).await;
        };
        (self.state.cluster_id, self.state.ancestry) = (plan.cluster_id, plan.ancestry);
        self.enter(Phase::Idle).await?;
        tracing::info!(cluster_id = self.state.cluster_id, "backup restored");
        Ok(())
    }

    async fn with_files<T: Send + 'static>(
        &self,
        work: impl FnOnce(&RestoreFiles) -> Result<T, DataDirError> + Send + 'static,
    ) -> Result<T, ServerError> {
        let files = self.files.clone();
        let done = blocking::run(move || work(&files)).await;
        Ok(done.map_err(|error| start_error("cannot restore")(error.to_string()))??)
    }

    fn error(&self, why: &str) -> ServerError {
        let source = self.source.as_deref().unwrap_or("of another member");
        start_error("cannot restore")(format!(
            "--restore-from {source}: {why}; the node's data is unchanged"
        ))
    }
}

fn fetch_readable(
    fetch: FetchBackup,
    source: &str,
    files: &RestoreFiles,
) -> Result<FetchedBackup, String> {
    let backup = fetch(source, &files.download_path())?;
    std::fs::File::open(&backup.path).map_err(|error| format!("cannot open it: {error}"))?;
    Ok(backup)
}
