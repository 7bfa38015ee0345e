//! Authentication and authorization.
//!
//! A caller presents a token, a certificate or a JWT, and has roles on queues. The rules come from the `--access` file
//! ([`rules_file`]), which is reloaded when it changes. Without that file, every client has every permission,
//! so the server accepts only local clients unless `--insecure-clients` is set.

mod caller;
pub mod caller_limits;
mod client_info;
mod discovery;
mod error;
pub mod files;
#[cfg(test)]
mod fuzz;
mod guard;
mod issuer_entry;
pub mod jwt;
mod keys;
pub mod lockouts;
mod roles;
mod rules;
pub mod rules_file;
mod signatures;
#[cfg(test)]
mod tests;
pub mod token;

pub use caller::Caller;
pub use client_info::{
    AuthRequirement, ClientInfo, Fingerprint, HostCheck, ListenerPolicy, ResolvedCaller,
};
pub use error::{AccessDenied, KEYS_UNAVAILABLE};
pub use guard::AccessGuard;
pub use roles::{Role, RoleScope};
pub use rules::AccessRules;
