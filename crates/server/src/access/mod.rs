//! Authentication and authorization.
//!
//! A caller presents a token, a certificate or a JWT, and has roles on queues. The rules come from the `--access` file
//! ([`rules_file`]), which is reloaded when it changes. Without that file, local clients have every permission, and
//! remote clients may submit tasks and work on them.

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
pub use client_info::{AuthRequirement, ClientInfo, Fingerprint, ListenerPolicy, ResolvedCaller};
pub use error::{AccessDenied, KEYS_UNAVAILABLE};
pub use guard::AccessGuard;
pub use roles::{Role, RoleScope};
pub use rules::AccessRules;
