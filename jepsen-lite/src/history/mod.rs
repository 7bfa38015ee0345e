//! The history of client requests and responses.

mod event;
mod handler;
mod limit;
mod messages;
mod operation;
pub mod payload;
mod steps;

pub use event::{Event, EventKind, read, to_events};
pub use handler::Handler;
pub use limit::{AttemptReport, Limit, LimitUsage, Units};
pub use messages::{
    Claim, ClusterView, NodeView, ObservedTask, OperationKind, Request, Response, RoundPhase,
    TaskSpec, Totals, WorkerOperation,
};
pub use operation::{NOT_RETURNED, Operation, Outcome};
pub use steps::{ObservedStep, StepCall, StepRequest, StepResponse, StepTask, Suspension};
