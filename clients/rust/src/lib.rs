//! Submits tasks to [Corndogs](https://github.com/catalystcommunity/corndogs), and works on them.
//!
//! A [`Client`] knows all nodes of a cluster. A call that fails on one node is tried again on the next. Every call that
//! changes something carries an idempotency key: it is done once, however often it is tried. So the death of a leader is a
//! pause, not an error.
//!
//! A [`Worker`] claims tasks without polling, extends their leases while handlers run, and finishes or gives back the tasks
//! that it holds before it stops.
//!
//! The crate's README shows a whole worker. Without a worker, it looks like this:
//!
//! ```no_run
//! use corndogs_client::{Claim, Client, Error};
//!
//! async fn by_hand(client: &Client) -> Result<(), Error> {
//!     let task = client.submit("mail", &"hello").priority(5).send().await?;
//!     println!("submitted {}", task.uuid);
//!     while let Some(task) = client.claim(Claim::of("mail")).await? {
//!         println!("{}", task.json::<String>()?);
//!         client.complete(&task).await?;
//!     }
//!     Ok(())
//! }
//! ```

#![allow(
    clippy::needless_update,
    reason = "requests grow: the rest of their fields keep their defaults"
)]

mod backoff;
mod claim;
mod client;
mod completion;
mod convert;
mod error;
mod failure;
mod held;
mod limits;
mod log_limit;
mod options;
mod outage;
mod queue;
mod results;
mod retry;
mod row;
mod submit;
mod task;
mod token;
mod trace;
mod update;
mod worker;

pub use backoff::RetryBackoff;
pub use claim::Claim;
pub use client::{Client, StateCounts};
pub use completion::Completion;
pub use error::Error;
pub use failure::Failure;
pub use limits::{Limit, Limits};
pub use options::Options;
pub use proto::IfPartFails;
pub use queue::QueueChange;
pub use row::Row;
pub use submit::Submit;
pub use task::{Part, Progress, Run, Task};
pub use tokio_util::sync::CancellationToken;
#[cfg(feature = "tls")]
pub use tonic::transport::{Certificate, ClientTlsConfig, Identity};
pub use update::Update;
pub use uuid::Uuid;
pub use worker::{Job, Outcome, Summary, Worker, stop_signal};

/// The generated messages and service client, for calls that [`Client`] has no method for.
#[allow(
    missing_docs,
    clippy::too_many_lines,
    clippy::large_enum_variant,
    reason = "generated code is as it is"
)]
pub mod proto {
    tonic::include_proto!("corndogs.v1alpha1");
}

/// The README's worker must compile.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
