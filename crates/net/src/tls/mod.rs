//! TLS for clients and between peers. Only this module uses rustls and ring.
//!
//! [`ServerTls`] accepts connections, [`ClientTls`] makes them, and [`PeerTls`] does both, where
//! each side must show a node's certificate, or know the cluster's secret ([`secret`]). The files are
//! loaded at the start, where any fault in them is an error. Later, a handshake checks them again, at most once a second. Changed files are used
//! from that handshake on; open connections stay, unless their clients would now be refused. Files that are broken, or don't
//! belong together, or hold a certificate that has ended, change nothing: one warning says so, and the next check tries again.

mod client;
mod connector;
mod database;
mod files;
mod names;
mod peer;
mod pem;
pub mod secret;
pub mod secret_slips;
mod server;
mod shown;
mod stream;
#[cfg(test)]
mod tests;

pub use client::ClientTls;
pub use connector::Connector;
pub use database::{DatabaseFiles, ServerCheck};
pub use files::{ClientFiles, NodeFiles, PeerFiles, ServerFiles};
pub use names::{is_for, names};
pub use peer::PeerTls;
pub use pem::provider;
pub use server::ServerTls;
pub use shown::CA_ADVICE;
pub use stream::{HANDSHAKE_TIMEOUT, TlsStream};

/// Lets libraries that make TLS connections of their own use the same crypto provider.
pub fn provide() {
    // Only the first call has an effect.
    _ = rustls::crypto::ring::default_provider().install_default();
}
