//! Ways to break a cluster, one file each: a function that breaks it, waits, and repairs it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::Failed;
use crate::cluster::Cluster;
use crate::history::{Answer, Request};
use crate::random::Random;
use crate::record::Record;
use crate::session::Session;
use crate::timeline::Timeline;

mod clock;
mod completeness;
mod damage;
mod disk_full;
mod failing_disk;
mod kill;
mod kind;
mod machine;
mod membership;
mod mistake;
mod network;
mod pause;
mod plan;
mod power;
mod scene;
mod term;
mod unread_log;
mod versions;
mod wipe;

use disk_full::Lack;
pub use kind::Nemesis;
pub use machine::{Chosen, Machine, choose, gear};
pub use plan::{Aim, Planned, Planner};
use scene::Scene;

impl Nemesis {
    /// Breaks the cluster and repairs it.
    async fn attack(self, scene: &mut Scene<'_>) -> Result<(), Failed> {
        match self {
            Self::All => Ok(()),
            Self::Kill => kill::attack(scene).await,
            Self::Pause => pause::attack(scene).await,
            Self::Term => term::attack(scene).await,
            Self::Partition => network::partition(scene).await,
            Self::Halves => network::halves(scene).await,
            Self::OneWay => network::one_way(scene).await,
            Self::Flapping => network::flapping(scene).await,
            Self::Blackhole => network::blackhole(scene).await,
            Self::Slow => network::slow(scene).await,
            Self::Narrow => network::narrow(scene).await,
            Self::UnreadLog => unread_log::attack(scene).await,
            Self::ClockJump => clock::jump(scene).await,
            Self::ClockDrift => clock::drift(scene).await,
            Self::DiskFull => disk_full::attack(scene, Lack::Bytes).await,
            Self::NoInodes => disk_full::attack(scene, Lack::Inodes).await,
            Self::FailingDisk => failing_disk::attack(scene).await,
            Self::Power => power::attack(scene, 1).await,
            Self::PowerTwo => power::attack(scene, 2).await,
            Self::PowerAll => power::attack(scene, usize::MAX).await,
            Self::BitFlip => damage::attack(scene, damage::Harm::Flip).await,
            Self::Truncate => damage::attack(scene, damage::Harm::Cut).await,
            Self::ZeroSector => damage::attack(scene, damage::Harm::Zero).await,
            Self::Wipe => wipe::attack(scene).await,
            Self::Membership => membership::attack(scene).await,
            Self::Mistake => mistake::attack(scene).await,
            Self::Versions => versions::attack(scene).await,
        }
    }
}

/// Carries out the plan until this moment. Afterwards all nodes are ready, even if the run itself had an error.
pub async fn torment(
    cluster: &mut Cluster,
    planner: &mut Planner,
    until: Instant,
    record: &Arc<Record>,
    timeline: &Arc<Mutex<Timeline>>,
) -> Result<(), Failed> {
    let name = format!("nemesis-{}", record.now_us());
    let random = Random::new(0, 0);
    let mut onlooker = Session::new(name, &cluster.places(), 0, random, record.clone())?;
    loop {
        cluster.all_run().await?;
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
        let mut scene = Scene::new(cluster, &planned, until, record, timeline);
        Box::pin(planned.kind.attack(&mut scene)).await?;
        scene.end();
        cluster.catch_up().await?;
        compare(&mut onlooker).await;
    }
}

/// Waits until all nodes are at the same log entry, but not for long, since clients keep changing the state. A checker compares
/// their hashes. At the end of the round, all nodes reach the same entry in any case.
async fn compare(onlooker: &mut Session) {
    const TRIES: u32 = 20;
    for _ in 0..TRIES {
        let status = onlooker.call(Request::Status).await;
        if let crate::history::Outcome::Ok(Answer::Status(view)) = status {
            let mut applied = view.nodes.iter().map(|node| node.applied);
            let first = applied.next();
            if applied.all(|applied| Some(applied) == first) {
                return;
            }
        }
    }
}
