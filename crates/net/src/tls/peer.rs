//! Both sides of the connections between nodes.

use super::client::ClientTls;
use super::files::PeerFiles;
use super::server::ServerTls;
use crate::reload::FileError;

/// TLS for both directions between the nodes of a cluster. Either each side presents its node certificate and accepts
/// only certificates that the CA has signed, or both prove that they know the cluster's secret.
///
/// A certificate's subject alternative names must include the node's host as in `--members`. If
/// the certificate restricts its use, it must allow servers and clients.
#[derive(Clone)]
pub struct PeerTls {
    /// For incoming connections from peers.
    pub server: ServerTls,
    /// For connections to peers.
    pub client: ClientTls,
    /// Whether peers authenticate with certificates instead of a shared secret.
    pub has_certificates: bool,
}

impl PeerTls {
    /// Reads the files for both directions.
    ///
    /// # Errors
    /// If one can't be used; the error names the option and the file.
    pub fn load(files: &PeerFiles) -> Result<Self, FileError> {
        Ok(match files {
            PeerFiles::Certificate(files) => Self {
                server: ServerTls::load_for_peers(&files.to_server_files())?,
                client: ClientTls::load(&files.to_client_files())?,
                has_certificates: true,
            },
            PeerFiles::Secret(file) => Self {
                server: ServerTls::with_secret(file)?,
                client: ClientTls::with_secret(file)?,
                has_certificates: false,
            },
        })
    }
}
