//! The context of a nemesis: the cluster, the target nodes, the random number generator, and the record of the fault.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::plan::{FaultTarget, PlannedFault};
use crate::RunError;
use crate::api::NodeAddrs;
use crate::cluster::Cluster;
use crate::random::Random;
use crate::recorder::Recorder;
use crate::session::Session;
use crate::timeline::{Fault, Timeline};

/// Shorter faults end on time, so that some still end during an election.
const LASTING_FROM_MS: u64 = 1_500;

/// One fault, from the choice of its victims to its end.
pub struct FaultContext<'a> {
    /// The cluster.
    pub cluster: &'a mut Cluster,
    /// The fault's own random numbers.
    pub random: Random,
    planned: PlannedFault,
    until: Instant,
    record: &'a Arc<Recorder>,
    timeline: &'a Arc<Mutex<Timeline>>,
    /// The fault's index in the timeline, once it has begun.
    place: Option<usize>,
}

impl<'a> FaultContext<'a> {
    /// Prepares a fault, which must end before the run does.
    pub fn new(
        cluster: &'a mut Cluster,
        planned: &PlannedFault,
        until: Instant,
        record: &'a Arc<Recorder>,
        timeline: &'a Arc<Mutex<Timeline>>,
    ) -> Self {
        Self {
            cluster,
            random: Random::new(planned.seed, 0),
            planned: *planned,
            until,
            record,
            timeline,
            place: None,
        }
    }

    /// A client whose calls are part of the history.
    pub fn session(
        &mut self,
        name: String,
        places: &[NodeAddrs],
        at: usize,
    ) -> Result<Session, RunError> {
        let random = Random::new(self.random.next_u64(), 0);
        Session::new(name, places, at, random, self.record.clone())
    }

    /// The current leader, if it is known.
    pub fn leader(&self) -> Option<u64> {
        let leader = self.timeline.lock().leader();
        leader.filter(|leader| self.cluster.ids().contains(leader))
    }

    /// The leader, or any node if there is none.
    pub fn leader_or_any(&mut self) -> Result<u64, RunError> {
        match self.leader() {
            Some(leader) => Ok(leader),
            None => self.victim(),
        }
    }

    /// The victim that the plan chose.
    pub fn victim(&mut self) -> Result<u64, RunError> {
        let leader = self.leader();
        if let (FaultTarget::Leader, Some(leader)) = (self.planned.aim, leader) {
            return Ok(leader);
        }
        let ids = self.cluster.ids();
        let mut others: Vec<u64> = ids
            .iter()
            .copied()
            .filter(|id| Some(*id) != leader)
            .collect();
        if others.is_empty() {
            others = ids;
        }
        let number = match self.planned.aim {
            FaultTarget::Leader => 0,
            FaultTarget::Other(number) => usize::try_from(number)? % others.len().max(1),
        };
        Ok(*others.get(number).ok_or("there are no nodes")?)
    }

    /// This node and others, up to this number, or all nodes.
    pub fn victims(&mut self, count: usize) -> Result<Vec<u64>, RunError> {
        let first = self.victim()?;
        let mut rest = self.cluster.ids();
        rest.retain(|id| *id != first);
        let mut victims = vec![first];
        while victims.len() < count && !rest.is_empty() {
            let at = usize::try_from(self.random.below(rest.len() as u64))?;
            victims.push(rest.swap_remove(at));
        }
        victims.sort_unstable();
        Ok(victims)
    }

    /// Records the start of the fault, with these victims.
    pub fn begin(&mut self, nodes: &[u64]) {
        let leader = self.leader();
        let mut timeline = self.timeline.lock();
        timeline.faults.push(Fault {
            from_us: self.record.now_us(),
            until_us: u64::MAX,
            nodes: nodes.to_vec(),
            kind: self.planned.kind.name().to_owned(),
            was_leader: leader.is_some_and(|leader| nodes.contains(&leader)),
            did: String::new(),
        });
        self.place = Some(timeline.faults.len() - 1);
    }

    /// Records another victim.
    pub fn add_victim(&mut self, node: u64) {
        let was_leader = self.leader() == Some(node);
        let mut timeline = self.timeline.lock();
        let fault = self.place.and_then(|place| timeline.faults.get_mut(place));
        if let Some(fault) = fault.filter(|fault| !fault.nodes.contains(&node)) {
            fault.nodes.push(node);
            fault.was_leader |= was_leader;
        }
    }

    /// Adds details to the record of the fault. Shortens long messages of nodes.
    pub fn record_detail(&mut self, what: impl AsRef<str>) {
        const MAX_CHARS: usize = 240;
        let mut timeline = self.timeline.lock();
        let fault = self.place.and_then(|place| timeline.faults.get_mut(place));
        if let Some(fault) = fault {
            if !fault.did.is_empty() {
                fault.did.push_str("; ");
            }
            let mut chars = what.as_ref().chars();
            fault.did.extend(chars.by_ref().take(MAX_CHARS));
            if chars.next().is_some() {
                fault.did.push('…');
            }
        }
    }

    /// Records the end of the fault.
    pub fn end(&mut self) {
        let mut timeline = self.timeline.lock();
        let fault = self.place.and_then(|place| timeline.faults.get_mut(place));
        if let Some(fault) = fault {
            fault.until_us = self.record.now_us();
        }
    }

    /// How long the fault lasts.
    pub fn duration(&self) -> Duration {
        let left = self.until.saturating_duration_since(Instant::now());
        Duration::from_millis(self.planned.lasts_ms).min(left)
    }

    /// Waits for as long as the fault lasts.
    pub async fn wait_for_duration(&self) {
        tokio::time::sleep(self.duration()).await;
    }

    /// Whether the fault continues until the other nodes have coped with it.
    pub fn is_lasting(&self) -> bool {
        self.planned.lasts_ms >= LASTING_FROM_MS
    }

    /// Waits for the planned duration and then, if the fault is a lasting one, until all other nodes accept writes.
    pub async fn wait_for_majority(&mut self) -> Result<(), RunError> {
        self.wait_for_duration().await;
        let Some(place) = self.place.filter(|_| self.is_lasting()) else {
            return Ok(());
        };
        let victims = self.timeline.lock().faults[place].nodes.clone();
        self.cluster.check_availability(&victims).await
    }

    /// Returns true in this percentage of cases.
    pub fn chance(&mut self, percent: u64) -> bool {
        self.random.below(100) < percent
    }
}
