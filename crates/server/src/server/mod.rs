//! Starts a node from its configuration, serves, and shuts down in order.

use futures::FutureExt;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};

mod bodies;
mod certificates;
mod client_server;
mod connections;
pub mod data_dir;
mod dispatch;
mod doubts;
mod error;
mod failures;
mod join;
mod log_throttle;
mod logging;
mod memory;
mod open;
mod packed;
mod peers;
mod recall;
mod reload_on_sighup;
mod resource_limits;
mod restore;
mod serve;
mod services;
mod start;
mod stopped;
mod threads;
mod verify;
mod watched;
mod web;

pub use error::ServerError;
pub use logging::refuse;
pub use restore::{RestoreError, Restored, restore, restore_fetched};
pub use stopped::{Saved, save};
pub use verify::{CheckedPart, Verified, verify, verify_backup};

use crate::background;
use crate::config::Config;
use crate::node::Node;
use crate::node::health::Health;
use crate::raft::batches::NoOutcome;
use crate::{systemd, traces};
pub use certificates::CertificateFiles;
use client_server::ClientServer;
use error::start_error;
use start::start;
pub use start::{RunningServer, assemble, directory};
use threads::ConnectionThreads;

/// Async tasks polled between two checks of the sockets. With so many, a group's answers are written, and a
/// connection's requests read, in one go. Tokio's default of 61 is about a tenth slower at 64 workers.
const EVENT_INTERVAL: u32 = 256;

/// How long a failed node keeps running, to answer the calls in flight and to hand over the lead.
const LAST_MOMENT: Duration = Duration::from_secs(3);

/// How long tasks that still run may take at the end.
const END_LIMIT: Duration = Duration::from_secs(1);

/// Runs a node until it is told to stop; `greet` is called once it serves.
///
/// # Errors
/// If it can't start or continue; one line that says why, and what to do.
pub fn run(config: &Config, greet: fn(&Config)) -> Result<(), ServerError> {
    logging::start(config);
    use_small_pages();
    let connections = threads::start(config.io_threads)
        .map_err(|error| start_error("start the threads for connections")(error.to_string()))?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .event_interval(EVENT_INTERVAL)
        .build()
        .map_err(|error| start_error("start the runtime")(error.to_string()))?;
    let served = {
        let serving = serve(config, ConnectionThreads::of(connections.as_ref()), greet);
        // Behind a pointer: the runtime would have a copy of it in each of its loops.
        runtime.block_on(serving.boxed_local())
    };
    if matches!(served, Err(ServerError::Failed(_))) {
        // Don't shut the runtime down: threads that wait for a failing disk would delay the exit. They end with the process.
        std::mem::forget((runtime, connections));
    } else {
        // Connections that are still open end first, since they call the node.
        if let Some(threads) = connections {
            threads.shutdown_timeout(END_LIMIT);
        }
        runtime.shutdown_timeout(END_LIMIT);
    }
    served
}

/// Huge pages cost twice the resident memory, and a stall each time that one is cleared: a
/// submit's p99 with 64 workers on three nodes was 10 ms with them, and is 5 ms without.
fn use_small_pages() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::debug!(%error, "huge pages can't be switched off");
    }
}

async fn serve(
    config: &Config,
    threads: ConnectionThreads,
    greet: fn(&Config),
) -> Result<(), ServerError> {
    // From here on SIGHUP doesn't end the process, even before `reload_on_sighup::run` handles it.
    let _hangups = signal(SignalKind::hangup());
    background::spawn(systemd::feed_watchdog());
    // If the node is told to stop before it serves, no call is in flight, and the log holds everything.
    let RunningServer {
        mut calls,
        node,
        directory,
        config,
    } = tokio::select! {
        started = start(config, threads) => started?,
        never = systemd::ask_for_time() => match never {},
        () = told_to_stop() => return Ok(()),
    };
    tracing::info!(address = %config.listen, tls = config.tls.is_some(), http = %config.http_listen, "listening");
    greet(&config);
    systemd::tell("READY=1");
    let told = async {
        told_to_stop().await;
        systemd::tell("STOPPING=1");
        tracing::info!("told to stop: finishing what is in flight");
        // Calls are still served meanwhile, so that no answer is lost with the lead.
        node.hand_over().await;
    };
    let served = tokio::select! {
        ended = calls.ended() => ended,
        why = node.health().failure() => {
            give_up(calls, &node).await;
            return Err(ServerError::Failed(why));
        }
        () = told => {
            node.health().set(Health::Draining);
            calls.finish().await
        }
    };
    futures::future::join(shut_down(&node), traces::finish()).await;
    // No other process may take the directory before the last checkpoint is written.
    drop(directory);
    served
}

async fn told_to_stop() {
    let wait = async |kind| match signal(kind) {
        Ok(mut signals) => drop(signals.recv().await),
        // Without a handler the signal's default ends the process: nothing to wait for.
        Err(_) => std::future::pending().await,
    };
    tokio::select! {
        () = wait(SignalKind::terminate()) => {}
        () = wait(SignalKind::interrupt()) => {}
    }
}

/// Finishes the calls of a failed node and hands over the lead, both within [`LAST_MOMENT`]. No checkpoint is written:
/// the next start replays the log.
async fn give_up(calls: ClientServer, node: &Node) {
    node.raft().batches().give_up_all(NoOutcome::Unknown);
    let last = futures::future::join(calls.finish(), node.hand_over());
    // What takes longer ends with the process.
    let _ = tokio::time::timeout(LAST_MOMENT, last).await;
}

/// Stops Raft and writes everything applied to the checkpoint, so that the next start is quick.
async fn shut_down(node: &Node) {
    logging::mute_raft();
    node.raft().shutdown().await;
    if let Err(error) = node.store().checkpoint_now().await {
        tracing::warn!(%error, "no last checkpoint: the next start replays more of the log");
    }
    tracing::info!("stopped");
}
