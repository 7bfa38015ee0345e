//! Commands that submit, claim, change and finish tasks.

pub(super) mod bulk;
mod bulk_requeue;
pub(super) mod cancel;
pub(crate) mod claim;
pub(super) mod claim_next;
pub(super) mod claim_obstacles;
pub(super) mod claim_tasks;
pub(super) mod complete;
pub(super) mod complete_tasks;
pub(super) mod effects;
pub(super) mod extend;
pub(super) mod fail;
mod moves;
mod open_waits;
pub(super) mod release;
mod reschedule;
pub(super) mod send_message;
pub(super) mod submit;
pub(super) mod submit_planner;
pub(super) mod submit_tasks;
mod successors;
pub(super) mod suspend;
pub(super) mod take_over;
pub(super) mod unreceived_claims;
pub(super) mod update;
