//! Incidents at the size limit of records.

use crate::api::convert::formatting::{format_count, quote};
use crate::api::monitoring::archive_status::format_bytes;
use crate::node::{Node, NodeError};
use crate::proto::durable::RecordEviction;
use crate::proto::v1alpha1::Incident;
use crate::queue::record_limit::evictions;
use crate::queue::record_limit::shares::{self, Oversized};

/// Full namespaces must not displace all other incidents.
const MAX_FULL_NAMESPACES: usize = 20;

/// The namespaces that reject writes, and those that have lost records after `since_ns`.
pub fn incidents(
    node: &Node,
    sees: &dyn Fn(&str) -> bool,
    since_ns: i64,
    now_ns: i64,
) -> Result<Vec<Incident>, NodeError> {
    let (sizes, periods) = node.read_local(|view| {
        Ok((
            view.ledger().history().records().clone(),
            evictions::read(view)?,
        ))
    })?;
    let full = shares::oversized(&sizes, node.max_result_bytes())
        .into_iter()
        .filter(|one| one.is_full() && sees(&one.namespace))
        .take(MAX_FULL_NAMESPACES)
        .map(rejection_incident);
    let evicted = periods
        .into_iter()
        .filter(|period| period.last_ns > since_ns && sees(&period.namespace))
        .map(|period| eviction_incident(period, now_ns));
    Ok(full.chain(evicted).collect())
}

fn rejection_incident(full: Oversized) -> Incident {
    Incident {
        kind: "rejected".to_owned(),
        text: format!(
            "writes to the namespace {} are rejected: its records use {}, its share of the size limit is {}, and too few can be evicted; delete records, or raise --max-results",
            quote(&full.namespace),
            format_bytes(full.bytes),
            format_bytes(full.share_bytes),
        ),
        subject: full.namespace.to_string(),
        ..Incident::default()
    }
}

fn eviction_incident(period: RecordEviction, now_ns: i64) -> Incident {
    Incident {
        kind: "evicted".to_owned(),
        text: format!(
            "the size limit of records evicted {} from the namespace {}, oldest first; shorten their time to live (Celery's result_expires), or raise --max-results",
            format_count(period.records, "record"),
            quote(&period.namespace),
        ),
        since: period.since_ns,
        until: match evictions::is_ongoing(&period, now_ns) {
            true => 0,
            false => period.last_ns,
        },
        subject: period.namespace,
        ..Incident::default()
    }
}
