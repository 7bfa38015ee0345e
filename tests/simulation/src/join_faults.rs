//! Faults that wait for a step of an automatic join, and strike one of the nodes that take part in it.

use corndogs_cluster::raft::member_id::MemberId;
use corndogs_server::server::data_dir::read_identity;
use rand::RngExt;
use rand::rngs::StdRng;
use turmoil::Sim;

use crate::nemesis::Nemesis;
use crate::node::{NODES, host_name};
use crate::volumes::{dir, wipe};
use crate::world::{ready_leader, with_world};

/// The request leaves no trace in any node's state, so a fault strikes at a random time in this period after the node's start.
const REQUEST_WINDOW_MS: u64 = 40;
/// The other steps last only a few round trips.
const STEP_WINDOW_MS: u64 = 3;
/// The chance that another fault follows in the same join.
const REPEAT_PROBABILITY: f64 = 0.3;

/// The steps of a join, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// The node greets the members and asks to join.
    Request,
    /// The node has stored an invitation in its identity file, but is not a learner yet.
    Invited,
    /// The leader has added the node as a learner.
    Learner,
    /// The leader sends the learner a snapshot.
    Snapshot,
    /// The leader's log ends in the joint configuration.
    Joint,
}

impl Step {
    const ALL: [Self; 5] = [
        Self::Request,
        Self::Invited,
        Self::Learner,
        Self::Snapshot,
        Self::Joint,
    ];

    /// The name under which faults at this step are counted.
    fn event(self) -> &'static str {
        match self {
            Self::Request => "join step 1 hit: request",
            Self::Invited => "join step 2 hit: invitation stored",
            Self::Learner => "join step 3 hit: learner added",
            Self::Snapshot => "join step 4 hit: snapshot in transfer",
            Self::Joint => "join step 5 hit: joint configuration",
        }
    }
}

/// A node that is to become a voter.
#[derive(Clone, Copy)]
pub struct Joiner {
    /// Its node id.
    pub id: u64,
    /// Whether it has its data from before it was removed, and so needs no invitation.
    pub keeps_volume: bool,
}

impl Joiner {
    /// The current step according to the node's identity file and the leader. None without a leader, and after the last step.
    pub fn step(self) -> Option<Step> {
        let leader = ready_leader()?;
        let Ok(identity) = read_identity(&dir(self.id)) else {
            return Some(Step::Request);
        };
        let me = MemberId::new(self.id, identity.incarnation);
        let status = leader.status();
        match status.members.iter().find(|member| member.id == me) {
            None if self.keeps_volume => Some(Step::Request),
            None => Some(Step::Invited),
            Some(member) if member.is_voter => (status.voters.len() > 1).then_some(Step::Joint),
            Some(_) if leader.peers().snapshot_progress(me).is_some() => Some(Step::Snapshot),
            Some(_) => Some(Step::Learner),
        }
    }
}

/// A fault that has not struck yet.
pub struct JoinFault {
    /// If the join skips this step, the fault strikes at the next one.
    step: Step,
    /// How much longer the fault waits once the step has begun.
    delay_ms: u64,
}

impl JoinFault {
    /// Plans a fault at a random step.
    pub fn new(chance: &mut StdRng) -> Self {
        let step = Step::ALL[chance.random_range(0..Step::ALL.len())];
        let window_ms = match step {
            Step::Request => REQUEST_WINDOW_MS,
            _ => STEP_WINDOW_MS,
        };
        let delay_ms = chance.random_range(0..window_ms);
        Self { step, delay_ms }
    }

    /// Strikes if the step has come. Called every millisecond; returns the fault that is still planned.
    pub fn advance(
        mut self,
        sim: &mut Sim<'_>,
        nemesis: &mut Nemesis,
        chance: &mut StdRng,
        joiner: &mut Joiner,
        now_ms: u64,
    ) -> Option<Self> {
        let step = joiner.step();
        let step = step.filter(|step| *step >= self.step && !nemesis.is_down(joiner.id));
        let (Some(step), Some(leader)) = (step, ready_leader()) else {
            return Some(self);
        };
        if self.delay_ms > 0 {
            self.delay_ms -= 1;
            return Some(self);
        }
        let leader = leader.raft().me().id();
        let voter = (1..=NODES).find(|id| ![joiner.id, leader].contains(id));
        let (target, victim) = match (chance.random_range(0..5), voter) {
            (0 | 1, _) => ("join fault at the joining node", joiner.id),
            (2, Some(voter)) => ("join fault at another voter", voter),
            _ => ("join fault at the leader", leader),
        };
        with_world(|world| {
            world.record_event(step.event(), &host_name(joiner.id));
            world.record_event(target, &host_name(victim));
        });
        let kinds = if victim == joiner.id { 5 } else { 3 };
        match chance.random_range(0..kinds) {
            0 => nemesis.isolate(sim, victim, now_ms),
            1 => nemesis.crash(sim, victim, false, now_ms),
            2 => nemesis.crash(sim, victim, true, now_ms),
            _ => {
                with_world(|world| world.record_event("join wiped midway", &host_name(victim)));
                nemesis.crash(sim, victim, true, now_ms);
                wipe(victim);
                joiner.keeps_volume = false;
            }
        }
        let repeats = chance.random_bool(REPEAT_PROBABILITY);
        repeats.then(|| Self::new(chance))
    }
}
