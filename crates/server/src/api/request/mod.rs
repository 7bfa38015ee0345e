//! Processing that applies to every request: authorization, idempotency, auditing and metrics.

pub(crate) mod audit;
pub(crate) mod authorization;
pub(crate) mod backend;
pub(super) mod call_runner;
pub(super) mod command_context;
pub(crate) mod deliveries;
pub(super) mod idempotency;
pub(super) mod origin;
pub(super) mod revocation;
