//! Where an issuer publishes its keys (OpenID Connect Discovery 1.0), and their download.

use std::time::Duration;

use bytes::Bytes;
use corndogs_push::{Download, EndpointUrl};
use serde::Deserialize;

use crate::config::value::QuotedValue;
use crate::reload::{BYTE_ORDER_MARK, NamedFile};

/// The largest discovery document or key set.
const MAX_DOCUMENT_BYTES: usize = 1 << 20;
/// The time limit for each of the two requests.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// A URL's host appears in logs and incidents.
const MAX_URL_BYTES: usize = 1024;
const DOCUMENT_PATH: &str = "/.well-known/openid-configuration";

/// The settings of an `[[issuer]]` with `discover = true`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySource {
    /// The issuer's name.
    pub issuer: String,
    /// The URL of the key set, which makes the discovery document unnecessary.
    pub keys_url: Option<String>,
    /// The CAs to trust instead of the system's.
    pub ca: Option<NamedFile>,
    /// A file with the bearer token that the issuer requires.
    pub token_file: Option<NamedFile>,
}

#[derive(Deserialize)]
struct Document {
    issuer: String,
    jwks_uri: String,
}

impl KeySource {
    /// The URL that a download begins with, which only the access file determines.
    ///
    /// # Errors
    /// If it is invalid or insecure.
    pub fn first_url(&self) -> Result<EndpointUrl, String> {
        match &self.keys_url {
            Some(url) => secure_url(url, true).map_err(|why| format!("keys_url {why}")),
            None if self.issuer.contains(['?', '#']) => {
                Err("with discover, the name must be a URL without a query or fragment".to_owned())
            }
            None if self.issuer.ends_with(DOCUMENT_PATH) => Err(format!(
                "the name must be the JWTs' iss, without {DOCUMENT_PATH}"
            )),
            None => {
                let base = self.issuer.trim_end_matches('/');
                secure_url(&format!("{base}{DOCUMENT_PATH}"), true)
                    .map_err(|why| format!("with discover, the name {why}"))
            }
        }
    }

    /// Downloads the key set.
    ///
    /// # Errors
    /// The request that failed, and why.
    pub async fn download(&self) -> Result<Bytes, String> {
        let first = self.first_url()?;
        let mut url = first.clone();
        if self.keys_url.is_none() {
            let document = self.get(&first, true).await;
            let found = document.and_then(|text| self.keys_url_in(&text, &first));
            url = found.map_err(|why| format!("the discovery document at {first}: {why}"))?;
        }
        // Kubernetes names its API server by another address, which has a certificate from the same private CA.
        let sends_token = url.has_origin_of(&first) || self.ca.is_some() && url.uses_tls();
        let set = self.get(&url, sends_token).await;
        set.map_err(|why| format!("the key set at {url}: {why}"))
    }

    /// Checks a discovery document that came from `origin`, and returns its `jwks_uri`.
    ///
    /// # Errors
    /// If the document is malformed, belongs to another issuer, or names an insecure URL.
    pub fn keys_url_in(&self, text: &[u8], origin: &EndpointUrl) -> Result<EndpointUrl, String> {
        let text = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text);
        let document: Document = serde_json::from_slice(text)
            .map_err(|_| "it is not a JSON object with the strings issuer and jwks_uri")?;
        if document.issuer != self.issuer {
            let found = QuotedValue::new(&document.issuer);
            return Err(format!(
                "it names the issuer {found}; the name in the access file must be exactly the same"
            ));
        }
        let url = secure_url(&document.jwks_uri, !origin.uses_tls());
        let url = url.map_err(|why| format!("its jwks_uri {why}"))?;
        match url.is_loopback() && !origin.is_loopback() {
            true => Err("its jwks_uri is a loopback address; set keys_url instead".to_owned()),
            false => Ok(url),
        }
    }

    async fn get(&self, url: &EndpointUrl, sends_token: bool) -> Result<Bytes, String> {
        let download = Download {
            url: url.clone(),
            ca: self.ca.clone(),
            token_file: self.token_file.clone().filter(|_| sends_token),
            max_bytes: MAX_DOCUMENT_BYTES,
            timeout: DOWNLOAD_TIMEOUT,
        };
        download.run().await
    }
}

fn secure_url(text: &str, allows_plain_loopback: bool) -> Result<EndpointUrl, &'static str> {
    if text.len() > MAX_URL_BYTES {
        return Err("is too long");
    }
    let url = text.parse::<EndpointUrl>().ok();
    let url = url.filter(|url| url.uses_tls() || allows_plain_loopback && url.is_loopback());
    url.ok_or("must be an https:// URL without credentials; http:// is allowed only for an issuer on loopback")
}
