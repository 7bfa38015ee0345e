//! Client options: node addresses, timeouts and retries.

use std::fmt;
use std::net::Ipv6Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tonic::transport::{Channel, Endpoint};

use crate::token::Token;
use crate::{Error, Event};

/// The maximum retry duration. By default, the server deletes idempotency keys after ten minutes.
const MAX_RETRY_DURATION: Duration = Duration::from_secs(8 * 60);
/// How often an idle connection is pinged.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// How long to wait for the response to a ping before closing the connection.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The environment variable with the path of the token file.
const TOKEN_ENV_VAR: &str = "CORNDOGS_TOKEN_FILE";
/// The environment variable with the node addresses, separated by commas.
const ADDRESS_ENV_VAR: &str = "CORNDOGS_ADDRESS";
const DEFAULT_PORT: u16 = 5080;
/// The maximum number of node addresses per client.
const MAX_ADDRESSES: usize = 100;

/// The settings of a [`Client`](crate::Client), for cases where the defaults are not suitable.
#[derive(Debug, Clone)]
pub struct Options {
    pub(crate) addresses: Vec<String>,
    pub(crate) retry_for: Duration,
    pub(crate) call_timeout: Duration,
    pub(crate) first_backoff: Duration,
    pub(crate) longest_backoff: Duration,
    pub(crate) max_message: usize,
    pub(crate) starts_with_first_node: bool,
    token_file: Option<PathBuf>,
    #[cfg(feature = "tls")]
    tls: Option<tonic::transport::ClientTlsConfig>,
    callbacks: Callbacks,
}

type Observer = dyn Fn(Event<'_>) + Send + Sync;

#[derive(Clone, Default)]
struct Callbacks {
    connect: Option<Arc<dyn Fn(Endpoint) -> Channel + Send + Sync>>,
    on_event: Option<Arc<Observer>>,
}

impl fmt::Debug for Callbacks {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_struct("Callbacks").finish_non_exhaustive()
    }
}

impl Default for Options {
    /// Options for the nodes in the environment variable `CORNDOGS_ADDRESS`, or else for a node on this machine.
    fn default() -> Self {
        let named = std::env::var(ADDRESS_ENV_VAR).unwrap_or_default();
        match named.as_str() {
            "" => Self::new(["127.0.0.1"]),
            named => Self::new(named.split(',').map(str::trim)),
        }
    }
}

/// Appends the default port to an address that has none.
fn with_default_port(address: String) -> String {
    if address.parse::<Ipv6Addr>().is_ok() {
        return format!("[{address}]:{DEFAULT_PORT}");
    }
    let host = address.rfind(']').map_or(0, |end| end + 1);
    match address.is_empty() || address.contains("://") || address[host..].contains(':') {
        true => address,
        false => format!("{address}:{DEFAULT_PORT}"),
    }
}

impl Options {
    /// Options for the nodes at these addresses: `HOST:PORT`, `HOST` with the port 5080, or an `http` or `https` URL.
    pub fn new<A: Into<String>>(addresses: impl IntoIterator<Item = A>) -> Self {
        Self {
            addresses: addresses
                .into_iter()
                .map(|address| with_default_port(address.into()))
                .collect(),
            retry_for: Duration::from_secs(30),
            call_timeout: Duration::from_secs(5),
            first_backoff: Duration::from_millis(20),
            longest_backoff: Duration::from_secs(1),
            max_message: 16 << 20,
            starts_with_first_node: false,
            token_file: None,
            #[cfg(feature = "tls")]
            tls: None,
            callbacks: Callbacks::default(),
        }
    }

    /// How long a call is retried before it fails with [`Error::Unavailable`]. The default is 30 s, and the maximum is
    /// 8 min. A claim's wait time is added to it.
    #[must_use]
    pub fn retry_for(mut self, total: Duration) -> Self {
        self.retry_for = total;
        self
    }

    /// The timeout of one try, after which the next node is tried. The default is 5 s. A try uses at most a third of
    /// [`Self::retry_for`]. A claim's wait time is added to it.
    #[must_use]
    pub fn call_timeout(mut self, timeout: Duration) -> Self {
        self.call_timeout = timeout;
        self
    }

    /// The delay between tries. It is a random fraction of a bound that starts at `first` (20 ms by default) and
    /// doubles with each try, up to `longest` (1 s by default).
    #[must_use]
    pub fn backoff(mut self, first: Duration, longest: Duration) -> Self {
        self.first_backoff = first;
        self.longest_backoff = longest;
        self
    }

    /// The largest response that is accepted, in bytes: 16 MiB by default, like the server's limit.
    #[must_use]
    pub fn max_message(mut self, bytes: usize) -> Self {
        self.max_message = bytes;
        self
    }

    /// The file that contains the token, for servers that require authentication. The default is the file in the
    /// environment variable `CORNDOGS_TOKEN_FILE`. The file is reloaded when it changes.
    #[must_use]
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.token_file = Some(path.into());
        self
    }

    /// The TLS configuration for addresses that start with `https://`: the trusted certificates, and the client
    /// certificate.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn tls(mut self, config: tonic::transport::ClientTlsConfig) -> Self {
        self.tls = Some(config);
        self
    }

    /// Opens each connection with this function, for example with [`Endpoint::connect_with_connector_lazy`] and a
    /// connector that reloads certificates. The function is also responsible for the TLS of `https://` addresses.
    #[must_use]
    pub fn connect_with(
        mut self,
        connect: impl Fn(Endpoint) -> Channel + Send + Sync + 'static,
    ) -> Self {
        self.callbacks.connect = Some(Arc::new(connect));
        self
    }

    /// Starts with the first address. By default, a client starts with a random one, which spreads the load.
    #[must_use]
    pub fn start_with_first_node(mut self) -> Self {
        self.starts_with_first_node = true;
        self
    }

    /// Calls this function for each [`Event`] of the client and its workers, in addition to logging with `tracing`. It
    /// must not block, because it also runs on the thread that sends a worker's heartbeats.
    #[must_use]
    pub fn on_event(mut self, observer: impl Fn(Event<'_>) + Send + Sync + 'static) -> Self {
        self.callbacks.on_event = Some(Arc::new(observer));
        self
    }

    pub(crate) fn emit(&self, event: Event<'_>) {
        if let Some(observer) = &self.callbacks.on_event {
            observer(event);
        }
    }

    /// Returns a channel that connects on first use.
    pub(crate) fn open(&self, endpoint: &Endpoint) -> Channel {
        match &self.callbacks.connect {
            Some(connect) => connect(endpoint.clone()),
            None => endpoint.connect_lazy(),
        }
    }

    /// The timeout of one try, which leaves time for tries on other nodes.
    pub(crate) fn try_timeout(&self) -> Duration {
        self.call_timeout.min(self.retry_for / 3)
    }

    /// Returns the endpoint of each node, and the token to send with calls.
    ///
    /// # Errors
    /// As [`Self::build`].
    pub(crate) fn connections(&self) -> Result<(Vec<Endpoint>, Token), Error> {
        let wrong = |what: &str| Err(Error::Options(what.to_owned()));
        if !(1..=MAX_ADDRESSES).contains(&self.addresses.len()) {
            return wrong("addresses: 1 to 100 are required");
        }
        if self.retry_for > MAX_RETRY_DURATION {
            return wrong(
                "retry_for: must be at most 8 min, so that retries end before idempotency keys expire",
            );
        }
        if self.call_timeout.is_zero() || self.call_timeout > MAX_RETRY_DURATION {
            return wrong("call_timeout: must be greater than zero and at most 8 min");
        }
        let endpoints = self.addresses.iter().map(|address| self.endpoint(address));
        let endpoints = endpoints.collect::<Result<Vec<Endpoint>, Error>>()?;
        let variable = || std::env::var_os(TOKEN_ENV_VAR).filter(|path| !path.is_empty());
        let token_file = self.token_file.clone();
        let token = match token_file.or_else(|| variable().map(PathBuf::from)) {
            Some(path) => Token::from_file(&path)?,
            None => Token::default(),
        };
        Ok((endpoints, token))
    }

    /// The address of a node, for messages.
    pub(crate) fn address(&self, number: usize) -> &str {
        self.addresses.get(number).map_or("", String::as_str)
    }

    fn endpoint(&self, address: &str) -> Result<Endpoint, Error> {
        let unusable =
            |why: &dyn fmt::Display| Error::Options(format!("invalid address {address:?}: {why}"));
        let uri = match address.contains("://") {
            true => address.to_owned(),
            false => format!("http://{address}"),
        };
        let needs_tls = uri.starts_with("https://") && self.callbacks.connect.is_none();
        if needs_tls && cfg!(not(feature = "tls")) {
            return Err(unusable(&"the crate's feature `tls` is not enabled"));
        }
        let endpoint = Endpoint::from_shared(uri).map_err(|error| unusable(&error))?;
        let uri = endpoint.uri();
        if !matches!(uri.scheme_str(), Some("http" | "https")) {
            return Err(unusable(&"its scheme must be http or https"));
        }
        let is_bare_host = uri
            .authority()
            .is_some_and(|all| all.as_str() == all.host());
        if uri.port_u16().is_none() && !is_bare_host {
            return Err(unusable(&"its port is invalid"));
        }
        // For other user agents, the server omits payloads to stay below gRPC's default limit.
        let endpoint = endpoint
            .user_agent(concat!("corndogs-rust/", env!("CARGO_PKG_VERSION")))
            .map_err(|error| unusable(&error))?
            .connect_timeout(self.call_timeout)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .keep_alive_while_idle(true);
        #[cfg(feature = "tls")]
        if self.callbacks.connect.is_none() && endpoint.uri().scheme_str() == Some("https") {
            let Some(tls) = &self.tls else {
                return Err(unusable(&"it requires `Options::tls`"));
            };
            let endpoint = endpoint.tls_config(tls.clone());
            return endpoint.map_err(|error| unusable(&error));
        }
        Ok(endpoint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_cant_be_used_is_named() {
        let fault = |options: Options| options.build().err().map(|error| error.to_string());
        assert_eq!(
            fault(Options::new(["a:1", "http://a", "http://[::1]:5080"])),
            None
        );
        for (address, why) in [
            ("a:b", "port"),
            ("ftp://a:1", "scheme"),
            ("a b:1", "a b:1"),
            ("", "\"\""),
        ] {
            let fault = fault(Options::new([address])).unwrap();
            assert!(fault.contains(why), "{address:?}: {fault}");
        }
        assert!(
            fault(Options::new::<String>([]))
                .unwrap()
                .contains("addresses")
        );
        let long = Options::new(["a:1"]).retry_for(Duration::from_secs(481));
        assert!(fault(long).unwrap().contains("retry_for"));
        let tokenless = Options::new(["a:1"]).token_file("/nowhere/token");
        assert!(fault(tokenless).unwrap().contains("/nowhere/token"));
        let short = Options::new(["a:1"]).call_timeout(Duration::ZERO);
        assert!(fault(short).unwrap().contains("call_timeout"));
    }

    #[test]
    fn the_port_may_be_left_out() {
        let given = ["a", "a:1", "::1", "[::1]", "[::1]:1", "http://a:1"];
        let wanted = [
            "a:5080",
            "a:1",
            "[::1]:5080",
            "[::1]:5080",
            "[::1]:1",
            "http://a:1",
        ];
        assert_eq!(Options::new(given).addresses, wanted);
    }

    #[tokio::test]
    async fn tls_is_not_dropped_silently() {
        let error = Options::new(["https://a:1"]).build().err().unwrap();
        assert!(error.to_string().contains("tls"), "{error}");
    }
}
