//! Opens and starts all parts of a node, in order.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use tokio::sync::{mpsc, watch};

use super::certificates::CertificateFiles;
use super::client_server::{ClientServer, KEEPALIVE, MAX_STREAMS, WINDOW_BYTES};
use super::dispatch::Dispatch;
use super::error::{ServerError, start_error};
use super::open::{open, report_replay, report_to};
use super::recall::recall;
use super::resource_limits::ResourceLimits;
use super::serve::{ListenerOptions, http, serve};
use super::threads::ConnectionThreads;
use super::web::Web;
use super::{doubts, join, peers, reload_on_sighup};
use crate::access::{AccessGuard, Door, Proof};
use crate::api::connect::Connect;
use crate::background;
use crate::clock::{self, Clock};
use crate::config::Config;
use crate::connection::Connection;
use crate::http::{Site, metrics::Metrics, router};
use crate::net::TcpListener;
use crate::node::health::HealthBoard;
use crate::node::history::HistoryOptions;
use crate::node::remedy::Remedy;
use crate::node::{Node, NodeOptions};
use crate::queue::era;
use crate::raft::network::PeerNetwork;
use crate::raft::network::peers::Peers;
use crate::raft::network::service::PeerServer;
use crate::raft::{self, Raft};
use crate::server::data_dir::{DataDir, Identity, refuse_left_behind};
use crate::store::Store;
use crate::{systemd, traces};

/// In a cluster, one in this many of the entries between two snapshots stays in the log after a
/// snapshot, so that a peer that was away for a moment doesn't need the snapshot.
const KEEP_SHARE: u64 = 4;

/// A running node.
pub struct RunningServer {
    /// The server that clients talk to.
    pub calls: ClientServer,
    /// The node that answers the calls.
    pub node: Node,
    /// The data directory, held until the process ends.
    pub directory: DataDir,
    /// The configuration, with the ports that the system has chosen where none was named.
    pub config: Config,
}

/// Opens and starts everything. Probes and clients are answered from the beginning.
///
/// # Errors
/// What keeps the node from starting.
pub async fn start(
    config: &Config,
    threads: ConnectionThreads,
) -> Result<RunningServer, ServerError> {
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        "starting with {}",
        config.describe()
    );
    doubts::settle(config)?;
    let certificates = CertificateFiles::load(config)?;
    background::spawn(reload_on_sighup::run(certificates.clone()));
    let directory = directory(config)?;
    let grpc = bind(config.listen).await?;
    let web = bind(config.http_listen).await?;
    let config = &Config {
        listen: grpc.address(config.listen),
        http_listen: web.address(config.http_listen),
        ..config.clone()
    };
    let metrics = Metrics::install(certificates.shown())
        .map_err(|error| start_error("set up metrics")(error.to_string()))?;
    let health = Arc::new(HealthBoard::default());
    let site = Site {
        health: health.clone(),
        node: Arc::new(OnceLock::new()),
        metrics: Arc::new(metrics),
    };
    let node_id = config.cluster.as_ref().map(|cluster| cluster.node_id);
    traces::start(&node_id.unwrap_or(peers::SINGLE_NODE).to_string());
    let figures = site.metrics.clone();
    background::spawn(async move { figures.upkeep().await });
    let limits = ResourceLimits::new(config, threads);
    background::spawn(limits.clone().keep_files_free());
    let listener = ListenerOptions {
        tcp: web,
        tls: None,
        http: http(WINDOW_BYTES, MAX_STREAMS, KEEPALIVE),
        // It offers vectored writes, which suit answers that are large and few.
        plain: Connection::Peer,
        door: Some(Door {
            is_for_operators: true,
            needs: match &config.tls {
                Some(tls) if tls.client_ca.is_some() => Proof::Always,
                _ => Proof::Sometimes,
            },
            ..door(config.http_listen, config.admin_listen.is_none())
        }),
        connections: limits.operators.clone(),
    };
    let dispatch = dispatch(config, &health, router(site.clone()));
    let all = dispatch.handler();
    limits.threads.spawn(async move {
        let (_never, stop) = watch::channel(false);
        serve(listener, all, stop).await;
    });
    if config.cluster.is_some() {
        // It may wait for other nodes, and whoever starts one after the other must not wait for this one.
        systemd::tell("READY=1");
    }
    let started = assemble_in(
        &limits,
        config,
        certificates,
        directory,
        grpc,
        health,
        dispatch,
    )
    .await?;
    // The cell is empty: this is the only place that fills it.
    let _ = site.node.set(started.node.clone());
    Ok(started)
}

/// Opens the data directory that the configuration names.
///
/// # Errors
/// If it is refused.
pub fn directory(config: &Config) -> Result<DataDir, ServerError> {
    let cluster = config.cluster.as_ref();
    let node_id = cluster.map_or(peers::SINGLE_NODE, |cluster| cluster.node_id);
    refuse_left_behind(&config.data_dir, config.usual_data_dir.as_deref(), node_id)?;
    Ok(DataDir::open(&config.data_dir, node_id)?)
}

/// Starts all but the site for operators.
///
/// # Errors
/// What keeps the node from starting.
pub async fn assemble(
    config: &Config,
    certificates: CertificateFiles,
    directory: DataDir,
    grpc: TcpListener,
    health: Arc<HealthBoard>,
) -> Result<RunningServer, ServerError> {
    let limits = ResourceLimits::new(config, ConnectionThreads::default());
    let dispatch = dispatch(config, &health, axum::Router::new());
    assemble_in(
        &limits,
        config,
        certificates,
        directory,
        grpc,
        health,
        dispatch,
    )
    .await
}

/// Answers calls and shows these pages.
fn dispatch(config: &Config, health: &Arc<HealthBoard>, pages: axum::Router) -> Dispatch {
    let connect = Connect::new(config.max_message);
    Dispatch::new(health.clone(), Web { connect, pages })
}

async fn assemble_in(
    limits: &ResourceLimits,
    config: &Config,
    certificates: CertificateFiles,
    mut directory: DataDir,
    grpc: TcpListener,
    health: Arc<HealthBoard>,
    dispatch: Dispatch,
) -> Result<RunningServer, ServerError> {
    let CertificateFiles {
        clients,
        peers: peer_tls,
    } = certificates;
    let guard = match &config.access {
        Some(file) => AccessGuard::load(file.clone(), directory.identity().is_none())?,
        None => {
            if config.is_unguarded() {
                let (listen, http) = (config.listen, config.http_listen);
                tracing::warn!(%listen, %http, "whoever reaches these addresses may submit tasks and work on them: --access FILE says who may do what");
            }
            AccessGuard::open()
        }
    };
    let doors = doors(config, grpc).await?;
    let calls = ClientServer::serve(doors, clients, dispatch, limits);
    let cluster = config.cluster.as_ref();
    let node_id = cluster.map_or(peers::SINGLE_NODE, |cluster| cluster.node_id);
    let members = cluster.map(|cluster| cluster.members.clone());
    let client_tls = peer_tls.as_ref().map(|tls| tls.client.clone());
    let peers = Peers::new(node_id, members.unwrap_or_default(), client_tls);
    let clock = Arc::new(Clock::new());
    let (invitations, mut invited) = mpsc::channel(1);
    let peer_server = PeerServer::new(
        peers.clone(),
        clock.clone(),
        config.known_version,
        invitations,
    );
    if let Some(cluster) = cluster {
        let listener = bind(cluster.peer_listen).await?;
        peers::serve(listener, peer_tls, &peer_server, limits);
        if directory.identity().is_none() {
            join::join(&mut directory, &peers, &mut invited, &health).await?;
        }
    }
    drop(invited);
    let identity = directory.identity_or(Identity {
        cluster_id: clock::random_uuid(),
        node_id,
        incarnation: 0,
    })?;
    peers.join(identity.cluster_id, identity.incarnation);
    let (raft, store) = start_raft(config, &directory, &peers, &clock, &health).await?;
    let node = Node::start(
        raft.clone(),
        peers.clone(),
        store,
        clock,
        health,
        &options(config),
    );
    peer_server.run(raft.clone(), Arc::new(node.clone()));
    if cluster.is_some() {
        background::spawn(join::found(raft, peers));
    }
    calls.open(config, guard, &node)?;
    Ok(RunningServer {
        calls,
        node,
        directory,
        config: config.clone(),
    })
}

/// The addresses for clients, and who may do what there.
async fn doors(
    config: &Config,
    grpc: TcpListener,
) -> Result<Vec<(TcpListener, Door)>, ServerError> {
    let mut doors = vec![(grpc, door(config.listen, config.admin_listen.is_none()))];
    if let Some(admin) = config.admin_listen {
        doors.push((bind(admin).await?, door(admin, true)));
    }
    Ok(doors)
}

fn door(address: SocketAddr, has_controls: bool) -> Door {
    Door {
        is_local: address.ip().is_loopback(),
        has_controls,
        is_for_operators: false,
        needs: Proof::Sometimes,
    }
}

/// Opens log and state, and starts raft on them. A single node founds its own group.
async fn start_raft(
    config: &Config,
    directory: &DataDir,
    peers: &Peers,
    clock: &Arc<Clock>,
    health: &Arc<HealthBoard>,
) -> Result<(Raft, Store), ServerError> {
    let failed = |error: std::io::Error| start_error("start raft")(error.to_string());
    let report = report_to(health.clone());
    let remedy = match &config.cluster {
        Some(cluster) => Remedy::Replace {
            node_id: cluster.node_id,
        },
        None => Remedy::Restore,
    };
    let (log, store) = open(
        &directory.group(0),
        config.known_version,
        remedy,
        report.clone(),
    )
    .await?;
    directory.has_begun()?;
    if config.cluster.is_some() {
        recall(peers, &log, &store).await?;
    }
    let replicated = era::read(&*store.lock()).map_err(|error| failed(error.into()))?;
    clock.observe(replicated);
    let replay = background::spawn(report_replay(log.last_index(), store.clone(), report));
    let network = PeerNetwork::new(peers.clone(), clock.clone(), store.clone());
    let keep_entries = match config.cluster {
        Some(_) => config.snapshot_every / KEEP_SHARE,
        None => 0,
    };
    let options = raft::RaftOptions { keep_entries };
    let raft = Raft::start(peers.me(), log, store.clone(), network, &options).await;
    replay.abort();
    let raft = raft.map_err(failed)?;
    if config.cluster.is_none() {
        if !raft.is_founded().await {
            let alone = BTreeMap::from([(peers.me().id(), config.listen.to_string())]);
            raft.found(&alone).await.map_err(failed)?;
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

fn options(config: &Config) -> NodeOptions {
    NodeOptions {
        timeout_sweep: config.timeout_sweep,
        as_original: config.as_original,
        agreed_version: config
            .known_version
            .min(config.hold_version.unwrap_or(u32::MAX)),
        history: HistoryOptions {
            archive_retention: config.archive_retention,
            is_retention_explicit: config.is_explicit("archive-retention"),
            max_archive: config.max_archive,
            idempotency_window: config.idempotency_window,
            is_window_explicit: config.is_explicit("idempotency-window"),
            max_results: config.max_results,
        },
        snapshot_every: config.snapshot_every,
        scrub_every: config.scrub_every,
        data_dir: config.data_dir.clone(),
    }
}

async fn bind(address: SocketAddr) -> Result<TcpListener, ServerError> {
    let bound = TcpListener::bind(address).await;
    bound.map_err(|source| ServerError::Listen { address, source })
}
