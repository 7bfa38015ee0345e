//! Authentication and authorization errors.

use super::roles::Role;

/// The text of [`AccessDenied::KeysUnavailable`].
pub const KEYS_UNAVAILABLE: &str = "the signing keys of the JWT issuer are unavailable on this node, or don't include this JWT's key yet; nothing was done";

/// The reason why a call is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AccessDenied {
    /// The access file was deleted or emptied. Clients retry, because another node may have it.
    #[error(
        "this node's access file is missing or has no credentials, so it accepts no calls; nothing was done"
    )]
    NoRules,
    /// The operation requires a token. The dashboard matches the first four words in stored audit records.
    #[error(
        "this needs a token; authenticate with --token-file on the command line, or send the header `authorization: Bearer TOKEN`"
    )]
    NoToken,
    /// The `authorization` metadata contains no token that is listed in the access file.
    #[error("unknown token; check whether it was replaced or belongs to another cluster")]
    UnknownToken,
    /// The JWT was rejected.
    #[error("invalid JWT: {why}")]
    BadJwt {
        /// The reason.
        why: &'static str,
    },
    /// The node may lack the JWT's key only because it could not download the issuer's keys yet. Released clients match
    /// "nothing was done".
    #[error("{KEYS_UNAVAILABLE}")]
    KeysUnavailable,
    /// The JWT is valid, but its claims match no caller in the access file.
    #[error("permission denied: no caller in the access file matches the JWT claims of {subject}")]
    UnknownSubject {
        /// The subject of the JWT.
        subject: String,
    },
    /// Cluster changes and backups are served only at the admin address.
    #[error(
        "this operation is available only on the admin listener; connect to the --admin-listen address"
    )]
    OtherDoor,
    /// The caller has reached one of its limits on this node. Released clients match "its limit on this node".
    #[error("{what}: the caller has reached its limit on this node ({limit})")]
    TooMuch {
        /// The name of the limit in the access file.
        what: &'static str,
        /// The value of the limit.
        limit: usize,
    },
    /// The caller lacks a role.
    #[error("permission denied: {caller} requires the role {}{place}", format_roles(.any_of))]
    Role {
        /// The caller's name.
        caller: String,
        /// The roles that would allow the call.
        any_of: &'static [Role],
        /// The scope in which one of them is required.
        place: String,
    },
    /// A browser addresses this server by a host name that another site could also have.
    #[error(
        "untrusted host name, which another site could also use; open this server as localhost or by its IP address, or sign in with a token from its access file"
    )]
    OtherName,
}

fn format_roles(roles: &[Role]) -> String {
    let names: Vec<&str> = roles.iter().map(|role| role.name()).collect();
    names.join(" or ")
}
