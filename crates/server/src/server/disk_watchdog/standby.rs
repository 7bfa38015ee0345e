//! Serves the listeners while the node's thread is blocked on the disk.
//!
//! The state is read synchronously and under a lock, so one hung read blocks every thread that serves calls. Their
//! connections are closed, so that clients move on. On new connections, only requests that need no state are handled.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use corndogs_net::shared_listener::SharedListener;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::Status;
use tonic::codegen::http::Request;

use crate::api::connect::error_response;
use crate::api::monitoring::health::HealthService;
use crate::net::TcpListener;
use crate::server::bodies::RequestBody;
use crate::server::connection_limiter::ConnectionLimiter;
use crate::server::listener::{ListenerOptions, RequestHandler};
use crate::server::web::is_grpc;

/// The limits for each listener. The blocked threads still hold their file descriptors and memory.
const MAX_CONNECTIONS: usize = 48;
const MESSAGE_BYTES: usize = 16 << 20;
/// How long the standby's connections may take to close once the node's thread runs again.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// The handlers of these paths don't lock the state while the node needs the standby.
const STATELESS_PATHS: [&str; 4] = [
    "/livez",
    "/readyz",
    "/metrics",
    "/corndogs.peer.v1.PeerService/Describe",
];

type Configure = dyn Fn(TcpListener) -> Option<(ListenerOptions, RequestHandler)> + Send + Sync;

/// Holds weak references, so that it keeps neither a port nor the node open.
#[derive(Clone)]
struct Registration {
    socket: Weak<SharedListener>,
    configure: Arc<Configure>,
}

/// The listeners that a standby thread can take over; clones share them.
#[derive(Clone, Default)]
pub struct Standby(Arc<Mutex<Vec<Registration>>>);

impl Standby {
    /// Adds a listener.
    pub fn register(&self, listener: &ListenerOptions, handler: &RequestHandler) {
        let TcpListener::System(socket) = &listener.tcp else {
            return;
        };
        let (tls, http) = (listener.tls.clone(), listener.http.clone());
        let (plain, door, handler) = (listener.plain, listener.door, Arc::downgrade(handler));
        let configure = move |tcp| {
            let listener = ListenerOptions {
                tcp,
                tls: tls.clone(),
                http: http.clone(),
                plain,
                door,
                connections: ConnectionLimiter::new("standby", MAX_CONNECTIONS, MESSAGE_BYTES),
            };
            Some((listener, handler.upgrade()?))
        };
        self.0.lock().push(Registration {
            socket: Arc::downgrade(socket),
            configure: Arc::new(configure),
        });
    }

    /// Closes all listeners and their connections.
    pub(super) fn close(&self) {
        let listeners = self.0.lock();
        let sockets = listeners.iter().filter_map(|it| it.socket.upgrade());
        sockets.for_each(|socket| socket.close());
    }

    /// Rejects calls with the reason `why`, until `is_needed` becomes false.
    pub(super) async fn serve(
        self,
        why: String,
        mut is_needed: watch::Receiver<bool>,
    ) -> io::Result<()> {
        let (stop, _) = watch::channel(false);
        let listeners = self.0.lock().clone();
        let mut servers = Vec::new();
        for Registration { socket, configure } in listeners {
            let Some(socket) = socket.upgrade() else {
                continue;
            };
            socket.close_connections();
            if let Some((listener, handler)) = configure(TcpListener::System(socket.duplicate()?)) {
                let handler = reject_calls(handler, &why);
                servers.push(crate::server::listener::serve(
                    listener,
                    handler,
                    stop.subscribe(),
                ));
            }
        }
        let end = async {
            // An error means that the watchdog has ended.
            _ = is_needed.wait_for(|is_needed| !is_needed).await;
            stop.send_replace(true);
        };
        tokio::join!(join_all(servers), end);
        // The remaining connections end with the runtime.
        _ = tokio::time::timeout(DRAIN_TIMEOUT, stop.closed()).await;
        Ok(())
    }
}

fn reject_calls(handler: RequestHandler, why: &str) -> RequestHandler {
    // Released clients match "nothing was done".
    let status = Status::unavailable(format!("{why}; nothing was done"));
    Arc::new(move |connection, request: Request<RequestBody>| {
        let path = request.uri().path();
        if STATELESS_PATHS.contains(&path) || HealthService::has_route(path) {
            return handler(connection, request);
        }
        let response = match is_grpc(&request) {
            true => status.clone().into_http(),
            false => error_response(&status),
        };
        Box::pin(async { Ok(response) })
    })
}
