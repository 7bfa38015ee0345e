//! HTTP/1.1 connections to the endpoint. Unlike hyper's own pool, this one can connect without sending a request, and
//! reveals whether a request used an old connection.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use corndogs_clock::{background, clock};
use corndogs_console::rpc_error::format_error_chain;
use corndogs_net::reload::NamedFile;
use corndogs_net::tls::{config_with_ca, crypto_provider};
use http_body_util::Full;
use hyper::Uri;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder, MaybeHttpsStream};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::Matcher;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tower_service::Service;

/// Covers the name lookup and the TLS handshake as well.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Older connections are not reused, so that new replicas and DNS changes receive traffic. This is also shorter than the
/// time after which gateways silently drop idle connections.
const MAX_AGE: Duration = Duration::from_secs(60);
/// Keeps a connection open through gateways during a slow request.
const TCP_KEEPALIVE: Duration = Duration::from_secs(30);
/// An endpoint that responded without reading the whole request may never make its connection ready again.
const READY_TIMEOUT: Duration = Duration::from_millis(100);

/// A connection, which is closed when dropped.
pub struct Connection {
    pub sender: SendRequest<Full<Bytes>>,
    opened_at: Duration,
    driver: JoinHandle<()>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

enum Connector {
    Plain(HttpConnector),
    Tls(HttpsConnector<HttpConnector>),
    Proxied(HttpsConnector<Tunnel<HttpConnector>>),
}

/// Holds at most as many connections as there were concurrent requests.
pub struct Pool {
    url: Uri,
    connector: Connector,
    idle: Mutex<Vec<Connection>>,
}

impl Pool {
    /// With `ca`, only its certificates are trusted instead of the system's.
    pub fn new(url: Uri, uses_proxy: bool, ca: Option<&NamedFile>) -> Result<Self, String> {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_keepalive(Some(TCP_KEEPALIVE));
        // The connector divides this among the host's addresses.
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let connector = if url.scheme_str() == Some("https") {
            let builder = HttpsConnectorBuilder::new();
            let builder = match ca {
                Some(ca) => {
                    builder.with_tls_config(config_with_ca(ca).map_err(|error| error.to_string())?)
                }
                None => builder
                    .with_provider_and_native_roots(crypto_provider())
                    .map_err(|error| {
                        format!(
                            "cannot load CA certificates: {error}; set SSL_CERT_FILE to a PEM file"
                        )
                    })?,
            };
            let builder = builder.https_only().enable_http1();
            match uses_proxy
                .then(|| tunnel(&url, &tcp))
                .transpose()?
                .flatten()
            {
                Some(tunnel) => Connector::Proxied(builder.wrap_connector(tunnel)),
                None => Connector::Tls(builder.wrap_connector(tcp)),
            }
        } else {
            Connector::Plain(tcp)
        };
        Ok(Self {
            url,
            connector,
            idle: Mutex::default(),
        })
    }

    /// Opens a new connection.
    pub async fn connect(&self) -> Result<Connection, String> {
        // Boxed, because the handshake's state would enlarge the future of every request.
        match timeout(CONNECT_TIMEOUT, Box::pin(self.handshake())).await {
            Ok(opened) => opened.map_err(|error| format_error_chain(&*error)),
            Err(_) => Err(format!("no connection within {CONNECT_TIMEOUT:?}")),
        }
    }

    async fn handshake(&self) -> Result<Connection, Box<dyn Error + Send + Sync>> {
        let url = self.url.clone();
        let stream = match &self.connector {
            Connector::Plain(tcp) => MaybeHttpsStream::Http(tcp.clone().call(url).await?),
            Connector::Tls(tls) => tls.clone().call(url).await?,
            Connector::Proxied(tls) => tls.clone().call(url).await?,
        };
        let (sender, driver) = http1::handshake(stream).await?;
        Ok(Connection {
            sender,
            opened_at: clock::monotonic(),
            // The request in progress receives the connection's errors.
            driver: background::spawn(async move { _ = driver.await }),
        })
    }

    /// Takes the most recently used connection that is still open.
    pub async fn take_idle(&self) -> Option<Connection> {
        loop {
            let mut connection = self.idle.lock().pop()?;
            if clock::monotonic() < connection.opened_at + MAX_AGE
                && let Ok(Ok(())) = timeout(READY_TIMEOUT, connection.sender.ready()).await
            {
                return Some(connection);
            }
        }
    }

    /// Keeps a connection whose response has been read completely.
    pub fn keep(&self, connection: Connection) {
        self.idle.lock().push(connection);
    }
}

/// The tunnel through the proxy that the environment specifies for an https URL, if there is one.
fn tunnel(url: &Uri, tcp: &HttpConnector) -> Result<Option<Tunnel<HttpConnector>>, String> {
    let variable = |name: &str| {
        let values = [name.to_owned(), name.to_lowercase()]
            .map(|name| std::env::var(name).unwrap_or_default());
        values
            .into_iter()
            .find(|value| !value.is_empty())
            .unwrap_or_default()
    };
    let through = |proxy: String| {
        let matcher = Matcher::builder().https(proxy).no(variable("NO_PROXY"));
        matcher.build_strict().map(|matcher| matcher.intercept(url))
    };
    // An invalid proxy doesn't matter for a host that is exempt from every proxy.
    if matches!(through("http://proxy.invalid".to_owned()), Ok(None)) {
        return Ok(None);
    }
    let invalid = "HTTPS_PROXY (or https_proxy) is not a valid URL; remove quotes and spaces, and percent-encode the user name and password";
    let Some(proxy) = through(variable("HTTPS_PROXY")).map_err(|_| invalid)? else {
        return Ok(None);
    };
    if proxy.uri().scheme_str() != Some("http") {
        return Err(
            "HTTPS_PROXY must be an http:// URL; the connection through it still uses TLS"
                .to_owned(),
        );
    }
    let tunnel = Tunnel::new(proxy.uri().clone(), tcp.clone());
    Ok(Some(match proxy.basic_auth() {
        Some(credentials) => tunnel.with_auth(credentials.clone()),
        None => tunnel,
    }))
}
