//! Errors of the database or the server that block all rows, as opposed to the rejection of one row.

use corndogs_console::CommandError;

/// A service that a relay or an import connects to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Peer {
    Postgres,
    Corndogs,
}

#[derive(Debug)]
pub struct PeerError {
    pub peer: Peer,
    /// The error message, which begins with the peer's address.
    pub why: String,
    /// Whether the error is permanent, like a wrong password: an operator must fix it, and retries won't help.
    pub is_lasting: bool,
    /// Whether the database could not process a value, in a row that it doesn't identify.
    pub is_data_error: bool,
}

impl From<PeerError> for CommandError {
    fn from(trouble: PeerError) -> Self {
        Self::Failed(trouble.why)
    }
}
