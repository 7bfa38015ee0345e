//! The gRPC server for clients. It runs from the start, so that a node that can't serve yet says so.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::service::Routes;

use super::dispatch::Dispatch;
use super::error::{ServerError, start_error};
use super::resource_limits::ResourceLimits;
use super::serve::{ListenerOptions, http, serve};
use super::services::Services;
use crate::access::{AccessGuard, Door};
use crate::api::audit::AuditTrail;
use crate::api::backend::Backend;
use crate::api::calls::Calls;
use crate::api::convert::{RequestDefaults, Translator};
use crate::api::methods::Methods;
use crate::api::permit::Permits;
use crate::api::results::ResultLimits;
use crate::config::Config;
use crate::connection::Connection;
use crate::net::TcpListener;
use crate::node::Node;
use crate::proto::{PUBLIC_DESCRIPTORS, SCALER_DESCRIPTORS};
use crate::tls::ServerTls;

/// How long calls in flight may take to finish after SIGTERM.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a client's connection is pinged, to notice clients that have vanished.
pub const KEEPALIVE: Duration = Duration::from_secs(30);
/// Concurrent calls on one connection; more wait in the client.
pub const MAX_STREAMS: u32 = 1024;
/// HTTP/2's flow-control window for a connection. A stream's is as large, since one message may need all of it.
pub const WINDOW_BYTES: u32 = 4 << 20;

/// The server that clients talk to.
pub struct ClientServer {
    dispatch: Dispatch,
    stop: watch::Sender<bool>,
    server: JoinHandle<()>,
}

impl ClientServer {
    /// Serves the listeners. Until [`ClientServer::open`], every call fails with `UNAVAILABLE`: nothing was done.
    pub fn serve(
        doors: Vec<(TcpListener, Door)>,
        tls: Option<ServerTls>,
        dispatch: Dispatch,
        limits: &ResourceLimits,
    ) -> Self {
        let (stop, stopping) = watch::channel(false);
        // Operators get in even if clients take all connections.
        let connections = [&limits.clients, &limits.operators];
        let servers = doors.into_iter().zip(connections);
        let servers = servers.map(|((tcp, door), connections)| {
            let listener = ListenerOptions {
                tcp,
                tls: tls.clone(),
                http: http(WINDOW_BYTES, MAX_STREAMS, KEEPALIVE),
                plain: Connection::Plain,
                door: Some(door),
                connections: connections.clone(),
            };
            serve(listener, dispatch.handler(), stopping.clone())
        });
        let served = join_all(servers.collect::<Vec<_>>());
        Self {
            dispatch,
            stop,
            server: limits.threads.spawn(async { drop(served.await) }),
        }
    }

    /// From now on calls go to the node.
    ///
    /// # Errors
    /// If reflection can't be set up.
    pub fn open(
        &self,
        config: &Config,
        guard: AccessGuard,
        node: &Node,
    ) -> Result<(), ServerError> {
        self.dispatch.open(services(config, guard, node)?);
        Ok(())
    }

    /// Returns when the server has ended by itself, which it should not.
    ///
    /// # Errors
    /// What ended it.
    pub async fn ended(&mut self) -> Result<(), ServerError> {
        let ended = (&mut self.server).await;
        ended.map_err(|error| start_error("serve gRPC")(error.to_string()))
    }

    /// Takes no more calls, and finishes those in flight.
    ///
    /// # Errors
    /// As [`ClientServer::ended`].
    pub async fn finish(mut self) -> Result<(), ServerError> {
        self.stop.send_replace(true);
        self.ended().await?;
        let ended = tokio::time::timeout(DRAIN_TIMEOUT, self.stop.closed()).await;
        if ended.is_err() {
            tracing::warn!("some calls or connections were still open after {DRAIN_TIMEOUT:?}");
        }
        Ok(())
    }
}

fn services(config: &Config, guard: AccessGuard, node: &Node) -> Result<Services, ServerError> {
    let permits = Arc::new(Permits {
        guard,
        node: node.clone(),
        default_queue: config.default_queue.clone(),
        is_unguarded: config.is_unguarded(),
        as_original: config.as_original,
        trail: AuditTrail::new(node.clone()),
        orphaned: Mutex::default(),
    });
    let asked = permits.clone();
    node.run_schedules(Box::new(move |schedule, author, queue| {
        asked.may_tick(schedule, author, queue)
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
    let backend = Backend::new(
        permits.clone(),
        translator,
        config.idempotency_window,
        config.archive_retention,
    );
    let corndogs = Methods {
        calls: Arc::new(Calls::new(Arc::new(backend))),
        max_message: config.max_message,
    };
    let reflection = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(PUBLIC_DESCRIPTORS)
            .register_encoded_file_descriptor_set(SCALER_DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let broken = |error: tonic_reflection::server::Error| {
        start_error("set up reflection")(error.to_string())
    };
    let others = Routes::new(reflection().build_v1().map_err(broken)?)
        .add_service(reflection().build_v1alpha().map_err(broken)?)
        .prepare();
    Ok(Services {
        corndogs,
        others,
        guard: permits.guard.clone(),
    })
}
