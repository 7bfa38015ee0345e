//! Starts a node from its configuration, serves requests, and shuts down gracefully.

use futures::FutureExt;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};

mod admission;
mod bodies;
mod certificates;
mod check;
mod client_server;
mod cluster_identity;
mod config_checks;
mod connection_limiter;
mod connection_threads;
pub mod data_dir;
mod disk_watchdog;
mod dispatcher;
mod error;
mod grpc_compression;
mod handshake_failures;
mod listener;
mod log_loss_check;
mod log_throttle;
mod logging;
mod membership;
mod memory_budget;
mod monitored_connection;
mod offline_backup;
mod open_storage;
mod peer_listener;
mod reload_on_sighup;
mod resource_limits;
mod restore;
mod services;
mod signals;
mod start;
#[cfg(test)]
mod tests;
mod verify;
mod web;

pub use check::check;
pub use error::ServerError;
pub use logging::log_config_error;
pub use membership::reconcile::{PreviousConfig, ReconcileOptions, reconcile};
pub use offline_backup::{OfflineBackup, back_up_offline};
pub use restore::{
    FetchBackup, FetchedBackup, RestoreError, RestoreSummary, restore, restore_fetched,
};
pub use verify::{CheckedPart, VerificationResult, verify, verify_backup};

use crate::background;
use crate::config::Config;
use crate::node::Node;
use crate::node::health::Health;
use crate::raft::pending_batches::BatchFailure;
use crate::{systemd, traces};
pub use certificates::NodeTls;
use client_server::ClientServer;
use connection_threads::ConnectionThreads;
use error::start_error;
use signals::shutdown_signal;
use start::start;
pub use start::{RunningServer, open_data_dir, start_node};

/// The number of async tasks polled between two checks of the sockets. With this many, the responses of one group
/// commit are written, and a connection's requests read, in a single batch. Tokio's default of 61 is about 10% slower
/// at 64 workers.
const EVENT_INTERVAL: u32 = 256;

/// How long a failed node keeps running, to respond to the calls in flight and to transfer leadership.
const FAILURE_DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// How long async tasks that are still running may delay the exit.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs a node until it receives a shutdown signal; `greet` is called once it is serving, and `fetch` if
/// it restores a backup.
///
/// # Errors
/// If the node can't start or continue. The error is one line with the reason and the remedy.
pub fn run(config: &Config, greet: fn(&Config), fetch: FetchBackup) -> Result<(), ServerError> {
    logging::init(config);
    disable_huge_pages();
    let connections = connection_threads::start(config.io_threads)
        .map_err(|error| start_error("cannot start the connection threads")(error.to_string()))?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .event_interval(EVENT_INTERVAL)
        .build()
        .map_err(|error| start_error("cannot start the runtime")(error.to_string()))?;
    let served = {
        let threads = ConnectionThreads::new(connections.as_ref());
        let serving = serve(config, threads, greet, fetch);
        // Box the future, because the runtime would otherwise have a copy of it in each of its loops.
        runtime.block_on(serving.boxed_local())
    };
    if matches!(served, Err(ServerError::Failed(_))) {
        // Don't shut the runtime down: threads that wait for a failing disk would delay the exit. They end with the process.
        std::mem::forget((runtime, connections));
    } else {
        // Close the remaining connections first, because they call the node.
        if let Some(threads) = connections {
            threads.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
        }
        runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
    }
    served
}

/// Huge pages double the resident memory, and cause a stall each time one is zeroed. With 64 workers on three nodes,
/// the p99 latency of a submit was 10 ms with them and is 5 ms without.
fn disable_huge_pages() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::debug!(%error, "cannot disable transparent huge pages");
    }
}

async fn serve(
    config: &Config,
    threads: ConnectionThreads,
    greet: fn(&Config),
    fetch: FetchBackup,
) -> Result<(), ServerError> {
    // From here on, SIGHUP doesn't terminate the process, even before `reload_on_sighup::run` handles it.
    let _hangups = signal(SignalKind::hangup());
    background::spawn(systemd::feed_watchdog());
    // One listener for startup and serving: a signal between two listeners would be lost.
    let mut shutdown = std::pin::pin!(shutdown_signal());
    // A shutdown signal during startup needs no clean-up: no call is in flight, and the log holds everything.
    let RunningServer {
        mut calls,
        node,
        directory,
        config,
    } = tokio::select! {
        started = start(config, threads, fetch) => started?,
        never = systemd::extend_start_timeout() => match never {},
        () = &mut shutdown => return Ok(()),
    };
    tracing::info!(address = %config.listen, tls = config.tls.is_some(), http = %config.http_listen, "listening");
    greet(&config);
    systemd::notify("READY=1");
    let told = async {
        shutdown.await;
        systemd::notify("STOPPING=1");
        tracing::info!("graceful shutdown started; finishing calls in flight");
        node.pending_releases().begin_shutdown();
        // Calls are still served during the transfer, so that the change of leader loses no response.
        node.transfer_leadership().await;
    };
    let served = tokio::select! {
        ended = calls.wait_for_exit() => ended,
        why = node.health().wait_for_failure() => {
            drain_after_failure(calls, &node).await;
            return Err(ServerError::Failed(why));
        }
        () = told => {
            node.health().set(Health::Draining);
            let served = calls.shut_down().await;
            node.pending_releases().finish().await;
            served
        }
    };
    futures::future::join(shut_down(&node), traces::flush()).await;
    // No other process may lock the directory before the final checkpoint is written.
    drop(directory);
    served
}

/// Finishes the calls of a failed node and transfers leadership, both within [`FAILURE_DRAIN_TIMEOUT`]. No checkpoint
/// is written; the next start replays the log.
async fn drain_after_failure(calls: ClientServer, node: &Node) {
    node.raft().batches().fail_all(BatchFailure::Unknown);
    let last = futures::future::join(calls.shut_down(), node.transfer_leadership());
    // Anything that takes longer is aborted when the process exits.
    let _ = tokio::time::timeout(FAILURE_DRAIN_TIMEOUT, last).await;
}

/// Stops Raft and writes everything applied to the checkpoint, so that the next start is quick.
async fn shut_down(node: &Node) {
    logging::mute_raft();
    node.raft().shutdown().await;
    if let Err(error) = node.store().checkpoint_now().await {
        tracing::warn!(%error, "final checkpoint failed; the next start will replay more of the log");
    }
    tracing::info!("stopped");
}
