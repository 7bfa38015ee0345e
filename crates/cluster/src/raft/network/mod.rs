//! The peer protocol: the messages between nodes, and their client and server.

mod blobs;
mod commit_notices;
mod dialer;
pub mod forward;
pub mod gate;
pub mod handler;
pub mod handshake;
mod headers;
pub mod host;
pub mod peers;
mod raft_client;
pub mod service;
mod snapshot_fetch;
pub mod snapshot_receiver;
mod snapshot_sender;
pub mod state_hashes;
pub mod survey;
pub mod wait_stream;
mod wire;
pub mod withdrawal;

pub use raft_client::PeerNetwork;

#[cfg(test)]
mod fuzz;
