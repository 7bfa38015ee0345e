//! The client side of TLS connections.

use std::io;
use std::sync::Arc;

use rustls::ClientConfig;
use tokio_rustls::TlsConnector;

use super::files::ClientFiles;
use super::local_certificate::LocalCertificate;
use super::stream::{ALPN, TlsStream, add_handshake_hint, with_handshake_timeout};
use super::x509::parse_server_name;
use super::{pem, secret};
use crate::net::TcpStream;
use crate::reload::{FileError, NamedFile, Reloadable};

/// Opens TLS connections. Clones share the most recently loaded files.
#[derive(Clone)]
pub struct ClientTls {
    loaded: Arc<Reloadable<LoadedConfig>>,
}

/// The configuration built from the most recently loaded files.
struct LoadedConfig {
    config: Arc<ClientConfig>,
    /// None without a certificate.
    shown: Option<LocalCertificate>,
}

impl ClientTls {
    /// Reads the files.
    ///
    /// # Errors
    /// If one can't be used; the error names the option and the file.
    pub fn load(files: &ClientFiles) -> Result<Self, FileError> {
        let files = files.clone();
        let identity = files.identity.iter().flat_map(|(cert, key)| [cert, key]);
        let all: Vec<NamedFile> = [&files.ca].into_iter().chain(identity).cloned().collect();
        let make = move |contents: &[Vec<u8>]| {
            let shown = match (&files.identity, contents) {
                (Some((cert, _)), [_, chain, ..]) => {
                    LocalCertificate::from_chain(cert, pem::parse_certificates(cert, chain)?)
                }
                _ => None,
            };
            let config = Arc::new(build_config(&files, contents)?);
            Ok(LoadedConfig { config, shown })
        };
        let compare = |old: &LoadedConfig, new: &LoadedConfig| {
            LocalCertificate::check_replacement(&old.shown, &new.shown)
        };
        let loaded = Reloadable::load_with_validator("TLS files", all, make, compare)?;
        let shown = &loaded.cached().shown;
        if let Some(error) = shown.as_ref().and_then(LocalCertificate::client_auth_error) {
            tracing::warn!(%error, "servers that require a client certificate will reject this certificate");
        }
        Ok(Self { loaded })
    }

    /// Creates a client for nodes that share the secret in this file, regardless of their host names.
    ///
    /// # Errors
    /// If the file can't be used.
    pub fn with_secret(file: &NamedFile) -> Result<Self, FileError> {
        let loaded = secret::load_reloadable(file, |file, text| {
            Ok(LoadedConfig {
                config: Arc::new(secret::client_config(file, text)?),
                shown: None,
            })
        })?;
        Ok(Self { loaded })
    }

    /// Performs the handshake on a connection to `host`, within [`super::HANDSHAKE_TIMEOUT`]. The host is a name or an
    /// IP address (optionally in brackets), and must be among the subject alternative names of the server's
    /// certificate.
    ///
    /// With TLS 1.3, a server that rejects the client's certificate, or the lack of one, reports that only after this
    /// has returned. The first read then fails.
    ///
    /// # Errors
    /// If `host` is malformed, or the server disconnects, violates the protocol, presents an invalid certificate, or is
    /// too slow.
    pub async fn connect(&self, host: &str, tcp: TcpStream) -> io::Result<TlsStream> {
        let name = parse_server_name(host)?;
        with_handshake_timeout(async {
            let connector = TlsConnector::from(self.loaded.current().await.config.clone());
            let stream = connector
                .connect(name, tcp)
                .await
                .map_err(add_handshake_hint)?;
            Ok(TlsStream::new(stream.into()))
        })
        .await
    }

    /// Reloads the files immediately, and logs the result. Blocks.
    pub fn reload(&self) {
        self.loaded.reload();
    }
}

/// The configuration of an HTTPS client that trusts only the CAs in this file. Blocks.
///
/// # Errors
/// If the file can't be used.
pub fn config_with_ca(ca: &NamedFile) -> Result<ClientConfig, FileError> {
    let files = ClientFiles {
        ca: ca.clone(),
        identity: None,
    };
    let mut config = build_config(&files, &[ca.read()?])?;
    config.alpn_protocols.clear();
    Ok(config)
}

fn build_config(files: &ClientFiles, contents: &[Vec<u8>]) -> Result<ClientConfig, FileError> {
    let unusable =
        |reason: &dyn std::fmt::Display| FileError::invalid(&files.ca, reason.to_string());
    let incomplete = || unusable(&"some TLS files are missing");
    let [bundle, identity @ ..] = contents else {
        return Err(incomplete());
    };
    let builder = ClientConfig::builder_with_provider(pem::crypto_provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| unusable(&error))?
        .with_root_certificates(pem::parse_roots(&files.ca, bundle)?);
    let mut config = match (&files.identity, identity) {
        (None, _) => builder.with_no_client_auth(),
        (Some((cert, key)), [chain, secret]) => {
            builder.with_client_cert_resolver(pem::parse_identity((cert, chain), (key, secret))?)
        }
        _ => return Err(incomplete()),
    };
    config.alpn_protocols = vec![ALPN.to_vec()];
    Ok(config)
}
