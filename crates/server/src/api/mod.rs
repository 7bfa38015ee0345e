//! The public gRPC services. Each call validates its request, translates it, passes it to the node and builds the
//! response. `routes` lists all calls.

mod admin;
pub(crate) mod connect;
pub mod convert;
pub(crate) mod grpc_router;
pub mod monitoring;
pub mod queues;
mod raw_codec;
mod records;
pub(crate) mod request;
pub(crate) mod routes;
mod tasks;
mod unary_framing;
pub mod wire;
mod workflows;

#[cfg(test)]
mod fuzz;
