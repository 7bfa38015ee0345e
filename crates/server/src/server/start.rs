//! Opens and starts all parts of a node, in order.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use tokio::sync::{mpsc, watch};

use super::certificates::NodeTls;
use super::client_server::{ClientServer, KEEPALIVE, MAX_STREAMS, WINDOW_BYTES};
use super::connection_threads::ConnectionThreads;
use super::disk_watchdog;
use super::dispatcher::Dispatcher;
use super::error::{ServerError, start_error};
use super::listener::{ListenerOptions, http_builder, serve};
use super::log_loss_check::check_no_entries_lost;
use super::membership::auto_join::JoinPolicy;
use super::membership::bootstrap;
use super::membership::fencing::Fencing;
use super::open_storage::{
    health_progress_reporter, open_log_and_store, raise_format_when_needed, report_replay,
};
use super::resource_limits::ResourceLimits;
use super::restore::{FetchBackup, Participant};
use super::web::WebHandler;
use super::{cluster_identity, config_checks, peer_listener, reload_on_sighup};
use crate::access::{AccessGuard, AuthRequirement, HostCheck, ListenerPolicy};
use crate::api::connect::ConnectAdapter;
use crate::api::monitoring::incidents::notifications::NodeFiles;
use crate::background;
use crate::clock::Clock;
use crate::config::Config;
use crate::connection::Connection;
use crate::http::{HttpState, metrics::Metrics, router};
use crate::net::TcpListener;
use crate::node::health::HealthState;
use crate::node::history::HistoryOptions;
use crate::node::remedy::Remedy;
use crate::node::{Node, NodeOptions};
use crate::queue::admin::clock_epoch;
use crate::raft::network::PeerNetwork;
use crate::raft::network::peers::Peers;
use crate::raft::network::service::PeerServer;
use crate::raft::{self, Raft};
use crate::server::data_dir::{DataDir, RestoreFiles, check_no_misplaced_data, is_initialized};
use crate::store::Store;
use crate::{systemd, traces};

/// In a cluster, one in this many of the entries between two snapshots is retained in the log after a snapshot, so that
/// a peer that was briefly unavailable doesn't need the snapshot.
const LOG_RETENTION_DIVISOR: u64 = 4;

/// A running node.
pub struct RunningServer {
    /// The server that clients talk to.
    pub calls: ClientServer,
    /// The node that handles the calls.
    pub node: Node,
    /// The data directory, which stays locked until the process exits.
    pub directory: DataDir,
    /// The configuration, with the ports that the system assigned where none was specified.
    pub config: Config,
}

/// Opens and starts all components. Probes and clients get responses from the beginning.
///
/// # Errors
/// If the node can't start.
pub async fn start(
    config: &Config,
    threads: ConnectionThreads,
    fetch: FetchBackup,
) -> Result<RunningServer, ServerError> {
    log_start(config);
    config_checks::check_config(config)?;
    let certificates = NodeTls::load(config)?;
    background::spawn(reload_on_sighup::run(certificates.clone()));
    let directory = open_data_dir(config)?;
    let grpc = bind(config.listen).await?;
    let web = bind(config.http_listen).await?;
    let config = &Config {
        listen: grpc.local_addr_or(config.listen),
        http_listen: web.local_addr_or(config.http_listen),
        ..config.clone()
    };
    let metrics = Metrics::install(certificates.server_configs())
        .map_err(|error| start_error("cannot set up metrics")(error.to_string()))?;
    let health = Arc::new(HealthState::default());
    let site = HttpState {
        health: health.clone(),
        node: Arc::new(OnceLock::new()),
        metrics: Arc::new(metrics),
    };
    let node_id = config.cluster.as_ref().map(|cluster| cluster.node_id);
    traces::start(&node_id.unwrap_or(peer_listener::SINGLE_NODE_ID).to_string());
    let figures = site.metrics.clone();
    background::spawn(async move { figures.run_upkeep().await });
    let limits = ResourceLimits::new(config, threads);
    background::spawn(limits.clone().enforce_file_limit());
    let listener = operator_listener(web, config, &limits);
    let dispatch = build_dispatcher(config, &health, router(site.clone(), config));
    let all = dispatch.handler();
    limits.standby.register(&listener, &all);
    limits.threads.spawn(async move {
        let (_never, stop) = watch::channel(false);
        serve(listener, all, stop).await;
    });
    if config.cluster.is_some() {
        // Report readiness early: startup may wait for other nodes, and a tool that starts nodes one at a time must not
        // wait for this one.
        systemd::notify("READY=1");
    }
    let started = start_node_with(
        &limits,
        config,
        certificates,
        (directory, fetch),
        grpc,
        health,
        dispatch,
    )
    .await?;
    // This cannot fail: no other code sets the cell.
    let _ = site.node.set(started.node.clone());
    disk_watchdog::start(started.node.disk().clone(), limits.standby)
        .map_err(|error| start_error("cannot start the disk watchdog")(error.to_string()))?;
    Ok(started)
}

fn log_start(config: &Config) {
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        "starting with {}",
        config.describe()
    );
    if cfg!(debug_assertions) {
        tracing::warn!(
            "this is an unoptimized debug build, which is several times slower; for production and measurements, use \
             `cargo build --release`"
        );
    }
}

/// The listener for metrics, probes and the dashboard.
fn operator_listener(
    tcp: TcpListener,
    config: &Config,
    limits: &ResourceLimits,
) -> ListenerOptions {
    ListenerOptions {
        tcp,
        tls: None,
        http: http_builder(WINDOW_BYTES, MAX_STREAMS, KEEPALIVE),
        // This variant supports vectored writes, which suit a few large responses.
        plain: Connection::Peer,
        door: Some(ListenerPolicy {
            is_for_operators: true,
            has_remote_api: config.remote_dashboard,
            needs: match &config.tls {
                Some(tls) if tls.client_ca.is_some() => AuthRequirement::Always,
                _ => AuthRequirement::Sometimes,
            },
            ..listener_policy(config, config.http_listen, config.admin_listen.is_none())
        }),
        connections: limits.operators.clone(),
    }
}

/// Opens the configured data directory.
///
/// # Errors
/// If the directory can't be used.
pub fn open_data_dir(config: &Config) -> Result<DataDir, ServerError> {
    let cluster = config.cluster.as_ref();
    let node_id = cluster.map_or(peer_listener::SINGLE_NODE_ID, |cluster| cluster.node_id);
    check_no_misplaced_data(&config.data_dir, config.usual_data_dir.as_deref(), node_id)?;
    let may_restore =
        config.restore_from.is_some() || RestoreFiles::new(&config.data_dir).has_state();
    Ok(match may_restore {
        true => DataDir::lock(&config.data_dir)?,
        false => DataDir::open(&config.data_dir, node_id)?,
    })
}

/// Starts everything except the HTTP endpoints for operators.
///
/// # Errors
/// If the node can't start.
pub async fn start_node(
    config: &Config,
    certificates: NodeTls,
    directory: DataDir,
    fetch: FetchBackup,
    grpc: TcpListener,
    health: Arc<HealthState>,
) -> Result<RunningServer, ServerError> {
    let limits = ResourceLimits::new(config, ConnectionThreads::default());
    let dispatch = build_dispatcher(config, &health, axum::Router::new());
    start_node_with(
        &limits,
        config,
        certificates,
        (directory, fetch),
        grpc,
        health,
        dispatch,
    )
    .await
}

/// A dispatcher that handles calls and serves these pages.
fn build_dispatcher(config: &Config, health: &Arc<HealthState>, pages: axum::Router) -> Dispatcher {
    let connect = ConnectAdapter::new(config.max_message);
    Dispatcher::new(health.clone(), WebHandler { connect, pages })
}

async fn start_node_with(
    limits: &ResourceLimits,
    config: &Config,
    certificates: NodeTls,
    (mut directory, fetch): (DataDir, FetchBackup),
    grpc: TcpListener,
    health: Arc<HealthState>,
    dispatch: Dispatcher,
) -> Result<RunningServer, ServerError> {
    let node_files = NodeFiles {
        certificates: certificates.server_configs(),
        state_dir: directory.group_dir(0),
    };
    let NodeTls {
        clients,
        peers: peer_tls,
    } = certificates;
    let guard = match &config.access {
        Some(file) => AccessGuard::load(file.clone(), !is_initialized(&config.data_dir))?,
        None => AccessGuard::without_file(),
    };
    let doors = client_listeners(config, grpc).await?;
    let calls = ClientServer::serve(doors, clients, dispatch, limits);
    let cluster = config.cluster.as_ref();
    let node_id = cluster.map_or(peer_listener::SINGLE_NODE_ID, |cluster| cluster.node_id);
    let members = cluster.map(|cluster| cluster.members.clone());
    let client_tls = peer_tls.as_ref().map(|tls| tls.client.clone());
    let peers = Peers::new(node_id, members.unwrap_or_default(), client_tls);
    let peers = peers.with_election_timeout(config.election_timeout);
    let clock = Arc::new(Clock::new());
    let (invitations, invited) = mpsc::channel(1);
    let peer_server = PeerServer::new(
        peers.clone(),
        clock.clone(),
        config.known_version,
        invitations,
    );
    let restore = Participant::load(config, &peers, fetch)?;
    if let Some(cluster) = cluster {
        let listener = bind(cluster.peer_listen).await?;
        peer_listener::serve(listener, peer_tls, &peer_server, limits);
    }
    cluster_identity::acquire(config, &mut directory, restore, &peers, invited, &health).await?;
    let files = RestoreFiles::new(&config.data_dir);
    let fencing = Fencing::new(&peers, files, JoinPolicy::from_config(config).may_join);
    let (raft, store) = start_raft(config, &directory, &peers, &clock, &health).await?;
    guard.start_discovery(&node_files.state_dir).await;
    let node = Node::start(
        raft.clone(),
        peers.clone(),
        store,
        clock,
        health,
        &node_options(config),
    );
    peer_server.run(raft.clone(), Arc::new(node.clone()));
    if cluster.is_some() {
        background::spawn(fencing.run(node.clone()));
        background::spawn(bootstrap::bootstrap_group(raft, peers));
    }
    calls.open(config, guard, node_files, &node);
    Ok(RunningServer {
        calls,
        node,
        directory,
        config: config.clone(),
    })
}

/// The listeners for clients, each with its access policy.
async fn client_listeners(
    config: &Config,
    grpc: TcpListener,
) -> Result<Vec<(TcpListener, ListenerPolicy)>, ServerError> {
    let mut doors = vec![(
        grpc,
        listener_policy(config, config.listen, config.admin_listen.is_none()),
    )];
    if let Some(admin) = config.admin_listen {
        doors.push((bind(admin).await?, listener_policy(config, admin, true)));
    }
    Ok(doors)
}

fn listener_policy(config: &Config, address: SocketAddr, has_controls: bool) -> ListenerPolicy {
    ListenerPolicy {
        hosts: match config.access {
            Some(_) if !address.ip().is_loopback() => HostCheck::Off,
            None if config.insecure_clients => HostCheck::Browsers,
            None if config.tls.is_some() && address != config.http_listen => HostCheck::Proxies,
            None => HostCheck::All,
            Some(_) => HostCheck::Browsers,
        },
        has_remote_api: true,
        has_controls,
        is_for_operators: false,
        needs: AuthRequirement::Sometimes,
    }
}

/// Opens the log and the state, and starts Raft on them. A single node bootstraps its own group.
async fn start_raft(
    config: &Config,
    directory: &DataDir,
    peers: &Peers,
    clock: &Arc<Clock>,
    health: &Arc<HealthState>,
) -> Result<(Raft, Store), ServerError> {
    let failed = |error: std::io::Error| start_error("cannot start Raft")(error.to_string());
    let report = health_progress_reporter(health.clone());
    let remedy = match &config.cluster {
        Some(cluster) => Remedy::Replace {
            node_id: cluster.node_id,
        },
        None => Remedy::Restore,
    };
    let (log, store) = open_log_and_store(
        &directory.group_dir(0),
        config.known_version,
        remedy,
        report.clone(),
    )
    .await?;
    directory.mark_log_created()?;
    if config.cluster.is_some() {
        check_no_entries_lost(peers, &log, &store).await?;
    }
    let replicated = clock_epoch::read(&*store.lock()).map_err(|error| failed(error.into()))?;
    clock.observe(replicated);
    background::spawn(raise_format_when_needed(
        store.clone(),
        config.data_dir.clone(),
    ));
    let replay = background::spawn(report_replay(log.last_index(), store.clone(), report));
    let network = PeerNetwork::new(peers.clone(), clock.clone(), log.clone(), store.clone());
    let keep_entries = match config.cluster {
        Some(_) => config.snapshot_every / LOG_RETENTION_DIVISOR,
        None => 0,
    };
    let options = raft::RaftOptions { keep_entries };
    let raft = Raft::start(peers.me(), log, store.clone(), network, &options).await;
    replay.abort();
    let raft = raft.map_err(failed)?;
    if config.cluster.is_none() {
        if !raft.is_bootstrapped().await {
            let alone = BTreeMap::from([(peers.me().id(), config.listen.to_string())]);
            raft.bootstrap(&alone).await.map_err(failed)?;
            return Ok((raft, store));
        }
        let status = raft.status();
        if !status.is_only_voter() {
            return Err(ServerError::NotSingle {
                path: config.data_dir.clone(),
                members: status.members.len(),
            });
        }
    }
    Ok((raft, store))
}

fn node_options(config: &Config) -> NodeOptions {
    NodeOptions {
        timeout_sweep: config.timeout_sweep,
        max_payload: config.max_payload as u64,
        max_memory: crate::config::memory_limit(config.max_memory),
        as_original: config.as_original,
        agreed_version: config.agreed_version(),
        history: HistoryOptions {
            archive_retention: config.archive_retention,
            payload_retention: config.payload_retention,
            is_retention_explicit: config.is_explicit("archive-retention"),
            max_archive: config.max_archive,
            idempotency_window: config.idempotency_window,
            is_window_explicit: config.is_explicit("idempotency-window"),
            max_results: config.max_results,
            log_retention: config.log_retention,
            max_logs: config.max_logs,
        },
        snapshot_every: config.snapshot_every,
        scrub_every: config.scrub_every,
        accepts_data_loss: config.accepts_data_loss,
        data_dir: config.data_dir.clone(),
    }
}

async fn bind(address: SocketAddr) -> Result<TcpListener, ServerError> {
    let bound = TcpListener::bind(address).await;
    bound.map_err(|source| ServerError::Listen { address, source })
}
