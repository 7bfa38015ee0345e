//! A cluster node, assembled as in the server.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use corndogs_cluster::node::health::HealthState;
use corndogs_cluster::node::history::SizeLimit;
use corndogs_net::net::TcpListener;
use corndogs_protocol::version;
use corndogs_server::config::{ClusterConfig, Config};
use corndogs_server::server::{FetchBackup, FetchedBackup, NodeTls, open_data_dir, start_node};
use tokio::runtime::Handle;

use crate::world::with_world;
use crate::{disk, libc_overrides};

/// The number of nodes.
pub const NODES: u64 = 3;
/// The port for clients.
pub const PORT: u16 = 5080;
const PEER_PORT: u16 = 5081;

/// A node's name in the network.
pub fn host_name(id: u64) -> String {
    format!("n{id}")
}

/// The number of nodes in `--members` for a node that starts now.
fn listed_nodes() -> u64 {
    NODES - u64::from(with_world(|world| world.is_last_node_unlisted))
}

/// The options of a node whose `--members` lists this many nodes.
pub fn base_config(id: u64, listed: u64) -> Config {
    let members = (1..=listed).map(|id| (id, format!("{}:{PEER_PORT}", host_name(id))));
    let at = |port| SocketAddr::from((Ipv4Addr::UNSPECIFIED, port));
    Config {
        data_dir: with_world(|world| world.nodes[&id].dir.clone()),
        insecure_clients: true,
        listen: SocketAddr::from((Ipv4Addr::LOCALHOST, PORT)),
        cluster: Some(ClusterConfig {
            node_id: id,
            peer_listen: at(PEER_PORT),
            members: members.collect::<BTreeMap<_, _>>(),
        }),
        // The default reads the machine's memory, on which no run may depend.
        max_memory: SizeLimit::Off,
        ..Config::default()
    }
}

fn config(id: u64) -> Config {
    let is_automatic = with_world(|world| world.is_automatic);
    Config {
        auto_join: is_automatic,
        auto_replace: is_automatic,
        snapshot_every: with_world(|world| world.snapshot_every),
        timeout_sweep: Some(Duration::from_millis(200)),
        known_version: choose_binary_version(id),
        ..base_config(id, listed_nodes())
    }
}

#[cfg(debug_assertions)]
const NEXT_VERSION: u32 = version::TEST_VERSION;
/// Release builds have no test version, so their seeds include no rolling upgrade.
#[cfg(not(debug_assertions))]
const NEXT_VERSION: u32 = version::NEWEST;

/// A start may also change the program, to the made-up next version or back, until all nodes have the next one.
fn choose_binary_version(id: u64) -> u32 {
    with_world(|world| {
        let is_upgraded = world.is_upgraded;
        let slot = world.nodes.get_mut(&id).expect("a known node");
        let before = slot.known_version;
        let is_next = is_upgraded || !(slot.starts + id).is_multiple_of(3);
        slot.known_version = match is_next {
            true => NEXT_VERSION,
            false => version::NEWEST,
        };
        if slot.known_version < before {
            world.record_event("old version", &host_name(id));
        }
        let mut versions = world.nodes.values().map(|slot| slot.known_version);
        if versions.all(|known| known == NEXT_VERSION) && !is_upgraded {
            world.is_upgraded = true;
            world.record_event("all upgraded", &host_name(id));
        }
        world.nodes[&id].known_version
    })
}

/// Runs a node until its host crashes.
pub async fn run(id: u64) -> turmoil::Result {
    if id > listed_nodes() {
        return std::future::pending().await;
    }
    let host = Handle::current().id();
    let skew_ns = with_world(|world| {
        let slot = world.nodes.get_mut(&id).expect("a known node");
        slot.starts += 1;
        slot.host = Some(host);
        slot.skew_ns
    });
    libc_overrides::set_skew_ns(host, skew_ns);
    let started = start(&config(id)).await;
    match started {
        Ok(started) => {
            with_world(|world| {
                world.record_event("start", &host_name(id));
                for file in disk::unsynced_log_files(&world.nodes[&id].dir) {
                    let what = format!(
                        "{} serves requests, but never synced {}",
                        host_name(id),
                        file.display()
                    );
                    world.record_violation(what);
                }
                if let Some(slot) = world.nodes.get_mut(&id) {
                    slot.node = Some(started.node.clone());
                    slot.failure = None;
                }
            });
            let _held = started;
            std::future::pending().await
        }
        Err(why) => {
            with_world(|world| {
                let slot = &world.nodes[&id];
                let may_fail = slot.may_fail || slot.is_outdated || disk::has_crashed(&slot.dir);
                // Each run has another directory name.
                let dir = world.nodes[&id].dir.display().to_string();
                let why = why.replace(&dir, "");
                let what = format!("{} failed to start: {why}", host_name(id));
                match may_fail {
                    true => world.record_event("start rejected", &what),
                    false => world.record_violation(what),
                }
                if let Some(slot) = world.nodes.get_mut(&id) {
                    slot.failure = Some(why);
                }
            });
            std::future::pending().await
        }
    }
}

/// Starts a node. Backups are local files.
pub async fn start(config: &Config) -> Result<corndogs_server::server::RunningServer, String> {
    let directory = open_data_dir(config).map_err(|error| error.to_string())?;
    let grpc = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT).into()).await;
    let grpc = grpc.map_err(|error| error.to_string())?;
    let health = Arc::new(HealthState::default());
    let fetch: FetchBackup = |path, _| {
        Ok(FetchedBackup {
            path: path.into(),
            cluster_id: None,
        })
    };
    let started = start_node(config, NodeTls::default(), directory, fetch, grpc, health).await;
    started.map_err(|error| error.to_string())
}
