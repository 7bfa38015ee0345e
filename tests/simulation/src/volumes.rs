//! Lost volumes, old copies that return, and the operator who replaces nodes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use corndogs_protocol::proto::cluster::cluster_service_client::ClusterServiceClient;
use corndogs_protocol::proto::cluster::{ChangeRequest, Replace, change_request::Change};
use rand::RngExt;
use rand::rngs::StdRng;

use crate::client::channel;
use crate::disk;
use crate::node::{NODES, host_name};
use crate::world::with_world;

/// How long the operator waits for an answer before asking another node.
const CALL_TIMEOUT: Duration = Duration::from_secs(8);

/// The fault of a node's volume.
pub enum VolumeFault {
    /// The volume is lost. The node started with an empty one, and is being replaced.
    Lost,
    /// Until this time, the node has a copy from before it was replaced; the right volume is kept aside.
    Old { until_ms: u64 },
    /// The volume was restored to an earlier state, and peers know that the node had more entries.
    PutBack,
}

/// The state of all volumes. Only one has a fault at a time: entries that only two nodes have would be lost with both.
pub struct Volumes {
    home: PathBuf,
    /// The last log index of each copied volume, and whether its node was replaced since.
    images: BTreeMap<u64, (u64, bool)>,
    /// The node with a faulty volume, and its fault.
    pub trouble: Option<(u64, VolumeFault)>,
}

impl Volumes {
    /// Keeps copies below this directory.
    pub fn new(home: &Path) -> Self {
        Self {
            home: home.to_owned(),
            images: BTreeMap::new(),
            trouble: None,
        }
    }

    fn image_path(&self, node: u64) -> PathBuf {
        self.home.join(format!("{}-image", host_name(node)))
    }

    fn original_path(&self, node: u64) -> PathBuf {
        self.home.join(format!("{}-right", host_name(node)))
    }

    /// Copies the volume of a stopped node, whose log ends at this index.
    pub fn save_image(&mut self, node: u64, last_index: u64) {
        if check_io(disk::save_image(&dir(node), &self.image_path(node))) {
            self.images.insert(node, (last_index, false));
        }
    }

    /// Notes that the node was replaced: its copies belong to an earlier incarnation.
    pub fn mark_replaced(&mut self, node: u64) {
        if let Some((_, is_replaced)) = self.images.get_mut(&node) {
            *is_replaced = true;
        }
    }

    /// Whether there is a copy from before the node was replaced.
    pub fn has_old_image(&self, node: u64) -> bool {
        self.images
            .get(&node)
            .is_some_and(|(_, is_replaced)| *is_replaced)
    }

    /// The last log index of a copy that belongs to the node's current incarnation.
    pub fn current_image_index(&self, node: u64) -> Option<u64> {
        let (last_index, is_replaced) = self.images.get(&node)?;
        (!is_replaced).then_some(*last_index)
    }

    /// Deletes the volume of a stopped node.
    pub fn wipe(&mut self, node: u64) {
        check_io(disk::restore_image(&dir(node), None));
        set_outdated(node, true);
        with_world(|world| {
            world.record_event("volume lost", &host_name(node));
            world.to_replace = Some(node);
        });
        self.trouble = Some((node, VolumeFault::Lost));
    }

    /// Gives a stopped node the copy in place of its volume, until this time.
    pub fn swap_in_old_image(&mut self, node: u64, until_ms: u64) {
        check_io(disk::save_image(&dir(node), &self.original_path(node)));
        check_io(disk::restore_image(
            &dir(node),
            Some(&self.image_path(node)),
        ));
        set_outdated(node, true);
        with_world(|world| world.record_event("old volume", &host_name(node)));
        self.trouble = Some((node, VolumeFault::Old { until_ms }));
    }

    /// Gives a stopped node its own volume again.
    pub fn restore_original(&mut self, node: u64) {
        check_io(disk::restore_image(
            &dir(node),
            Some(&self.original_path(node)),
        ));
        set_outdated(node, false);
        with_world(|world| world.record_event("correct volume", &host_name(node)));
        self.trouble = None;
    }

    /// Restores the volume of a stopped node from the copy.
    pub fn roll_back(&mut self, node: u64) {
        check_io(disk::restore_image(
            &dir(node),
            Some(&self.image_path(node)),
        ));
        set_outdated(node, true);
        with_world(|world| world.record_event("rolled back", &host_name(node)));
        self.trouble = Some((node, VolumeFault::PutBack));
    }
}

/// Whether the node has the volume that it had last.
pub fn set_outdated(node: u64, is_outdated: bool) {
    with_world(|world| {
        if let Some(slot) = world.nodes.get_mut(&node) {
            slot.is_outdated = is_outdated;
            slot.failure = None;
        }
    });
}

/// Whether a refusal means that no node must be replaced.
fn is_already_replaced(refusal: &str) -> bool {
    refusal.contains("still has its data") || refusal.contains("has data of this cluster")
}

/// The node's current data directory.
pub fn dir(node: u64) -> PathBuf {
    with_world(|world| world.nodes[&node].dir.clone())
}

/// Records an error as a violation. Returns whether there was none.
pub fn check_io(result: std::io::Result<()>) -> bool {
    if let Err(error) = &result {
        with_world(|world| world.record_violation(format!("simulated volume error: {error}")));
    }
    result.is_ok()
}

/// Replaces nodes that have lost their volume: asks one node after the other until it is done.
pub async fn run_operator(mut chance: StdRng) -> turmoil::Result {
    loop {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let Some(old) = with_world(|world| world.to_replace) else {
            if with_world(|world| world.is_over && !world.has_volume_trouble) {
                return Ok(());
            }
            continue;
        };
        let others: Vec<u64> = (1..=NODES).filter(|id| *id != old).collect();
        let asked = others[chance.random_range(0..others.len())];
        let mut service = ClusterServiceClient::new(channel(asked));
        let change = Some(Change::Replace(Replace { old, new: None }));
        let answer = service.change(ChangeRequest { change });
        let answer = tokio::time::timeout(CALL_TIMEOUT, answer).await;
        with_world(|world| match answer {
            Ok(Ok(_)) => {
                world.record_event("replaced", &host_name(old));
                world.to_replace = None;
            }
            // An earlier try succeeded without an answer.
            Ok(Err(status)) if is_already_replaced(status.message()) => {
                world.record_event("already replaced", &host_name(old));
                world.to_replace = None;
            }
            Ok(Err(status)) => {
                let told = format!(
                    "{} by {}: {}",
                    host_name(old),
                    host_name(asked),
                    status.message()
                );
                world.record_event("not replaced", &told);
            }
            Err(_) => world.record_event("replaced late", &host_name(old)),
        });
    }
}

/// Deletes the volume of a stopped node permanently.
pub fn wipe(id: u64) {
    check_io(disk::restore_image(&dir(id), None));
    set_outdated(id, true);
    with_world(|world| {
        world.record_event("volume lost", &host_name(id));
        if let Some(slot) = world.nodes.get_mut(&id) {
            slot.wipes += 1;
        }
    });
}
