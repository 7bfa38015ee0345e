//! Classifies and explains the errors of PostgreSQL, its driver and PgBouncer.

use std::fmt::{self, Display};
use std::time::Duration;

use corndogs_console::escape::escape_control;
use corndogs_console::rpc_error::format_error_chain;
use tokio_postgres::Error;
use tokio_postgres::error::SqlState;

use super::peer_error::{Peer, PeerError};

/// The SQLSTATE classes for passwords, database names, schema names, and tables and privileges.
const PERMANENT_CLASSES: [&str; 4] = ["28", "3D", "3F", "42"];
/// The SQLSTATE classes for values that are invalid or too large.
const DATA_CLASSES: [&str; 2] = ["22", "54"];
/// PgBouncer reports all errors as protocol violations.
const PERMANENT_POOLER_ERRORS: [&str; 8] = [
    "authentication failed",
    "no such database",
    "no such user",
    "does not exist",
    "login rejected",
    "SSL required",
    "unsupported startup parameter",
    "statement pooling mode",
];
/// The driver distinguishes kinds of errors only by their text.
const PERMANENT_DRIVER_ERRORS: [&str; 6] = [
    "certificate",
    "support TLS",
    "invalid configuration",
    "authentication",
    "HandshakeFailure",
    "ProtocolVersion",
];
const TLS_HINTS: [(&str, &str); 2] = [
    (
        "UnsupportedCertVersion",
        "only X.509 version 3 certificates can be verified; issue the certificate again with a subjectAltName extension (openssl x509 -req -extfile FILE)",
    ),
    (
        "HandshakeFailure",
        "the server needs a certificate with an RSA, ECDSA P-256, ECDSA P-384 or Ed25519 key (not P-521), and TLS 1.2 or later with ECDHE",
    ),
];

pub struct DatabaseError {
    pub why: String,
    pub is_lasting: bool,
    pub is_data_error: bool,
}

impl DatabaseError {
    pub fn transient(why: impl Display) -> Self {
        let mut why = why.to_string();
        if let Some((_, hint)) = TLS_HINTS.iter().find(|(sign, _)| why.contains(sign)) {
            why += &format!(": {hint}");
        }
        Self {
            why,
            is_lasting: false,
            is_data_error: false,
        }
    }

    pub fn permanent(why: impl Display) -> Self {
        Self {
            is_lasting: true,
            ..Self::transient(why)
        }
    }

    pub fn timed_out(limit: Duration) -> Self {
        Self::transient(format!("no response within {limit:?}"))
    }

    /// Combines the errors of several connection attempts.
    pub fn join(errors: Vec<Self>) -> Self {
        let is_lasting = errors.iter().any(|error| error.is_lasting);
        let mut reasons: Vec<_> = errors.into_iter().map(|error| error.why).collect();
        reasons.dedup();
        Self {
            why: reasons.join("; "),
            is_lasting,
            is_data_error: false,
        }
    }

    pub fn prefixed(self, source: impl Display) -> Self {
        Self {
            why: format!("{source}: {}", self.why),
            ..self
        }
    }

    pub fn into_peer_error(self, database: &str) -> PeerError {
        PeerError {
            peer: Peer::Postgres,
            why: format!("{database}: {self}"),
            is_lasting: self.is_lasting,
            is_data_error: self.is_data_error,
        }
    }
}

impl Display for DatabaseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&escape_control(&self.why))
    }
}

impl From<Error> for DatabaseError {
    fn from(error: Error) -> Self {
        let Some(rejection) = error.as_db_error() else {
            let why = format_error_chain(&error);
            let is_lasting = PERMANENT_DRIVER_ERRORS
                .iter()
                .any(|sign| why.contains(sign));
            return Self {
                is_lasting,
                ..Self::transient(why)
            };
        };
        let (code, why) = (rejection.code(), rejection.message().to_owned());
        let class = code.code().get(..2).unwrap_or_default();
        let is_lasting = match *code == SqlState::PROTOCOL_VIOLATION {
            true => PERMANENT_POOLER_ERRORS
                .iter()
                .any(|sign| why.contains(sign)),
            false => PERMANENT_CLASSES.contains(&class),
        };
        Self {
            why,
            is_lasting,
            is_data_error: DATA_CLASSES.contains(&class),
        }
    }
}

/// Whether a connection may have failed because it used TLS, or because it didn't. A wrong password doesn't count, so
/// that it isn't sent again unencrypted.
pub fn may_be_caused_by_tls(error: &Error) -> bool {
    let why = format_error_chain(error);
    let signs = [
        "TLS handshake",
        "fatal alert",
        "channel binding",
        "SSL required",
        "login rejected",
    ];
    error.code() == Some(&SqlState::INVALID_AUTHORIZATION_SPECIFICATION)
        && why.contains("pg_hba.conf")
        || signs.iter().any(|sign| why.contains(sign))
}
