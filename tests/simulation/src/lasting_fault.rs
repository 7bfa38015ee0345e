//! The availability check: a healthy, connected majority accepts writes within a bound, however long the third node's fault lasts.
//!
//! The fault runs alone, after the random ones, and is repaired only once the check has passed.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use corndogs_protocol::proto::cluster::NoteBackupRequest;
use corndogs_protocol::proto::cluster::cluster_service_client::ClusterServiceClient;
use tokio::task::JoinSet;
use turmoil::Sim;

use crate::client::channel;
use crate::nemesis::Nemesis;
use crate::node::{NODES, host_name};
use crate::world::{has_converged, ready_leader, with_world};

/// The longest time without an acknowledged write, at each node of the majority.
const BOUND_MS: u64 = 5000;
/// Writes must still succeed this long after the fault began, since buffers hide a hung disk at first.
const OBSERVATION_MS: u64 = 6000;
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
const WRITER_PAUSE: Duration = Duration::from_millis(100);

enum Stage {
    /// Waits until the cluster has recovered from the other faults.
    Planned {
        variant: u64,
    },
    /// `written_ms` has the time of the last acknowledgement by each node of the majority.
    Active {
        since_ms: u64,
        written_ms: BTreeMap<u64, u64>,
    },
    Finished,
}

/// The fault and its check; clones share them.
#[derive(Clone)]
pub struct LastingFault(Rc<RefCell<Stage>>);

impl LastingFault {
    /// Plans the fault in every third seed.
    pub fn new(seed: u64) -> Self {
        Self(Rc::new(RefCell::new(match seed % 3 {
            2 => Stage::Planned { variant: seed / 3 },
            _ => Stage::Finished,
        })))
    }

    /// Whether the fault must not be repaired yet.
    pub fn is_active(&self) -> bool {
        matches!(*self.0.borrow(), Stage::Active { .. })
    }

    /// Whether the final check may begin.
    pub fn is_finished(&self) -> bool {
        matches!(*self.0.borrow(), Stage::Finished)
    }

    /// Injects the fault when it is due, and then checks the majority.
    pub fn advance(&self, sim: &mut Sim<'_>, nemesis: &mut Nemesis, now_ms: u64) {
        let mut stage = self.0.borrow_mut();
        match &*stage {
            Stage::Planned { variant } if has_converged() => {
                if let Some(victim) = inject(*variant, sim, nemesis, now_ms) {
                    let majority = (1..=NODES).filter(|id| *id != victim);
                    *stage = Stage::Active {
                        since_ms: now_ms,
                        written_ms: majority.map(|id| (id, now_ms)).collect(),
                    };
                }
            }
            Stage::Active {
                since_ms,
                written_ms,
            } => {
                let (id, last_ms) = written_ms
                    .iter()
                    .min_by_key(|(_, at_ms)| **at_ms)
                    .expect("a majority");
                if now_ms - last_ms >= BOUND_MS {
                    let what = format!(
                        "availability: {} has acknowledged no write since {last_ms} ms, although it is part of a healthy, connected majority",
                        host_name(*id)
                    );
                    with_world(|world| world.record_violation(what));
                } else if last_ms - since_ms >= OBSERVATION_MS {
                    *stage = Stage::Finished;
                }
            }
            _ => {}
        }
    }

    /// Writes through each node of the majority while the fault is active.
    pub async fn write(&self) {
        let mut writers = JoinSet::new();
        for id in (1..=NODES).filter(|_| !self.is_finished()) {
            writers.spawn_local(self.clone().write_through(id));
        }
        writers.join_all().await;
    }

    async fn write_through(self, id: u64) {
        while !self.is_finished() {
            tokio::time::sleep(WRITER_PAUSE).await;
            if !matches!(&*self.0.borrow(), Stage::Active { written_ms, .. } if written_ms.contains_key(&id))
            {
                continue;
            }
            // This write is no part of the clients' history.
            let request = NoteBackupRequest {
                bytes: 1,
                ..NoteBackupRequest::default()
            };
            let mut service = ClusterServiceClient::new(channel(id));
            let response = tokio::time::timeout(CALL_TIMEOUT, service.note_backup(request)).await;
            if let (Ok(Ok(_)), Stage::Active { written_ms, .. }) =
                (response, &mut *self.0.borrow_mut())
            {
                written_ms.insert(id, with_world(|world| world.now_ms));
            }
        }
    }
}

/// Returns the victim, which is the leader in two of three cases; none unless all nodes are voters with their own volumes.
fn inject(variant: u64, sim: &mut Sim<'_>, nemesis: &mut Nemesis, now_ms: u64) -> Option<u64> {
    let status = ready_leader()?.status();
    let has_learner = status.members.iter().any(|member| !member.is_voter);
    if status.is_changing || has_learner || with_world(|world| world.has_volume_trouble) {
        return None;
    }
    let victim = match variant / 3 % 3 {
        2 => status.id.id() % NODES + 1,
        _ => status.id.id(),
    };
    with_world(|world| world.record_event("lasting fault", &host_name(victim)));
    match variant % 3 {
        0 => nemesis.hang_disk(victim, now_ms),
        1 => nemesis.crash(sim, victim, false, now_ms),
        _ => nemesis.isolate(sim, victim, now_ms),
    }
    Some(victim)
}
