//! Serves the other nodes of the cluster.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tonic::body::Body;
use tonic::codegen::http::Request;

use super::bodies::RequestBody;
use super::connection_limiter::ConnectionState;
use super::listener::{ListenerOptions, RequestHandler, http2_builder, serve as serve_connections};
use super::resource_limits::ResourceLimits;
use crate::connection::Connection;
use crate::net::TcpListener;
use crate::raft::network::gate::{Gate, NonMemberCertificate};
use crate::raft::network::handler::handler;
use crate::raft::network::service::PeerServer;
use crate::tls::PeerTls;

/// The node id in a configuration without `--members`.
pub const SINGLE_NODE_ID: u64 = 1;

/// How often a peer's connection is pinged, to detect dead peers.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// The HTTP/2 flow-control window, large enough for entries and snapshot chunks.
const WINDOW_BYTES: u32 = 8 << 20;
/// The maximum number of concurrent calls on one connection. A peer has one stream for each purpose, and a few short
/// calls.
const MAX_STREAMS: u32 = 200;

/// Serves the other nodes for as long as the process runs.
pub fn serve(tcp: TcpListener, tls: Option<PeerTls>, server: &PeerServer, limits: &ResourceLimits) {
    let answer = handler(server);
    let (gate, has_certificates) = (
        server.gate(),
        tls.as_ref().is_some_and(|tls| tls.has_certificates),
    );
    let handler: RequestHandler = Arc::new(move |conn, mut request| {
        classify_peer(&gate, has_certificates, conn, &mut request);
        answer(request.map(Body::new))
    });
    let listener = ListenerOptions {
        tcp,
        tls: tls.map(|tls| tls.server),
        http: http2_builder(WINDOW_BYTES, MAX_STREAMS, KEEPALIVE),
        plain: Connection::Plain,
        door: None,
        connections: limits.peers.clone(),
    };
    limits.standby.register(&listener, &handler);
    limits.threads.spawn(async move {
        let (_never, stop) = watch::channel(false);
        serve_connections(listener, handler, stop).await;
    });
}

/// Exempts the connections of this cluster's nodes from eviction, and marks calls that present a certificate of a
/// non-member.
fn classify_peer(
    gate: &Gate,
    has_certificates: bool,
    conn: &ConnectionState,
    request: &mut Request<RequestBody>,
) {
    let certificate = conn.certificate.get().filter(|_| has_certificates);
    if let Some(why) = certificate.and_then(|shown| gate.certificate_rejection(shown)) {
        request.extensions_mut().insert(NonMemberCertificate(why));
    } else if gate.has_own_cluster_id(request.headers()) {
        conn.exempt_from_eviction();
    }
}
