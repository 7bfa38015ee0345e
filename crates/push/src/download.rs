//! The download of a small JSON document. Redirects are not followed.

use std::time::Duration;

use bytes::Bytes;
use corndogs_clock::blocking;
use corndogs_console::rpc_error::format_error_chain;
use corndogs_net::reload::{NamedFile, content_lines};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::header::{ACCEPT, AUTHORIZATION, HOST, HeaderValue, USER_AGENT};
use hyper::{Request, StatusCode};
use tokio::time::timeout;

use crate::pool::Pool;
use crate::url::EndpointUrl;

/// A GET request. Its files are read again for each download, because Kubernetes rotates them.
#[derive(Clone)]
pub struct Download {
    /// The document's URL.
    pub url: EndpointUrl,
    /// The CAs to trust instead of the system's.
    pub ca: Option<NamedFile>,
    /// A file with a bearer token.
    pub token_file: Option<NamedFile>,
    /// The largest acceptable document.
    pub max_bytes: usize,
    /// The time limit from the name lookup to the end of the response.
    pub timeout: Duration,
}

impl Download {
    /// Returns the document.
    ///
    /// # Errors
    /// Unless the server responds with status 200 within the limits. The text never quotes the response.
    pub async fn run(self) -> Result<Bytes, String> {
        let limit = self.timeout;
        let downloaded = timeout(limit, self.exchange()).await;
        downloaded.unwrap_or_else(|_| Err(format!("no complete response within {limit:?}")))
    }

    async fn exchange(self) -> Result<Bytes, String> {
        let max_bytes = self.max_bytes;
        let prepared = blocking::run(move || self.prepare()).await;
        let (pool, request) = prepared.map_err(|error| error.to_string())??;
        let mut connection = pool.connect().await?;
        let response = connection.sender.send_request(request).await;
        let response = response.map_err(|error| format_error_chain(&error))?;
        check_status(response.status())?;
        match Limited::new(response.into_body(), max_bytes)
            .collect()
            .await
        {
            Ok(body) => Ok(body.to_bytes()),
            Err(error) if error.is::<LengthLimitError>() => {
                Err(format!("the response is larger than {max_bytes} bytes"))
            }
            Err(error) => Err(format_error_chain(&*error)),
        }
    }

    fn prepare(self) -> Result<(Pool, Request<Full<Bytes>>), String> {
        let uses_proxy = !self.url.is_loopback();
        let pool = Pool::new(self.url.absolute, uses_proxy, self.ca.as_ref())?;
        let mut request = Request::get(self.url.target)
            .header(HOST, self.url.host)
            .header(ACCEPT, "application/json, application/jwk-set+json")
            .header(USER_AGENT, concat!("corndogs/", env!("CARGO_PKG_VERSION")));
        if let Some(file) = &self.token_file {
            request = request.header(AUTHORIZATION, read_bearer(file)?);
        }
        let request = request.body(Full::default());
        Ok((pool, request.map_err(|error| error.to_string())?))
    }
}

fn read_bearer(file: &NamedFile) -> Result<HeaderValue, String> {
    let text = file.read().map_err(|error| error.to_string())?;
    let invalid = || format!("{file}: must contain exactly one token");
    let [token] = content_lines(&text).collect::<Vec<_>>()[..] else {
        return Err(invalid());
    };
    let mut value =
        HeaderValue::from_bytes(&[b"Bearer ", token].concat()).map_err(|_| invalid())?;
    value.set_sensitive(true);
    Ok(value)
}

fn check_status(status: StatusCode) -> Result<(), String> {
    let hint = match status {
        StatusCode::OK => return Ok(()),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            "; the server may require a valid token_file"
        }
        _ if status.is_redirection() => "; redirects are not followed",
        _ => "",
    };
    Err(format!("HTTP status {}{hint}", status.as_u16()))
}
