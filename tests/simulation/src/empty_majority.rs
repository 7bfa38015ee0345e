//! Two of three nodes start with empty volumes. They must neither bootstrap a cluster nor join one, and no client may be served.
//!
//! Both nodes get their volumes back in the end, so that the final checks apply to this seed too.

use std::path::PathBuf;

use corndogs_server::server::data_dir::is_initialized;
use rand::RngExt;
use rand::rngs::StdRng;
use turmoil::Sim;

use crate::disk;
use crate::nemesis::Nemesis;
use crate::node::{NODES, host_name};
use crate::volumes::{check_io, dir, set_outdated};
use crate::world::with_world;

const DURATION_MS: u64 = 5000;
/// For this long, clients may still get responses to calls from before the outage.
const GRACE_MS: u64 = 1500;
/// The events that clients record for successful calls.
const SERVED_EVENTS: [&str; 4] = ["submit", "claim", "complete", "read"];

/// The scenario while it runs.
pub struct EmptyMajority {
    /// The node that keeps its data.
    survivor: u64,
    began_ms: u64,
    /// When the survivor is killed: neither its absence nor its startup may look like an empty node.
    kill_ms: u64,
    /// The number of successful calls at the end of the grace period.
    served: u64,
}

impl EmptyMajority {
    /// Restarts all nodes but one with empty volumes.
    pub fn begin(
        sim: &mut Sim<'_>,
        nemesis: &mut Nemesis,
        chance: &mut StdRng,
        now_ms: u64,
    ) -> Self {
        let outage = Self {
            survivor: chance.random_range(1..=NODES),
            began_ms: now_ms,
            kill_ms: now_ms + chance.random_range(1..2500),
            served: 0,
        };
        let what = format!("only {} has data", host_name(outage.survivor));
        with_world(|world| world.record_event("empty majority", &what));
        for id in outage.empty_nodes() {
            nemesis.crash(sim, id, true, now_ms);
            nemesis.restart_at(id, now_ms + chance.random_range(0..500));
            check_io(disk::save_image(&dir(id), &image_path(id)));
            check_io(disk::restore_image(&dir(id), None));
            set_outdated(id, true);
        }
        outage
    }

    /// Checks the nodes and the clients. Returns true once the scenario has ended.
    pub fn advance(&mut self, sim: &mut Sim<'_>, nemesis: &mut Nemesis, now_ms: u64) -> bool {
        self.check(now_ms);
        if now_ms == self.kill_ms {
            nemesis.crash(sim, self.survivor, false, now_ms);
        }
        if now_ms < self.began_ms + DURATION_MS {
            return false;
        }
        for id in self.empty_nodes() {
            nemesis.crash(sim, id, false, now_ms);
            nemesis.restart_at(id, now_ms);
            check_io(disk::restore_image(&dir(id), Some(&image_path(id))));
            set_outdated(id, false);
            with_world(|world| world.record_event("correct volume", &host_name(id)));
        }
        true
    }

    fn check(&mut self, now_ms: u64) {
        for id in self.empty_nodes().filter(|id| is_initialized(&dir(*id))) {
            let what = format!(
                "{} joined or bootstrapped a cluster while the majority was empty",
                host_name(id)
            );
            with_world(|world| world.record_violation(what));
        }
        with_world(|world| {
            let counts = SERVED_EVENTS.iter();
            let served: u64 = counts.filter_map(|kind| world.counts.get(kind)).sum();
            if now_ms <= self.began_ms + GRACE_MS {
                self.served = served;
            } else if served > self.served {
                world.record_violation("a call succeeded while the majority was empty".into());
            }
        });
    }

    fn empty_nodes(&self) -> impl Iterator<Item = u64> + use<> {
        let survivor = self.survivor;
        (1..=NODES).filter(move |id| *id != survivor)
    }
}

fn image_path(id: u64) -> PathBuf {
    dir(id).with_file_name(format!("{}-right", host_name(id)))
}
