//! Calls that submit, claim, inspect and change tasks, and the worker stream.

mod arguments;
pub(super) mod batch;
pub(super) mod bulk;
mod cancel_notices;
pub(super) mod capabilities;
pub(super) mod celery;
mod claim_next;
pub(super) mod completions;
pub(super) mod finish_attempt;
pub(super) mod id_lookup;
pub(super) mod inspect;
mod json_text;
mod key_lookup;
pub(super) mod lifecycle;
pub(super) mod list;
pub(super) mod list_filter;
pub(super) mod logs;
mod overruns;
pub(super) mod rerun;
mod search_query;
mod search_term;
pub(super) mod steps;
pub(super) mod submit;
pub(super) mod submit_each;
mod wait_messages;
pub(super) mod work;
mod worker_identity;
