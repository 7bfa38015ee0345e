//! An operator restores a backup, rolls back, replaces volumes and scales the cluster, while faults interrupt each step.
//!
//! A restore discards acknowledged tasks on purpose, so these seeds have their own workload and invariants.

mod deployment;

use std::collections::BTreeSet;
use std::path::Path;

use corndogs_clock::blocking::run_and_join;
use corndogs_protocol::proto::durable::restore_state::Phase;
use corndogs_server::server::back_up_offline;
use rand::RngExt;
use rand::seq::IndexedRandom;
use uuid::Uuid;

use crate::disk;
use crate::node::{NODES, host_name};
use crate::payload;
use crate::volumes::dir;
use crate::world::with_world;
use deployment::{Deployment, Values, Verdict, ready, record, running, stored_state};

/// How long a superseded node may serve after it can reach the restored cluster: one probe that times out, and another.
const FENCE_BOUND_MS: u64 = 6000;

/// Phases, each with the number of following syncs at which a node may crash.
const ANY_STEP: [(Phase, u64); 3] = [
    (Phase::Requested, 40),
    (Phase::Staged, 16),
    (Phase::Promised, 14),
];
const BEFORE_COMMIT: [(Phase, u64); 2] = [(Phase::Requested, 20), (Phase::Staged, 3)];

struct Operator {
    nodes: Deployment,
    backup: String,
    /// The number of acknowledged tasks that the backup contains.
    backed_up: usize,
}

/// Runs a seed. The shared state then has the result.
pub fn run(seed: u64, home: &Path) {
    let mut operator = Operator {
        nodes: Deployment::new(seed, home),
        backup: home.join("backup").display().to_string(),
        backed_up: 0,
    };
    let verdict = operator.operate();
    with_world(|world| {
        verdict.unwrap_or_else(|violation| world.record_violation(violation));
        world.nodes.values_mut().for_each(|slot| slot.node = None);
    });
    disk::shut_down();
}

fn is_superseded(id: u64) -> bool {
    running(id).is_some_and(|node| !node.peers().restore_state().superseded_by.is_empty())
}

/// Whether exactly these nodes are ready voters of one cluster, and have applied the same entries.
fn is_settled(replicas: u64) -> bool {
    let view = |id| {
        let node = ready(id)?;
        let status = node.status();
        let is_stable = !status.is_changing
            && status.members.len() as u64 == replicas
            && status.members.iter().all(|member| member.is_voter);
        is_stable.then(|| (node.peers().cluster_id(), status.applied_index))
    };
    let first = view(1);
    first.is_some() && (2..=replicas).all(|id| view(id) == first)
}

impl Operator {
    fn operate(&mut self) -> Verdict {
        self.settle()?;
        self.back_up()?;
        self.settle()?;
        match self.nodes.chance.random_range(0..4) {
            0 => self.restore_on_one_node()?,
            _ => self.interrupt_restore()?,
        }
        match self.nodes.chance.random_range(0..4) {
            0 => self.repeat_restore_on_new_volumes(),
            1 => self.scale_down_and_up(),
            _ => Ok(()),
        }
    }

    fn values(&self, replicas: u64, restores: bool) -> Values {
        Values {
            replicas,
            restore_from: restores.then(|| self.backup.clone()),
        }
    }

    fn back_up(&mut self) -> Verdict {
        self.backed_up = self.nodes.acknowledged.borrow().len();
        // A node may apply an entry before its own log is synced.
        self.nodes.run_for(200..400)?;
        self.nodes.stop(1);
        let scratch = Path::new(&self.backup).with_file_name("scratch");
        std::fs::create_dir_all(&scratch).map_err(|error| error.to_string())?;
        // How sled recovers depends on its threads, and must not draw the seeded thread's random numbers.
        let data_dir = dir(1);
        let taken = run_and_join(|| back_up_offline(&data_dir, &scratch, Default::default()));
        let taken = taken.map_err(|error| error.to_string())?;
        let taken = taken.map_err(|error| error.to_string())?;
        std::fs::copy(&taken.file, &self.backup).map_err(|error| error.to_string())?;
        self.nodes.crash(1);
        Ok(())
    }

    /// Waits for a complete cluster that accepts writes, and checks its tasks. Empties superseded nodes, as they advise.
    fn settle(&mut self) -> Verdict {
        self.nodes.wait_for("a complete cluster", |nodes| {
            if let Some(id) = (1..=nodes.replicas()).find(|id| is_superseded(*id)) {
                record("superseded node emptied", &host_name(id));
                nodes.lose_volume(id);
            }
            is_settled(nodes.replicas())
        })?;
        let before = self.nodes.acknowledged.borrow().len();
        self.nodes.wait_for("a write", |nodes| {
            nodes.acknowledged.borrow().len() > before && is_settled(nodes.replicas())
        })?;
        self.check_tasks()
    }

    /// The clusters that have acknowledged a task, apart from the original one.
    fn restored_clusters(&self) -> BTreeSet<Uuid> {
        let acknowledged = self.nodes.acknowledged.borrow();
        let clusters = acknowledged.iter().map(|(cluster, _)| *cluster);
        clusters
            .filter(|cluster| *cluster != acknowledged[0].0)
            .collect()
    }

    fn check_tasks(&self) -> Verdict {
        for node in (1..=self.nodes.replicas()).filter_map(ready) {
            let current = node.peers().cluster_id().unwrap_or_default();
            if self
                .restored_clusters()
                .iter()
                .any(|restored| *restored != current)
            {
                return Err("a restored cluster acknowledged tasks, and was then replaced".into());
            }
            for (number, (cluster, task)) in self.nodes.acknowledged.borrow().iter().enumerate() {
                let is_due = number < self.backed_up || *cluster == current;
                if !is_due {
                    continue;
                }
                let Ok(Some(live)) = node.read_local(|view| view.live(*task)) else {
                    return Err(format!("acknowledged task {number} is lost"));
                };
                if !live
                    .payload
                    .load()
                    .is_ok_and(|found| found == payload::expand(&task.to_string()))
                {
                    return Err(format!("acknowledged task {number} has a wrong payload"));
                }
            }
        }
        Ok(())
    }

    /// Runs until a random node reaches a random phase, and lets it crash at one of its next syncs.
    fn interrupt(&mut self, targets: &[(Phase, u64)]) -> Verdict {
        let nodes = &mut self.nodes;
        let replicas = nodes.replicas();
        let id = nodes.chance.random_range(1..=replicas);
        let (phase, syncs) = *targets.choose(&mut nodes.chance).expect("a target");
        nodes.run_until(3000, |_| {
            stored_state(id).phase() >= phase || running(id).is_some()
        })?;
        let syncs = nodes.chance.random_range(0..syncs);
        if syncs % 5 != 0 && !disk::has_crashed(&dir(id)) {
            nodes.crash_after_syncs(id, syncs);
            let before = dir(id);
            nodes.run_until(1500, |_| dir(id) != before)?;
        }
        match disk::has_crashed(&dir(id)) {
            true => nodes.crash(id),
            false => disk::repair(&dir(id)),
        }
        Ok(())
    }

    fn interrupt_restore(&mut self) -> Verdict {
        self.nodes.redeploy(self.values(NODES, true));
        self.nodes.run_for(50..51)?;
        let began = self.nodes.acknowledged.borrow().len();
        self.interrupt(&BEFORE_COMMIT)?;
        let ending = self.nodes.chance.random_range(0..4);
        if ending == 0 || self.nodes.chance.random_bool(0.3) {
            self.interrupt(&ANY_STEP)?;
        }
        match ending {
            0 => self.nodes.redeploy(self.values(NODES, true)),
            1 => {
                self.nodes.run_for(0..1200)?;
                let id = self.nodes.chance.random_range(1..=NODES);
                self.nodes.lose_volume(id);
            }
            2 => self.nodes.redeploy(self.values(NODES, false)),
            _ => self.roll_back_one_by_one()?,
        }
        self.settle()?;

        let acknowledged = self.nodes.acknowledged.borrow();
        if acknowledged[began..]
            .windows(2)
            .any(|pair| pair[0].0 != pair[1].0)
        {
            return Err("two clusters acknowledged tasks during one restore".into());
        }
        match (ending < 2, self.restored_clusters().is_empty()) {
            (true, true) => return Err("a resumed restore did not complete".into()),
            (true, false) => record("restore resumed", ""),
            (false, true) => record("restore rolled back", ""),
            (false, false) => record("restore committed before its rollback", ""),
        }
        Ok(())
    }

    /// A StatefulSet replaces the next pod only when the previous one is ready.
    fn roll_back_one_by_one(&mut self) -> Verdict {
        self.nodes.wait_for("all nodes to see the restore", |_| {
            (1..=NODES).all(|id| stored_state(id).phase() != Phase::Idle || running(id).is_some())
        })?;
        self.nodes.values.replace(self.values(NODES, false));
        for id in (1..=NODES).rev() {
            self.nodes.crash(id);
            self.settle()?;
        }
        Ok(())
    }

    /// The other nodes then start with the old cluster's data, while they can't reach the restored node.
    fn restore_on_one_node(&mut self) -> Verdict {
        self.nodes.redeploy(self.values(1, true));
        self.interrupt(&ANY_STEP)?;
        self.settle()?;

        self.nodes.values.replace(self.values(NODES, false));
        for id in 2..=NODES {
            self.nodes.sim.hold(host_name(1), host_name(id));
            self.nodes.crash(id);
        }
        if self.nodes.chance.random() {
            self.nodes.crash(1);
        }
        self.nodes.run_for(1000..5000)?;
        (2..=NODES).for_each(|id| self.nodes.sim.release(host_name(1), host_name(id)));
        let is_fenced = |id| is_superseded(id) && ready(id).is_none();
        if !self
            .nodes
            .run_until(FENCE_BOUND_MS, |_| (2..=NODES).all(is_fenced))?
        {
            return Err(
                "a superseded node serves although it can reach the restored cluster".into(),
            );
        }

        self.nodes.stop(1);
        (2..=NODES).for_each(|id| self.nodes.crash(id));
        if self
            .nodes
            .run_until(3000, |_| (2..=NODES).any(|id| ready(id).is_some()))?
        {
            return Err("a superseded node serves again after a restart".into());
        }
        record("restore on one node", "");
        self.nodes.crash(1);
        self.settle()
    }

    fn repeat_restore_on_new_volumes(&mut self) -> Verdict {
        self.nodes.values.replace(self.values(NODES, false));
        for id in 1..=NODES {
            self.nodes.lose_volume(id);
            self.settle()?;
        }
        record("restore repeated", "");
        self.nodes.redeploy(self.values(NODES, true));
        self.settle()
    }

    /// A removed node restarts with the earlier options, before it is stopped.
    fn scale_down_and_up(&mut self) -> Verdict {
        self.nodes.reconcile(1)?;
        match self.nodes.chance.random() {
            true => self.nodes.crash(NODES),
            false => self.nodes.lose_volume(NODES),
        }
        self.nodes.run_for(3000..5000)?;
        (2..=NODES).for_each(|id| self.nodes.stop(id));
        self.nodes.values.borrow_mut().replicas = 1;
        self.settle()?;

        record("scale-down and scale-up", "");
        self.nodes.reconcile(NODES)?;
        self.nodes.values.borrow_mut().replicas = NODES;
        (2..=NODES).for_each(|id| self.nodes.crash(id));
        self.settle()
    }
}
