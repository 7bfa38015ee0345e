//! A client for submitting and processing Corndogs tasks.
//!
//! A [`Client`] knows all nodes of a cluster, and retries a call on the next node if it fails on one. Every write
//! carries an idempotency key, so it takes effect once however often it is retried. A leader failover therefore causes
//! a delay, not an error.
//!
//! A [`Worker`] claims tasks without polling and extends their leases while handlers run. When it shuts down, it
//! finishes or releases the tasks that it holds.
//!
//! The crate's README shows a complete worker. This example uses the client directly:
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
    reason = "requests gain fields over time, and the remaining fields keep their defaults"
)]

mod backoff;
mod claim;
mod client;
mod completion;
mod convert;
mod error;
mod event;
mod failure;
mod gateway;
mod json;
mod keyed_limits;
mod logging;
mod options;
mod outbox;
mod placeholder;
mod queue_settings;
mod reason;
mod results;
mod retry;
mod shared_keys;
mod shared_submits;
mod steps;
mod submit;
mod task;
mod task_context;
mod task_filter;
mod task_logs;
mod task_requests;
mod testing;
mod token;
mod update;
mod worker;

pub use backoff::RetryBackoff;
pub use claim::Claim;
pub use client::{Client, StateCounts};
pub use completion::Completion;
pub use error::Error;
pub use event::Event;
pub use failure::Failure;
pub use keyed_limits::{Limit, Limits};
pub use options::Options;
pub use outbox::Row;
pub use proto::IfPartFails;
pub use queue_settings::{QueueChange, StageChange};
pub use steps::{Awaited, Message, Receipt, TaskRef, Winner};
pub use submit::Submit;
pub use task::{Part, Progress, Run, Task};
pub use task_filter::{TaskFilter, TaskList};
pub use task_logs::{TaskLogWriter, TaskLogs, task_log_writer};
pub use testing::TestRun;
pub use tokio_util::sync::CancellationToken;
#[cfg(feature = "tls")]
pub use tonic::transport::{Certificate, ClientTlsConfig, Identity};
pub use update::Update;
pub use uuid::Uuid;
pub use worker::{BatchWorker, Job, Outcome, Summary, Worker, stop_signal};

/// The generated messages and service client, for calls that [`Client`] has no method for.
#[allow(
    missing_docs,
    clippy::too_many_lines,
    clippy::large_enum_variant,
    reason = "generated code"
)]
pub mod proto {
    tonic::include_proto!("corndogs.v1alpha1");
}

/// The README's worker must compile.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
