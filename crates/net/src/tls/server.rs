//! The server side of TLS connections.

use std::future::pending;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use super::files::ServerFiles;
use super::local_certificate::LocalCertificate;
use super::stream::{ALPN, TlsStream, add_handshake_hint, with_handshake_timeout};
use super::{pem, secret, x509};
use crate::clock;
use crate::net::TcpStream;
use crate::reload::{FileError, NamedFile, Reloadable};

/// For clients without gRPC.
const HTTP1: &[u8] = b"http/1.1";
/// How often an open connection's certificate is rechecked. Jitter of up to the same duration is added, so that
/// connections don't all close at the same moment.
const TRUST_CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// How long a rejected client has to read the reason.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

/// Accepts TLS connections. Clones share the most recently loaded files.
#[derive(Clone)]
pub struct ServerTls {
    loaded: Arc<Reloadable<LoadedConfig>>,
}

/// The configuration built from the most recently loaded files.
#[derive(Default)]
struct LoadedConfig {
    /// `None` while the client CA is withdrawn, so that no client is accepted.
    config: Option<Arc<ServerConfig>>,
    /// The verifier for client certificates; `None` if clients are not authenticated.
    accepts: Option<Arc<dyn ClientCertVerifier>>,
    /// None without a certificate.
    shown: Option<LocalCertificate>,
    /// The earliest expiry of any certificate in the chain, in seconds since 1970.
    ends_s: Option<u64>,
    renewal_overdue_s: Option<u64>,
}

impl LoadedConfig {
    fn parse(files: &ServerFiles, contents: &[Vec<u8>]) -> Result<Self, FileError> {
        let (cert, key) = (&files.cert, &files.key);
        let [chain, secret, bundle @ ..] = contents else {
            return Err(FileError::invalid(cert, "some TLS files are missing"));
        };
        let certificates = pem::parse_certificates(cert, chain)?;
        let ca = files.client_ca.as_ref().zip(bundle.first());
        let accepts = ca
            .map(|(file, bundle)| client_verifier(file, bundle))
            .transpose()?;
        let config = build_config((cert, chain), (key, secret), accepts.clone())?;
        Ok(Self {
            config: Some(Arc::new(config)),
            accepts,
            ends_s: x509::chain_expiry_s(&certificates),
            renewal_overdue_s: x509::renewal_overdue_s(&certificates),
            shown: LocalCertificate::from_chain(cert, certificates),
        })
    }
}

impl ServerTls {
    /// Reads the files for serving clients. Deleting or emptying the client CA later rejects all clients.
    ///
    /// # Errors
    /// If one can't be used; the error names the option and the file.
    pub fn load(files: &ServerFiles) -> Result<Self, FileError> {
        Self::load_with(files, files.client_ca.clone())
    }

    /// Reads the files for serving peers. A deleted CA stays in use, because the cluster would lose its quorum.
    pub(super) fn load_for_peers(files: &ServerFiles) -> Result<Self, FileError> {
        Self::load_with(files, None)
    }

    fn load_with(files: &ServerFiles, revocable: Option<NamedFile>) -> Result<Self, FileError> {
        let all = [&files.cert, &files.key].into_iter();
        let all = all.chain(&files.client_ca).cloned().collect();
        let files = files.clone();
        let make = move |contents: &[Vec<u8>]| LoadedConfig::parse(&files, contents);
        let compare = |old: &LoadedConfig, new: &LoadedConfig| {
            LocalCertificate::check_replacement(&old.shown, &new.shown)
        };
        let revoke = move |error: &FileError| {
            let is_withdrawn = revocable.as_ref().is_some_and(|ca| error.withdraws(ca));
            is_withdrawn.then(LoadedConfig::default)
        };
        let (loaded, problem) =
            Reloadable::load_revocable("TLS files", all, make, compare, revoke)?;
        problem.map_or(Ok(()), Err)?;
        let first = loaded.cached();
        let shown = first.shown.as_ref();
        if let Some(error) = shown.and_then(LocalCertificate::validity_error) {
            tracing::warn!(%error, "clients and peers will reject this node until its certificate is renewed");
        }
        if let Some(error) = shown.and_then(LocalCertificate::ca_warning) {
            tracing::warn!(%error, "the corndogs CLI and other Rust clients will reject this node's certificate");
        }
        Ok(Self { loaded })
    }

    /// Creates a server for nodes that share the secret in this file.
    ///
    /// # Errors
    /// If the file can't be used.
    pub fn with_secret(file: &NamedFile) -> Result<Self, FileError> {
        let loaded = secret::load_reloadable(file, |file, text| {
            let (config, accepts) = secret::server_config(file, text)?;
            Ok(LoadedConfig {
                config: Some(Arc::new(config)),
                accepts: Some(accepts),
                shown: None,
                ends_s: None,
                renewal_overdue_s: None,
            })
        })?;
        Ok(Self { loaded })
    }

    /// Performs the handshake on an accepted connection, within [`super::HANDSHAKE_TIMEOUT`].
    ///
    /// # Errors
    /// If the client disconnects, violates the protocol, doesn't present a required certificate, or is too slow.
    pub async fn accept(&self, tcp: TcpStream) -> io::Result<TlsStream> {
        with_handshake_timeout(async {
            let config = self.loaded.current().await.config.clone();
            let withdrawn = || io::Error::other("the client CA file is missing or empty");
            let acceptor = TlsAcceptor::from(config.ok_or_else(withdrawn)?);
            match acceptor.accept(tcp).into_fallible().await {
                Ok(stream) => Ok(TlsStream::new(stream.into())),
                Err((error, tcp)) => {
                    linger(tcp).await;
                    Err(add_handshake_hint(error))
                }
            }
        })
        .await
    }

    /// Returns once a new connection with these client certificates would be rejected, because the client's certificate
    /// has expired or its issuer is no longer trusted.
    pub async fn until_distrusted(&self, shown: Vec<Vec<u8>>) {
        let shown: Vec<CertificateDer> = shown.into_iter().map(CertificateDer::from).collect();
        let Some((own, others)) = shown.split_first() else {
            return pending().await;
        };
        let ends_s = x509::chain_expiry_s(&shown);
        let mut checked = self.loaded.cached();
        loop {
            let more_ms = clock::random_u64() % TRUST_CHECK_INTERVAL.as_millis() as u64;
            sleep(TRUST_CHECK_INTERVAL + Duration::from_millis(more_ms)).await;
            let newest = self.loaded.current().await;
            let now = Duration::from_nanos(clock::wall_ns().max(0).unsigned_abs());
            let has_ended = ends_s.is_some_and(|end| now.as_secs() > end);
            if !has_ended && Arc::ptr_eq(&checked, &newest) {
                continue;
            }
            let now = UnixTime::since_unix_epoch(now);
            let accepts = newest.accepts.as_ref();
            let is_rejected =
                accepts.is_some_and(|by| by.verify_client_cert(own, others, now).is_err());
            if is_rejected || newest.config.is_none() {
                return;
            }
            checked = newest;
        }
    }

    /// The earliest expiry of the current certificate and its chain, in seconds since 1970; `None` without a
    /// certificate. Changed files are reloaded first, so that a renewed certificate is reported before any client
    /// connects.
    pub async fn certificate_expiry_s(&self) -> Option<u64> {
        self.loaded.current().await.ends_s
    }

    /// Like [`Self::certificate_expiry_s`], if the certificate should have been renewed by this time.
    pub async fn imminent_expiry_s(&self, now_s: u64) -> Option<u64> {
        let loaded = self.loaded.current().await;
        loaded
            .ends_s
            .filter(|_| loaded.renewal_overdue_s <= Some(now_s))
    }

    /// Each file, and whether its most recent reload failed. Changed files are reloaded first.
    pub async fn reload_failures(&self) -> Vec<(PathBuf, bool)> {
        self.loaded.current().await;
        self.loaded.reload_failures()
    }

    /// Reloads the files immediately, and logs the result. Blocks.
    pub fn reload(&self) {
        self.loaded.reload();
    }
}

/// Accepts clients whose certificates these CAs have signed.
fn client_verifier(
    file: &NamedFile,
    bundle: &[u8],
) -> Result<Arc<dyn ClientCertVerifier>, FileError> {
    let roots = pem::parse_roots(file, bundle)?;
    let verifier =
        WebPkiClientVerifier::builder_with_provider(roots, pem::crypto_provider()).build();
    verifier.map_err(|error| FileError::invalid(file, error.to_string()))
}

fn build_config(
    cert: (&NamedFile, &[u8]),
    key: (&NamedFile, &[u8]),
    accepts: Option<Arc<dyn ClientCertVerifier>>,
) -> Result<ServerConfig, FileError> {
    let identity = pem::parse_identity(cert, key)?;
    let unusable = |error: rustls::Error| FileError::invalid(cert.0, error.to_string());
    let builder = ServerConfig::builder_with_provider(pem::crypto_provider())
        .with_safe_default_protocol_versions()
        .map_err(unusable)?;
    let builder = match accepts {
        None => builder.with_no_client_auth(),
        Some(accepts) => builder.with_client_cert_verifier(accepts),
    };
    let mut config = builder.with_cert_resolver(identity);
    config.alpn_protocols = vec![ALPN.to_vec(), HTTP1.to_vec()];
    Ok(config)
}

/// Briefly drains the client's remaining bytes. Closing a socket with unread bytes sends a reset, which would overtake
/// the alert that tells the client why it was rejected.
async fn linger(mut tcp: TcpStream) {
    let drained = async {
        tcp.shutdown().await?;
        let mut rest = [0; 1024];
        while tcp.read(&mut rest).await? > 0 {}
        Ok::<_, io::Error>(())
    };
    // The connection is closed whether or not this succeeds.
    let _ = timeout(LINGER_TIMEOUT, drained).await;
}
