//! TLS for clients and between peers. Only this module uses rustls and ring.
//!
//! [`ServerTls`] accepts connections, [`ClientTls`] opens them, and [`PeerTls`] does both with mutual authentication:
//! each side must present a node certificate, or know the cluster's secret ([`secret`]). The files are loaded at
//! startup, when any problem with them is an error. After that, handshakes check them for changes, at most once per
//! second. Changed files are used from that handshake on; open connections are kept, unless their clients would now be
//! rejected. Files that are invalid, don't match each other, or contain an expired certificate are ignored: one warning
//! is logged, and the next check tries again.

mod client;
mod connector;
mod database;
mod files;
mod local_certificate;
mod peer;
mod pem;
pub mod secret;
pub mod secret_warnings;
mod server;
mod stream;
#[cfg(test)]
mod tests;
mod x509;

pub use client::{ClientTls, config_with_ca};
pub use connector::Connector;
pub use database::{DatabaseTlsFiles, TlsVersions, VerifyMode};
pub use files::{ClientFiles, NodeFiles, PeerFiles, ServerFiles};
pub use local_certificate::CA_CERTIFICATE_HINT;
pub use peer::PeerTls;
pub use pem::{check_certificate_file, check_key_file, crypto_provider};
pub use server::ServerTls;
pub use stream::{HANDSHAKE_TIMEOUT, TlsStream};
pub use x509::{is_valid_for_host, subject_alt_names};

/// Installs the same crypto provider for libraries that open their own TLS connections.
pub fn install_default_provider() {
    // Only the first call has an effect.
    _ = crypto_provider().as_ref().clone().install_default();
}
