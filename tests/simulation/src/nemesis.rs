//! Injects faults: crashes, power loss, failing disks, delayed messages and clock jumps.

use std::path::{Path, PathBuf};

use corndogs_clock::simulation;
use corndogs_cluster::node::health::Health;
use corndogs_protocol::version;
use rand::RngExt;
use rand::rngs::StdRng;
use turmoil::Sim;

use crate::disk::{self, CrashPlan};
use crate::libc_overrides;
use crate::node::{NODES, host_name};
use crate::segments;
use crate::volumes::{VolumeFault, Volumes, set_outdated};
use crate::world::with_world;

const NS_PER_MS: i64 = 1_000_000;
/// The longest wait for the other nodes to purge their logs.
const MAX_DOWNTIME_MS: u64 = 5000;

/// The current faults, and when each ends.
pub struct Nemesis {
    chance: StdRng,
    next_ms: u64,
    /// When each stopped node starts again.
    starts_ms: Vec<(u64, u64)>,
    /// When each link works again.
    heals_ms: Vec<(u64, LinkRepair)>,
    /// A node that will be cut off once its log has grown, and its log index now.
    cut_in_flight: Option<(u64, u64)>,
    /// A node that stays down until the others have purged their logs beyond this entry, and its start after that.
    behind: Option<(u64, u64)>,
    volumes: Volumes,
    /// Whether the voters were being changed at the last check.
    was_changing: bool,
    /// Whether the random faults include hung disks.
    may_hang_disks: bool,
    /// When the hung disk works again.
    disk_recovers_ms: Option<u64>,
}

enum LinkRepair {
    Release(u64, u64),
    Speed(u64),
}

impl Nemesis {
    /// Begins without faults.
    pub fn new(chance: StdRng, home: &Path, may_hang_disks: bool) -> Self {
        Self {
            chance,
            next_ms: 1500,
            starts_ms: Vec::new(),
            heals_ms: Vec::new(),
            cut_in_flight: None,
            behind: None,
            volumes: Volumes::new(home),
            was_changing: false,
            may_hang_disks,
            disk_recovers_ms: None,
        }
    }

    /// Starts and ends the faults that are due.
    pub fn step(&mut self, sim: &mut Sim<'_>, now_ms: u64) {
        self.repair(sim, now_ms, false);
        self.restart_failed_nodes(sim, now_ms);
        if let Some((node, last)) = self.cut_in_flight
            && last_index(node).is_none_or(|index| index > last)
        {
            self.cut_in_flight = None;
            self.isolate(sim, node, now_ms);
        }
        self.interrupt_member_change(sim, now_ms);
        self.restart_lagging_node(now_ms);
        self.advance_volume_fault(sim, now_ms);
        // Until the node is refused, those that know about its lost data must stay up.
        let is_put_back = matches!(self.volumes.trouble, Some((_, VolumeFault::PutBack)));
        // Automatic joins decide when faults happen.
        if now_ms < self.next_ms || is_put_back || with_world(|world| world.is_automatic) {
            return;
        }
        self.next_ms = now_ms + self.chance.random_range(100..1500);
        self.inject_random_fault(sim, now_ms);
    }

    /// Starts a fault of any kind at any node.
    pub fn inject_random_fault(&mut self, sim: &mut Sim<'_>, now_ms: u64) {
        if self.chance.random_bool(0.3) {
            // Wall clocks may jump at any time, whatever else happens.
            let node = self.choose_victim();
            self.skew_clock(node);
        }
        if self.chance.random_bool(0.5) {
            segments::damage(&mut self.chance);
        }
        let node = self.choose_victim();
        if self.may_hang_disks && self.disk_recovers_ms.is_none() && self.chance.random_bool(0.25) {
            return self.hang_disk(node, now_ms);
        }
        match self.chance.random_range(0..17) {
            0..2 => self.crash(sim, node, false, now_ms),
            2..4 => self.crash(sim, node, true, now_ms),
            4 => {
                let all = self.chance.random_bool(0.5);
                let spared = if all { 0 } else { node };
                for id in (1..=NODES).filter(|id| *id != spared) {
                    self.crash(sim, id, true, now_ms);
                }
                if all && self.chance.random_bool(0.5) {
                    // No running node is left that knows the time.
                    self.skew_clock(node);
                }
            }
            5 => self.fail_disk(node),
            6..8 => self.schedule_power_cut(node),
            8 => self.isolate(sim, node, now_ms),
            9 => self.cut_in_flight = last_index(node).map(|last| (node, last)),
            10 => self.slow_down(sim, node, now_ms),
            11 | 12 => self.force_snapshot_install(sim, node, now_ms),
            13..16 => self.inject_volume_fault(sim, node, now_ms),
            _ => self.skew_clock(node),
        }
    }

    /// Lets the node's syncs hang for a while, or until it restarts.
    pub fn hang_disk(&mut self, node: u64, now_ms: u64) {
        with_world(|world| {
            world.record_event("disk hangs", &host_name(node));
            simulation::set_hung_disk(world.nodes[&node].host);
        });
        self.disk_recovers_ms = Some(now_ms + self.chance.random_range(500..6000));
    }

    /// Makes the node's disk fail at some sync.
    fn fail_disk(&mut self, node: u64) {
        let syncs = self.chance.random_range(0..60);
        if let Some(dir) = mark_disk_faulty(node, "disk fails", syncs) {
            disk::fail_after(&dir, syncs);
        }
    }

    /// Cuts the node's power at some sync, during whatever it does then.
    fn schedule_power_cut(&mut self, node: u64) {
        let syncs = self.chance.random_range(0..40);
        let seed = self.chance.random();
        if let Some(dir) = mark_disk_faulty(node, "power cut armed", syncs) {
            let (next, power) = (next_dir(&dir), true);
            disk::crash_after(&dir, syncs, CrashPlan { next, seed, power });
        }
    }

    /// Keeps the node down until the others have purged the entries that it needs, so that it gets a snapshot. Usually it goes
    /// down once more while it installs that.
    fn force_snapshot_install(&mut self, sim: &mut Sim<'_>, node: u64, now_ms: u64) {
        let Some(last) = last_index(node).filter(|_| !self.is_down(node)) else {
            return;
        };
        self.crash(sim, node, false, now_ms);
        self.restart_at(node, now_ms + MAX_DOWNTIME_MS);
        self.behind = Some((node, last));
        if self.chance.random_bool(0.8) {
            let dir = with_world(|world| world.nodes[&node].dir.clone());
            let (next, power) = (next_dir(&dir), self.chance.random_bool(0.5));
            let seed = self.chance.random();
            let syncs = self.chance.random_range(0..16);
            disk::crash_at_install(&dir, syncs, CrashPlan { next, seed, power });
        }
    }

    /// Changes when a stopped node starts again.
    pub fn restart_at(&mut self, node: u64, at_ms: u64) {
        if let Some(start) = self.starts_ms.iter_mut().find(|(_, down)| *down == node) {
            start.0 = at_ms;
        }
    }

    fn restart_lagging_node(&mut self, now_ms: u64) {
        let Some((node, last)) = self.behind else {
            return;
        };
        let is_purged = (1..=NODES).filter(|id| *id != node).all(|id| {
            with_world(|world| {
                let running = world.nodes[&id].node.as_ref();
                running.is_none_or(|node| node.raft().log().first_index() > last + 1)
            })
        });
        let start = self.starts_ms.iter_mut().find(|(_, down)| *down == node);
        match start {
            Some(start) if is_purged && start.0 > now_ms => {
                with_world(|world| world.record_event("lagging", &host_name(node)));
                start.0 = now_ms;
                self.behind = None;
            }
            Some(_) => {}
            None => self.behind = None,
        }
    }

    /// Crashes the leader while the voters are being changed; the next leader must finish the change.
    fn interrupt_member_change(&mut self, sim: &mut Sim<'_>, now_ms: u64) {
        let changing = with_world(|world| {
            world.to_replace?;
            let mut running = world.nodes.iter();
            running.find_map(|(id, slot)| {
                let node = slot.node.as_ref().filter(|node| node.is_ready_leader())?;
                node.status().is_changing.then_some(*id)
            })
        });
        let was_changing = std::mem::replace(&mut self.was_changing, changing.is_some());
        if let Some(leader) = changing.filter(|_| !was_changing)
            && self.chance.random_bool(0.7)
        {
            with_world(|world| world.record_event("leader lost in a change", &host_name(leader)));
            let power = self.chance.random_bool(0.5);
            self.crash(sim, leader, power, now_ms);
        }
    }

    /// The node's volume is lost, or replaced by an old copy.
    fn inject_volume_fault(&mut self, sim: &mut Sim<'_>, node: u64, now_ms: u64) {
        let has_trouble = self.volumes.trouble.is_some() || with_world(|world| world.is_automatic);
        // A new cluster needs all of its members until they have agreed on a version.
        let version = with_world(|world| Some(world.nodes[&node].node.as_ref()?.version()));
        if has_trouble || self.is_down(node) || version == Some(version::FIRST) {
            return;
        }
        let Some(last) = last_index(node) else {
            return;
        };
        let put_back = self
            .volumes
            .current_image_index(node)
            .filter(|_| self.is_healthy());
        if self.volumes.has_old_image(node) && self.chance.random_bool(0.7) {
            self.crash(sim, node, true, now_ms);
            let until_ms = now_ms + self.chance.random_range(2000..5000);
            self.volumes.swap_in_old_image(node, until_ms);
        } else if put_back.is_some_and(|last| last < peer_known_index(node)) {
            self.crash(sim, node, true, now_ms);
            self.volumes.roll_back(node);
        } else {
            self.crash(sim, node, true, now_ms);
            self.volumes.save_image(node, last);
            if self.chance.random_bool(0.6) {
                self.volumes.wipe(node);
            }
        }
    }

    /// Checks that nodes with a wrong volume don't serve, and gives each its right volume in the end.
    pub fn advance_volume_fault(&mut self, sim: &mut Sim<'_>, now_ms: u64) {
        let is_over = with_world(|world| {
            world.has_volume_trouble = self.volumes.trouble.is_some();
            world.is_over
        });
        let Some((node, trouble)) = &self.volumes.trouble else {
            return;
        };
        let node = *node;
        match trouble {
            VolumeFault::Lost => {
                if with_world(|world| world.to_replace.is_none()) {
                    set_outdated(node, false);
                    self.volumes.mark_replaced(node);
                    self.volumes.trouble = None;
                }
                return;
            }
            VolumeFault::Old { until_ms }
                if (now_ms >= *until_ms || is_over) && !self.is_down(node) =>
            {
                self.crash(sim, node, false, now_ms);
                self.volumes.restore_original(node);
                return;
            }
            VolumeFault::Old { .. } => {}
            VolumeFault::PutBack => {
                let failure = with_world(|world| {
                    let slot = &world.nodes[&node];
                    let health = slot.node.as_ref().map(|node| node.health().get());
                    match health {
                        Some(Health::Failed(why)) => Some(why),
                        _ => slot.failure.clone(),
                    }
                });
                if failure.is_some_and(|why| why.contains("has lost data")) {
                    with_world(|world| world.record_event("rollback detected", &host_name(node)));
                    self.crash(sim, node, false, now_ms);
                    self.volumes.wipe(node);
                    return;
                }
            }
        }
        if is_ready(node) {
            with_world(|world| {
                world.record_violation(format!("{} serves from an old volume", host_name(node)))
            });
        }
    }

    /// Whether the node is stopped.
    pub fn is_down(&self, node: u64) -> bool {
        self.starts_ms.iter().any(|(_, down)| *down == node)
    }

    /// Whether all nodes are ready and nothing is broken.
    fn is_healthy(&self) -> bool {
        self.is_fault_free() && (1..=NODES).all(is_ready)
    }

    /// Whether the cluster is healthy, and no partition is about to begin.
    pub fn is_idle(&self) -> bool {
        self.is_healthy() && self.cut_in_flight.is_none()
    }

    /// Whether all nodes run, and all links and disks work. Wrong clocks and one wrong volume must not stop replication.
    pub fn is_fault_free(&self) -> bool {
        let has_bad_disk = with_world(|world| world.nodes.values().any(|slot| slot.may_fail));
        self.heals_ms.is_empty()
            && self.starts_ms.is_empty()
            && self.disk_recovers_ms.is_none()
            && !has_bad_disk
    }

    /// Holds back all messages from and to the node.
    pub fn isolate(&mut self, sim: &Sim<'_>, node: u64, now_ms: u64) {
        with_world(|world| world.record_event("partitioned", &host_name(node)));
        for other in (1..=NODES).filter(|other| *other != node) {
            sim.hold(host_name(node), host_name(other));
        }
        let until_ms = now_ms + self.chance.random_range(200..4000);
        for other in (1..=NODES).filter(|other| *other != node) {
            // Messages that were held back arrive at different times.
            let at_ms = until_ms + self.chance.random_range(0..6);
            self.heals_ms
                .push((at_ms, LinkRepair::Release(node, other)));
        }
    }

    fn slow_down(&mut self, sim: &Sim<'_>, node: u64, now_ms: u64) {
        let ms = self.chance.random_range(5..150);
        with_world(|world| world.record_event("slow", &format!("{} by {ms} ms", host_name(node))));
        self.set_latency(sim, node, ms);
        let until_ms = now_ms + self.chance.random_range(500..4000);
        self.heals_ms.push((until_ms, LinkRepair::Speed(node)));
    }

    fn skew_clock(&mut self, node: u64) {
        let most_ms = [200, 5_000, 3_600_000][self.chance.random_range(0..3)];
        let skew_ms = self.chance.random_range(-most_ms..most_ms);
        with_world(|world| {
            world.record_event(
                "clock",
                &format!("{} jumps to {skew_ms} ms", host_name(node)),
            );
            if let Some(slot) = world.nodes.get_mut(&node) {
                slot.skew_ns = skew_ms * NS_PER_MS;
                if let Some(host) = slot.host {
                    libc_overrides::set_skew_ns(host, slot.skew_ns);
                }
            }
        });
    }

    /// Picks the leader as often as any other node.
    fn choose_victim(&mut self) -> u64 {
        let leader = with_world(|world| {
            let mut running = world.nodes.iter();
            running.find_map(|(id, slot)| slot.node.as_ref()?.is_ready_leader().then_some(*id))
        });
        match leader {
            Some(leader) if self.chance.random_bool(0.5) => leader,
            _ => self.chance.random_range(1..=NODES),
        }
    }

    fn set_latency(&self, sim: &Sim<'_>, node: u64, ms: u64) {
        for other in (1..=NODES).filter(|other| *other != node) {
            let latency = std::time::Duration::from_millis(ms);
            sim.set_link_latency(host_name(node), host_name(other), latency);
        }
    }

    /// Kills the node or cuts its power, and schedules its restart.
    pub fn crash(&mut self, sim: &mut Sim<'_>, node: u64, power: bool, now_ms: u64) {
        if self.is_down(node) {
            return;
        }
        let (dir, next) = with_world(|world| {
            let slot = world.nodes.get_mut(&node).expect("a known node");
            slot.node = None;
            let next = next_dir(&slot.dir);
            (std::mem::replace(&mut slot.dir, next.clone()), next)
        });
        let seed = self.chance.random();
        let cut = disk::take_crash(&dir);
        let power = power || cut.is_some();
        let lost = cut.unwrap_or_else(|| {
            let lost = disk::crash(&dir, &next, power, seed);
            lost.map_err(|error| error.to_string())
        });
        sim.crash(host_name(node));
        // sled's threads may still write into the old directory, which nobody reads any more.
        let _ = std::fs::remove_dir_all(&dir);
        with_world(|world| {
            let kind = if power { "power cut" } else { "kill" };
            match lost {
                Ok(lost) => {
                    world.record_event(kind, &host_name(node));
                    *world.counts.entry("bytes lost").or_default() += lost.bytes;
                    *world.counts.entry("names lost").or_default() += lost.names;
                }
                Err(error) => world.record_violation(format!("simulated disk error: {error}")),
            }
        });
        let down_ms = match self.chance.random_bool(0.4) {
            // Sometimes before another leader can be elected.
            true => self.chance.random_range(0..300),
            false => self.chance.random_range(300..3000),
        };
        self.starts_ms.push((now_ms + down_ms, node));
    }

    /// Restarts a node whose disk has failed, with a working disk.
    fn restart_failed_nodes(&mut self, sim: &mut Sim<'_>, now_ms: u64) {
        for node in 1..=NODES {
            let has_failed = with_world(|world| {
                let slot = &world.nodes[&node];
                if disk::has_crashed(&slot.dir) {
                    return true;
                }
                let running = slot.node.as_ref();
                let health = running.map(|node| node.health().get());
                let why = match health {
                    Some(Health::Failed(why)) => Some(why),
                    _ => slot.failure.clone(),
                };
                // A node that joins automatically has no reason to fail.
                if slot.is_outdated && !world.is_automatic {
                    return false;
                }
                if let Some(why) = &why
                    && !slot.may_fail
                {
                    let what = format!("{} has failed: {why}", host_name(node));
                    world.record_violation(what);
                }
                why.is_some()
            });
            if has_failed && !self.is_down(node) {
                let power = self.chance.random_bool(0.5);
                self.crash(sim, node, power, now_ms);
                repair_disk(node);
            }
        }
    }

    /// Ends the faults that are due, or all faults.
    pub fn repair(&mut self, sim: &mut Sim<'_>, now_ms: u64, all: bool) {
        if self
            .disk_recovers_ms
            .is_some_and(|at_ms| all || at_ms <= now_ms)
        {
            self.disk_recovers_ms = None;
            simulation::set_hung_disk(None);
        }
        for (_, node) in self
            .starts_ms
            .extract_if(.., |(at_ms, _)| all || *at_ms <= now_ms)
        {
            sim.bounce(host_name(node));
        }
        let due = self
            .heals_ms
            .extract_if(.., |(at_ms, _)| all || *at_ms <= now_ms);
        for heal in due.collect::<Vec<_>>() {
            match heal.1 {
                LinkRepair::Release(node, other) => {
                    let link = format!("{} and {}", host_name(node), host_name(other));
                    with_world(|world| world.record_event("heal", &link));
                    sim.release(host_name(node), host_name(other));
                }
                LinkRepair::Speed(node) => self.set_latency(sim, node, 1),
            }
        }
    }

    /// Also ends faults that have begun but not struck yet.
    pub fn stop_faults(&mut self, sim: &mut Sim<'_>, now_ms: u64) {
        for node in 1..=NODES {
            let has_trouble = with_world(|world| {
                let slot = &world.nodes[&node];
                slot.may_fail || disk::has_crashed(&slot.dir)
            });
            if has_trouble {
                self.crash(sim, node, false, now_ms);
            }
            // Cancels planned faults.
            repair_disk(node);
        }
        self.repair(sim, now_ms, true);
    }
}

/// The index up to which other nodes know that this node has committed entries.
fn peer_known_index(node: u64) -> u64 {
    with_world(|world| {
        let member = world.nodes[&node]
            .node
            .as_ref()
            .map(|node| node.raft().me());
        let leader = world.nodes.values().find_map(|slot| {
            let node = slot.node.as_ref()?;
            node.is_ready_leader().then_some(node)
        });
        let known = leader.zip(member);
        known.map_or(0, |(leader, member)| leader.peers().acked_index(member))
    })
}

/// Whether the node runs and serves clients.
pub fn is_ready(node: u64) -> bool {
    with_world(|world| {
        let running = world.nodes[&node].node.as_ref();
        running.is_some_and(|node| node.health().is_ready())
    })
}

/// The last log index of a running node.
fn last_index(node: u64) -> Option<u64> {
    with_world(|world| Some(world.nodes[&node].node.as_ref()?.status().last_log_index))
}

/// Marks a node's disk as failing, so that the node may report errors. Returns its directory.
fn mark_disk_faulty(node: u64, kind: &'static str, syncs: u64) -> Option<PathBuf> {
    with_world(|world| {
        world.record_event(kind, &format!("{} after {syncs} syncs", host_name(node)));
        let slot = world.nodes.get_mut(&node)?;
        slot.may_fail = true;
        Some(slot.dir.clone())
    })
}

fn repair_disk(node: u64) {
    let dir = with_world(|world| {
        let slot = world.nodes.get_mut(&node)?;
        slot.may_fail = false;
        slot.failure = None;
        Some(slot.dir.clone())
    });
    if let Some(dir) = dir {
        disk::repair(&dir);
    }
}

fn next_dir(dir: &std::path::Path) -> PathBuf {
    let number = dir
        .extension()
        .and_then(|number| number.to_str()?.parse::<u64>().ok());
    dir.with_extension((number.unwrap_or(0) + 1).to_string())
}
