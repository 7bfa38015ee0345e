//! Accepts the connections of a listener, and serves HTTP on each of them.
//!
//! Each connection gets its own async task as soon as it is accepted, so that connections don't block each other.
//!
//! The connections are served by hyper rather than by tonic's transport, so that a connection can be evicted in favour
//! of others, and a call's memory is accounted for where its bodies are buffered.

use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::body::Body;
use tonic::codegen::BoxFuture;
use tonic::codegen::http::{Request, Response};

use super::bodies::{MeteredBody, RequestBody, ResponseBody};
use super::connection_limiter::{ConnectionLimiter, ConnectionSlot, ConnectionState};
use super::handshake_failures::HandshakeFailures;
use super::log_throttle::LogThrottle;
use super::monitored_connection::MonitoredConnection;
use crate::access::{ClientInfo, ListenerPolicy as Rights};
use crate::api::request::deliveries::Deliveries;
use crate::api::wire::reason::add_default_reason;
use crate::background;
use crate::connection::Connection;
use crate::net::{TcpListener, TcpStream};
use crate::tls::{self, ServerTls};

/// How long a client may take to send its first byte, and then again to send the HTTP preface.
const PREFACE_TIMEOUT: Duration = Duration::from_secs(10);
/// The same timeout during shutdown. Closing the connection sooner would look like a lost response to the client.
const SHUTDOWN_PREFACE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a client whose certificate is no longer trusted may take to finish its calls.
const DISTRUSTED_GRACE: Duration = Duration::from_secs(2);
/// During shutdown, how often a connection is checked until its preface has arrived.
const PREFACE_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The delay after a failed accept, for example when the process has run out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The largest headers of a client's HTTP/2 request. A JWT with hundreds of groups has tens of kilobytes.
const MAX_HEADERS_BYTES: u32 = 64 << 10;

/// Handles a request from a connection. Listeners call it through a pointer, so that the HTTP stack is compiled once
/// rather than for each listener.
pub type RequestHandler =
    Arc<dyn Fn(&ConnectionState, Request<RequestBody>) -> ResponseFuture + Send + Sync>;
/// A future that resolves to a response.
pub type ResponseFuture = BoxFuture<Response<Body>, Infallible>;

/// How a listener's connections are served.
pub struct ListenerOptions {
    /// The listening socket.
    pub tcp: TcpListener,
    /// `None` disables TLS.
    pub tls: Option<ServerTls>,
    /// The protocol.
    pub http: Builder<TokioExecutor>,
    /// Wraps a connection without TLS.
    pub plain: fn(TcpStream) -> Connection,
    /// The access policy; `None` for a listener that doesn't authenticate callers.
    pub door: Option<Rights>,
    /// The open connections, and their limit.
    pub connections: Arc<ConnectionLimiter>,
}

/// HTTP/2 only. Connections are pinged every `keepalive`, to detect dead clients.
pub fn http2_builder(
    window_bytes: u32,
    max_streams: u32,
    keepalive: Duration,
) -> Builder<TokioExecutor> {
    let mut http = Builder::new(TokioExecutor::new()).http2_only();
    configure_http2(&mut http, window_bytes, max_streams, keepalive);
    http
}

fn configure_http2(
    http: &mut Builder<TokioExecutor>,
    window_bytes: u32,
    max_streams: u32,
    keepalive: Duration,
) {
    http.http2()
        .timer(TokioTimer::new())
        .initial_stream_window_size(window_bytes)
        .initial_connection_window_size(window_bytes)
        .max_concurrent_streams(max_streams)
        .keep_alive_interval(Some(keepalive));
}

/// HTTP/2 for gRPC, and HTTP/1 for clients that don't use gRPC.
pub fn http_builder(
    window_bytes: u32,
    max_streams: u32,
    keepalive: Duration,
) -> Builder<TokioExecutor> {
    let mut http = Builder::new(TokioExecutor::new());
    configure_http2(&mut http, window_bytes, max_streams, keepalive);
    http.http2().max_header_list_size(MAX_HEADERS_BYTES);
    // Setting a timer enables the 30-second timeout for reading a request's head.
    http.http1().timer(TokioTimer::new());
    // Otherwise, each connection copies its responses into a buffer that no budget counts, and that never shrinks.
    http.http1().writev(true);
    http
}

/// Serves all connections until `stop` is true. Each connection then closes once its calls have finished, and holds its
/// receiver of `stop` until it has closed.
pub async fn serve(
    listener: ListenerOptions,
    handler: RequestHandler,
    mut stop: watch::Receiver<bool>,
) {
    let ListenerOptions {
        tcp,
        tls,
        http,
        plain,
        door: rights,
        connections,
    } = listener;
    background::spawn(connections.memory().clone().enforce());
    let door = Arc::new(ListenerShared {
        tls,
        http,
        plain,
        rights,
        failures: HandshakeFailures::new(connections.client_kind()),
    });
    let accept_failures = LogThrottle::default();
    loop {
        let accepted = tokio::select! {
            accepted = tcp.accept() => accepted,
            () = wait_for_stop(&mut stop) => match tcp.try_accept() {
                Err(error) if !is_client_disconnect(&error) => return,
                // The kernel accepted this connection before the shutdown, and closing the listener would reset it.
                accepted => accepted,
            },
        };
        match accepted {
            Ok((tcp, from)) => {
                // If all other connections are busy, this one is closed, and the client tries another node.
                if let Some(place) = connections.admit(Some(from.ip())) {
                    let connection = door
                        .clone()
                        .serve(tcp, place, handler.clone(), stop.clone());
                    background::spawn(connection);
                }
            }
            Err(error) if is_client_disconnect(&error) => {}
            // The disk watchdog has closed the listener, and the process is exiting.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                sleep(ACCEPT_RETRY_DELAY).await
            }
            Err(error) => {
                if let Some(untold) = accept_failures.check() {
                    let who = connections.client_kind();
                    tracing::warn!(who, %error, untold, "cannot accept a connection");
                }
                connections.evict_one();
                sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// Waits for the stop signal.
async fn wait_for_stop(stop: &mut watch::Receiver<bool>) {
    // An error means that the sender was dropped, which also counts as the stop signal.
    let _ = stop.wait_for(|stop| *stop).await;
}

/// Waits for the stop signal, and then for `time`.
async fn sleep_after_stop(stop: &mut watch::Receiver<bool>, time: Duration) {
    wait_for_stop(stop).await;
    sleep(time).await;
}

/// Whether an accept failed only because the client had already disconnected.
fn is_client_disconnect(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionReset, Interrupted};
    matches!(
        error.kind(),
        ConnectionAborted | ConnectionReset | Interrupted
    )
}

/// What all connections of a listener share.
struct ListenerShared {
    tls: Option<ServerTls>,
    http: Builder<TokioExecutor>,
    plain: fn(TcpStream) -> Connection,
    rights: Option<Rights>,
    failures: HandshakeFailures,
}

impl ListenerShared {
    async fn serve(
        self: Arc<Self>,
        tcp: TcpStream,
        place: ConnectionSlot,
        handler: RequestHandler,
        mut stop: watch::Receiver<bool>,
    ) {
        let conn = &place.conn;
        let opened = tokio::select! {
            opened = self.establish(tcp, conn) => opened,
            _ = conn.wait_for_eviction() => None,
            () = sleep_after_stop(&mut stop, SHUTDOWN_PREFACE_TIMEOUT) => None,
        };
        let Some((io, shown)) = opened else { return };
        let visitor = self.rights.map(|door| {
            let certificate = conn.certificate.get();
            let names = certificate
                .map(|shown| tls::subject_alt_names(shown))
                .unwrap_or_default();
            Arc::new(ClientInfo::new(conn.from, names, door))
        });
        let io = TokioIo::new(MonitoredConnection::new(io, conn.clone()));
        let of = conn.clone();
        let answer = service_fn(move |request| {
            handle_request(handler.clone(), of.clone(), visitor.clone(), request)
        });
        let mut http = pin!(self.http.serve_connection(io, answer));
        let mut greeting = pin!(sleep(PREFACE_TIMEOUT));
        let mut has_greeted = false;
        let (mut is_stopping, mut is_told) = (false, false);
        let mut distrusted = pin!(self.until_distrusted(shown));
        loop {
            // A graceful shutdown would reset a connection whose first bytes have not yet revealed its HTTP version.
            if is_stopping && !is_told && conn.has_received_preface() {
                is_told = true;
                http.as_mut().graceful_shutdown();
            }
            tokio::select! {
                ended = &mut http => {
                    if let Err(error) = ended {
                        tracing::debug!(%error, "connection failed");
                    }
                    return;
                }
                goodbye = conn.wait_for_eviction() => {
                    http.as_mut().graceful_shutdown();
                    // The connection is dropped if it exceeds the grace period.
                    let _ = timeout(goodbye, http).await;
                    return;
                }
                () = &mut distrusted => {
                    tracing::debug!("closing connection: the client certificate is no longer accepted");
                    http.as_mut().graceful_shutdown();
                    let _ = timeout(DISTRUSTED_GRACE, http).await;
                    return;
                }
                () = poll_fn(|cx| conn.answers.poll_evicted(cx)) => {
                    tracing::debug!("closing connection: the client is not reading its responses");
                    return;
                }
                () = &mut greeting, if !has_greeted => {
                    has_greeted = conn.has_received_preface();
                    if !has_greeted {
                        return;
                    }
                }
                () = wait_for_stop(&mut stop), if !is_stopping => {
                    is_stopping = true;
                    greeting.set(sleep(SHUTDOWN_PREFACE_TIMEOUT));
                }
                () = sleep(PREFACE_POLL_INTERVAL), if is_stopping && !is_told => {}
            }
        }
    }

    async fn until_distrusted(&self, shown: Vec<Vec<u8>>) {
        match &self.tls {
            Some(tls) => tls.until_distrusted(shown).await,
            None => pending().await,
        }
    }

    /// Establishes the connection once the client has sent a byte and, with TLS, completed the handshake. Also returns
    /// the client's certificates.
    async fn establish(
        &self,
        mut tcp: TcpStream,
        conn: &ConnectionState,
    ) -> Option<(Connection, Vec<Vec<u8>>)> {
        // Send small messages immediately. If this option can't be set, they are only delayed slightly.
        let _ = tcp.set_nodelay();
        // On a slow link, a ping would otherwise wait behind megabytes of responses.
        tcp.limit_unsent_bytes();
        // Until the first byte arrives, a connection costs nothing but its slot.
        let spoken = timeout(PREFACE_TIMEOUT, tcp.wait_for_first_byte()).await;
        if !matches!(spoken, Ok(Ok(true))) {
            return None;
        }
        conn.mark_first_byte();
        let Some(tls) = &self.tls else {
            return Some(((self.plain)(tcp), Vec::new()));
        };
        let from = tcp.peer_addr();
        match tls.accept(tcp).await {
            Ok(stream) => {
                let shown = stream.peer_certificates();
                if let Some(own) = shown.first() {
                    // This cannot fail: there is only one handshake, so the cell is empty.
                    let _ = conn.certificate.set(own.clone());
                }
                Some((Connection::Tls(stream), shown))
            }
            Err(error) => {
                self.failures.record(from.ok(), &error);
                None
            }
        }
    }
}

/// Handles a request. While messages exceed the memory budget, a connection with unread responses has to wait for its
/// next one.
async fn handle_request(
    handler: RequestHandler,
    conn: Arc<ConnectionState>,
    visitor: Option<Arc<ClientInfo>>,
    request: Request<Incoming>,
) -> Result<Response<ResponseBody>, Infallible> {
    let call = conn.begin_call();
    let (head, body) = request.into_parts();
    let body = MeteredBody::new(body, &head, conn.clone(), visitor.clone());
    let mut request = Request::from_parts(head, RequestBody::Coming(body));
    if let Some(visitor) = visitor {
        request.extensions_mut().insert(visitor);
    }
    let mut answered = handler(&conn, request);
    let answer = poll_fn(
        |cx| match conn.memory().should_block_response(&conn.answers, cx) {
            true => Poll::Pending,
            false => answered.as_mut().poll(cx),
        },
    );
    let mut response = answer.await?;
    add_default_reason(response.headers_mut());
    let deliveries = response.extensions_mut().remove::<Arc<Deliveries>>();
    if let Some(deliveries) = &deliveries {
        let (reservation, budget) = (Arc::clone(&conn.answers), deliveries.budget.clone());
        background::spawn(reservation.watch_deliveries(deliveries.unread(), budget));
    }
    Ok(response.map(|body| ResponseBody::new(body, call, deliveries)))
}
