//! The gRPC server for clients. It runs from the beginning of startup, so that a node that can't serve yet can report
//! why.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::dispatcher::Dispatcher;
use super::error::{ServerError, start_error};
use super::listener::{ListenerOptions, http_builder, serve};
use super::resource_limits::ResourceLimits;
use super::services::Services;
use crate::access::lockouts::Lockouts;
use crate::access::{AccessGuard, ListenerPolicy};
use crate::api::convert::results::ResultLimits;
use crate::api::convert::translator::{RequestDefaults, Translator};
use crate::api::grpc_router::GrpcRouter;
use crate::api::monitoring::incidents::notifications;
use crate::api::monitoring::incidents::notifications::NodeFiles;
use crate::api::request::audit::AuditTrail;
use crate::api::request::authorization::Authorizer;
use crate::api::request::backend::Backend;
use crate::api::routes::Calls;
use crate::config::Config;
use crate::connection::Connection;
use crate::net::TcpListener;
use crate::node::Node;
use crate::tls::ServerTls;

/// How long calls in flight may take to finish after SIGTERM.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a client's connection is pinged, to detect dead clients.
pub const KEEPALIVE: Duration = Duration::from_secs(30);
/// The maximum number of concurrent calls on one connection; further calls wait in the client.
pub const MAX_STREAMS: u32 = 1024;
/// The HTTP/2 flow-control window of a connection. A stream's window is equally large, because one message may need all
/// of it.
pub const WINDOW_BYTES: u32 = 4 << 20;

/// The server that clients talk to.
pub struct ClientServer {
    dispatch: Dispatcher,
    stop: watch::Sender<bool>,
    server: JoinHandle<()>,
}

impl ClientServer {
    /// Serves the listeners. Until [`ClientServer::open`] is called, every call fails with `UNAVAILABLE` and has no
    /// effect.
    pub fn serve(
        doors: Vec<(TcpListener, ListenerPolicy)>,
        tls: Option<ServerTls>,
        dispatch: Dispatcher,
        limits: &ResourceLimits,
    ) -> Self {
        let (stop, stopping) = watch::channel(false);
        // Operators can connect even if clients have used up their connection limit.
        let connections = [&limits.clients, &limits.operators];
        let servers = doors.into_iter().zip(connections);
        let servers = servers.map(|((tcp, door), connections)| {
            let listener = ListenerOptions {
                tcp,
                tls: tls.clone(),
                http: http_builder(WINDOW_BYTES, MAX_STREAMS, KEEPALIVE),
                plain: Connection::Plain,
                door: Some(door),
                connections: connections.clone(),
            };
            let handler = dispatch.handler();
            limits.standby.register(&listener, &handler);
            serve(listener, handler, stopping.clone())
        });
        let served = join_all(servers.collect::<Vec<_>>());
        Self {
            dispatch,
            stop,
            server: limits.threads.spawn(async { drop(served.await) }),
        }
    }

    /// Starts routing calls to the node.
    pub fn open(&self, config: &Config, guard: AccessGuard, files: NodeFiles, node: &Node) {
        self.dispatch
            .set_services(build_services(config, guard, files, node));
    }

    /// Returns if the server exits without being asked to, which should not happen.
    ///
    /// # Errors
    /// The reason why it exited.
    pub async fn wait_for_exit(&mut self) -> Result<(), ServerError> {
        let ended = (&mut self.server).await;
        ended.map_err(|error| start_error("cannot serve gRPC")(error.to_string()))
    }

    /// Shuts down gracefully: stops accepting calls, and finishes those in flight.
    ///
    /// # Errors
    /// As [`ClientServer::wait_for_exit`].
    pub async fn shut_down(mut self) -> Result<(), ServerError> {
        self.stop.send_replace(true);
        self.wait_for_exit().await?;
        let ended = tokio::time::timeout(DRAIN_TIMEOUT, self.stop.closed()).await;
        if ended.is_err() {
            tracing::warn!("some calls or connections were still open after {DRAIN_TIMEOUT:?}");
        }
        Ok(())
    }
}

fn build_services(config: &Config, guard: AccessGuard, files: NodeFiles, node: &Node) -> Services {
    let permits = Arc::new(Authorizer {
        guard,
        node: node.clone(),
        default_queue: config.default_queue.clone(),
        is_unguarded: config.is_exposed_without_auth(),
        as_original: config.as_original,
        trail: AuditTrail::new(node.clone()),
        lockouts: Lockouts::open(files.state_dir.join("known-callers")),
        orphaned: Mutex::default(),
    });
    let asked = permits.clone();
    node.run_schedules(Box::new(move |schedule, author, queue| {
        asked.authorize_schedule(schedule, author, queue)
    }));
    let translator = Translator {
        defaults: RequestDefaults {
            queue: config.default_queue.clone(),
            current_state: config.default_state.clone(),
            timeout_s: config.default_timeout_s,
            claim_timeout_s: config.default_claim_timeout_s,
        },
        max_payload_bytes: config.max_payload,
        results: ResultLimits {
            kept: config.result_retention,
            most_bytes: Arc::new({
                let node = node.clone();
                move || node.max_result_bytes()
            }),
        },
        as_original: config.as_original,
    };
    let backend = Arc::new(Backend::new(permits.clone(), translator, config));
    notifications::start(&backend, files);
    let corndogs = GrpcRouter {
        calls: Arc::new(Calls::new(backend)),
        max_message: config.max_message,
    };
    Services {
        corndogs,
        guard: permits.guard.clone(),
    }
}
