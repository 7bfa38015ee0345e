//! Faults, one per file. Each is a function that injects the fault, waits, and repairs the cluster.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::RunError;
use crate::cluster::Cluster;
use crate::history::{Request, Response};
use crate::random::Random;
use crate::recorder::Recorder;
use crate::session::Session;
use crate::timeline::Timeline;

mod clock;
mod completeness;
mod context;
mod corruption;
mod disk_full;
mod failing_disk;
mod fill_drain;
mod hung_disk;
mod kill;
mod kind;
mod membership;
mod mixed_versions;
mod network;
mod operator_mistake;
mod pause;
mod plan;
mod power_loss;
mod requirements;
mod sigterm;
mod unread_log;
mod wipe;

use context::FaultContext;
use disk_full::DiskResource;
pub use kind::Nemesis;
pub use plan::{FaultTarget, PlannedFault, Planner};
pub use requirements::{Environment, Selection, required_features, select_supported};

impl Nemesis {
    /// Breaks the cluster and repairs it.
    async fn inject(self, scene: &mut FaultContext<'_>) -> Result<(), RunError> {
        match self {
            Self::All => Ok(()),
            Self::Kill => kill::inject(scene).await,
            Self::Pause => pause::inject(scene).await,
            Self::Term => sigterm::inject(scene).await,
            Self::Partition => network::partition(scene).await,
            Self::Halves => network::halves(scene).await,
            Self::OneWay => network::one_way(scene).await,
            Self::Flapping => network::flapping(scene).await,
            Self::Blackhole => network::blackhole(scene).await,
            Self::Slow => network::slow(scene).await,
            Self::Narrow => network::narrow(scene).await,
            Self::UnreadLog => unread_log::inject(scene).await,
            Self::ClockJump => clock::jump(scene).await,
            Self::ClockDrift => clock::drift(scene).await,
            Self::DiskFull => disk_full::inject(scene, DiskResource::Bytes).await,
            Self::NoInodes => disk_full::inject(scene, DiskResource::Inodes).await,
            Self::FillDrain => fill_drain::inject(scene).await,
            Self::FailingDisk => failing_disk::inject(scene).await,
            Self::HungDisk => hung_disk::inject(scene).await,
            Self::Power => power_loss::inject(scene, 1).await,
            Self::PowerTwo => power_loss::inject(scene, 2).await,
            Self::PowerAll => power_loss::inject(scene, usize::MAX).await,
            Self::BitFlip => corruption::inject(scene, corruption::CorruptionKind::Flip).await,
            Self::Truncate => corruption::inject(scene, corruption::CorruptionKind::Cut).await,
            Self::ZeroSector => corruption::inject(scene, corruption::CorruptionKind::Zero).await,
            Self::Segments => corruption::damage_segments(scene).await,
            Self::Wipe => wipe::inject(scene).await,
            Self::Membership => membership::inject(scene).await,
            Self::Mistake => operator_mistake::inject(scene).await,
            Self::Versions => mixed_versions::inject(scene).await,
        }
    }
}

/// Carries out the plan until this moment. Afterwards all nodes are ready, even if the run itself had an error.
pub async fn run_faults(
    cluster: &mut Cluster,
    planner: &mut Planner,
    until: Instant,
    record: &Arc<Recorder>,
    timeline: &Arc<Mutex<Timeline>>,
) -> Result<(), RunError> {
    let name = format!("nemesis-{}", record.now_us());
    let random = Random::new(0, 0);
    let mut onlooker = Session::new(name, &cluster.client_addresses(), 0, random, record.clone())?;
    loop {
        cluster.check_all_running().await?;
        let left = until.saturating_duration_since(Instant::now());
        let next = planner.next().filter(|_| !left.is_zero());
        let Some(planned) = next else {
            tokio::time::sleep(left).await;
            return Ok(());
        };
        let rest = Duration::from_millis(planned.after_ms);
        tokio::time::sleep(rest.min(left)).await;
        if Instant::now() >= until {
            planner.put_back(planned);
            return Ok(());
        }
        let mut scene = FaultContext::new(cluster, &planned, until, record, timeline);
        Box::pin(planned.kind.inject(&mut scene)).await?;
        scene.end();
        cluster.wait_for_catch_up().await?;
        record_state_hashes(&mut onlooker).await;
    }
}

/// Waits until all nodes are at the same log entry, but not for long, since clients keep changing the state. A checker compares
/// their hashes. At the end of the round, all nodes reach the same entry in any case.
async fn record_state_hashes(onlooker: &mut Session) {
    const TRIES: u32 = 20;
    for _ in 0..TRIES {
        let status = onlooker.call(Request::Status).await;
        if let crate::history::Outcome::Ok(Response::Status(view)) = status {
            let mut applied = view.nodes.iter().map(|node| node.applied);
            let first = applied.next();
            if applied.all(|applied| Some(applied) == first) {
                return;
            }
        }
    }
}
