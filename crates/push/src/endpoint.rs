//! One request for a task, from its headers to the end of the response.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use corndogs_clock::clock;
use corndogs_console::rpc_error::format_error_chain;
use corndogs_net::reload::{FileError, NamedFile, Reloadable};
use corndogs_protocol::proto::v1alpha1::Task;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::{CONTENT_LENGTH, HOST};
use hyper::{HeaderMap, Method, Request, Response};
use tokio::time::timeout;

use crate::headers::{self, Header};
use crate::pool::{Connection, Pool};
use crate::response::{self, Delivery, MAX_BODY_BYTES};
use crate::signature::SigningKeys;
use crate::url::EndpointUrl;

/// If a reused connection breaks this soon after a request, the endpoint probably closed it as idle while the request
/// was in transit.
const IDLE_CLOSE_WINDOW: Duration = Duration::from_secs(1);

/// The operator's settings for an endpoint.
pub struct EndpointSettings {
    /// Where requests are sent.
    pub url: EndpointUrl,
    /// Whether `HTTPS_PROXY` and `NO_PROXY` apply.
    pub uses_proxy: bool,
    /// Additional headers, which replace the defaults of the same name.
    pub headers: Vec<Header>,
    /// A file with further headers.
    pub header_file: Option<PathBuf>,
    /// A file with the signing keys.
    pub secret_file: Option<PathBuf>,
    /// The statuses that mean [`Delivery::Unavailable`].
    pub retry_on: Vec<u16>,
    /// The time limit from the start of a request to the end of its response.
    pub timeout: Duration,
}

/// An HTTP endpoint that receives tasks.
pub struct Endpoint {
    url: EndpointUrl,
    headers: HeaderMap,
    file_headers: Option<Arc<Reloadable<HeaderMap>>>,
    keys: Option<Arc<Reloadable<SigningKeys>>>,
    timeout: Duration,
    retry_on: Vec<u16>,
    pool: Pool,
}

impl Endpoint {
    /// Loads the files, but doesn't connect.
    ///
    /// # Errors
    /// If a file can't be used.
    pub fn new(settings: EndpointSettings) -> Result<Self, String> {
        let mut all = HeaderMap::with_capacity(16);
        all.insert(HOST, settings.url.host.clone());
        headers::insert(&mut all, "content-type", "application/json");
        headers::insert(
            &mut all,
            "user-agent",
            concat!("corndogs/", env!("CARGO_PKG_VERSION")),
        );
        let given = settings
            .headers
            .into_iter()
            .map(|Header(name, value)| (name, value));
        all.extend(given.collect::<HeaderMap>());
        Ok(Self {
            headers: all,
            file_headers: load("--header-file", settings.header_file, headers::parse_file)?,
            keys: load("--secret-file", settings.secret_file, SigningKeys::parse)?,
            timeout: settings.timeout,
            retry_on: settings.retry_on,
            pool: Pool::new(settings.url.absolute.clone(), settings.uses_proxy, None)?,
            url: settings.url,
        })
    }

    /// The endpoint's URL.
    pub fn url(&self) -> &EndpointUrl {
        &self.url
    }

    /// The files whose latest contents are invalid, so that an earlier version is in use.
    pub fn invalid_files(&self) -> Vec<PathBuf> {
        let keys = self.keys.iter().flat_map(|file| file.reload_failures());
        let headers = self
            .file_headers
            .iter()
            .flat_map(|file| file.reload_failures());
        keys.chain(headers)
            .filter_map(|(path, has_failed)| has_failed.then_some(path))
            .collect()
    }

    /// Opens and closes a connection, without sending a request.
    ///
    /// # Errors
    /// If the endpoint is unreachable.
    pub async fn probe(&self) -> Result<(), String> {
        self.connect().await.map(drop)
    }

    async fn connect(&self) -> Result<Connection, String> {
        let describe =
            |cause| response::truncate(format!("cannot connect to {}: {cause}", self.url));
        self.pool.connect().await.map_err(describe)
    }

    /// Posts a task. Dropping the future aborts the request.
    pub async fn deliver(&self, task: &Task) -> Delivery {
        let (connection, is_reused) = match self.pool.take_idle().await {
            Some(connection) => (connection, true),
            None => match self.connect().await {
                Ok(connection) => (connection, false),
                Err(message) => return Delivery::Unreachable(message),
            },
        };
        let message = match timeout(self.timeout, self.exchange(connection, is_reused, task)).await
        {
            Ok(Ok(delivery)) => return delivery,
            Ok(Err(error)) => format!("no complete HTTP response: {}", format_error_chain(&error)),
            Err(_) => format!(
                "the HTTP request exceeded its time limit of {:?}",
                self.timeout
            ),
        };
        Delivery::Failed {
            message: response::truncate(message),
            status: None,
        }
    }

    async fn exchange(
        &self,
        mut connection: Connection,
        is_reused: bool,
        task: &Task,
    ) -> hyper::Result<Delivery> {
        let request = self.request(task).await;
        let sent_at = clock::monotonic();
        let mut failure = match connection.sender.try_send_request(request).await {
            Ok(response) => return self.read(connection, response).await,
            Err(failure) => failure,
        };
        let was_sent = failure.take_message().is_none();
        let error = failure.into_error();
        if !is_reused || error.is_parse() || clock::monotonic() > sent_at + IDLE_CLOSE_WINDOW {
            return Err(error);
        }
        let mut connection = match self.connect().await {
            Ok(connection) => connection,
            // The attempt counts, or a task that crashes the endpoint would be retried indefinitely.
            Err(_) if was_sent => return Err(error),
            Err(message) => return Ok(Delivery::Unreachable(message)),
        };
        let response = connection
            .sender
            .send_request(self.request(task).await)
            .await?;
        self.read(connection, response).await
    }

    async fn request(&self, task: &Task) -> Request<Full<Bytes>> {
        let mut all = self.headers.clone();
        if let Some(file) = &self.file_headers {
            all.extend(HeaderMap::clone(&*file.current().await));
        }
        // hyper omits the length of an empty body, which some gateways reject with 411.
        all.insert(CONTENT_LENGTH, task.payload.len().into());
        headers::describe_task(&mut all, task);
        if let Some(keys) = &self.keys {
            let (keys, now_s) = (keys.current().await, now_s());
            headers::insert(&mut all, "webhook-id", &task.uuid);
            all.insert("webhook-timestamp", now_s.into());
            headers::insert(
                &mut all,
                "webhook-signature",
                &keys.sign(&task.uuid, now_s, &task.payload),
            );
        }
        let mut request = Request::new(Full::new(task.payload.clone()));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.url.target.clone();
        *request.headers_mut() = all;
        request
    }

    async fn read(
        &self,
        connection: Connection,
        response: Response<Incoming>,
    ) -> hyper::Result<Delivery> {
        let (head, mut frames) = response.into_parts();
        let mut body = Vec::new();
        // A streaming handler sends 200 before it has done its work, and stops if the connection closes.
        while head.status.is_success() || body.len() <= MAX_BODY_BYTES {
            match frames.frame().await {
                Some(Ok(_)) if body.len() > MAX_BODY_BYTES => {}
                Some(Ok(frame)) => body.extend_from_slice(&frame.into_data().unwrap_or_default()),
                Some(Err(error)) if head.status.is_success() => return Err(error),
                Some(Err(_)) => break,
                None => {
                    self.pool.keep(connection);
                    break;
                }
            }
        }
        Ok(response::classify(
            head.status,
            &head.headers,
            body,
            &self.retry_on,
            now_s(),
        ))
    }
}

fn now_s() -> i64 {
    clock::wall_ns() / 1_000_000_000
}

fn load<T: Send + Sync + 'static>(
    flag: &'static str,
    path: Option<PathBuf>,
    parse: fn(&[u8]) -> Result<T, String>,
) -> Result<Option<Arc<Reloadable<T>>>, String> {
    let Some(path) = path else { return Ok(None) };
    let file = NamedFile {
        origin: flag.to_owned(),
        path,
    };
    let loaded = Reloadable::load(flag, vec![file.clone()], move |contents| {
        parse(&contents.concat()).map_err(|reason| FileError::invalid(&file, reason))
    });
    loaded.map(Some).map_err(|error| error.to_string())
}
