//! Incidents for ordering keys that wait behind dead tasks, or behind tasks in a stage without workers.

use std::ops::ControlFlow;

use crate::api::convert::formatting::{format_count, format_key_remedy, quote};
use crate::api::convert::responses::saturating_i64;
use crate::diagnostics::incident_log::{Entry, MINUTE_NS};
use crate::node::{Node, NodeError};
use crate::proto::v1alpha1::Incident;
use crate::read::held_keys::{StalledKeySearch, StalledKeys};
use crate::store::View;
use crate::store::rows::{DEAD, group_key};

/// A stage's workers get at least this long for their first claim.
const MIN_REST_NS: i64 = MINUTE_NS;

pub async fn incidents(
    node: &Node,
    sees: &(dyn Fn(&str) -> bool + Sync),
    now_ns: i64,
) -> Result<Vec<Entry>, NodeError> {
    tokio::task::yield_now().await;
    let mut searches = node.read_local(|view| Ok(StalledKeySearch::of_all_queues(view)))?;
    searches.retain(|search| sees(search.queue()));
    let mut found = Vec::new();
    node.scan(|view| {
        let Some(search) = searches.last_mut() else {
            return Ok(ControlFlow::Break(()));
        };
        if !search.step(view, now_ns)? {
            for (state, keys) in &search.by_state {
                found.extend(incident(view, search.queue(), state, keys, now_ns));
            }
            searches.pop();
        }
        Ok(ControlFlow::Continue(()))
    })
    .await?;
    Ok(found)
}

/// How long a holder may wait in a stage without claims; `None` if any wait is acceptable.
fn acceptable_rest_ns(view: &dyn View, queue: &str, state: &str) -> Option<i64> {
    let settings = &view.controls().get(queue)?.settings;
    let own = settings.stages.get(state).map(|it| it.acceptable_wait_s);
    let seconds = own.filter(|seconds| *seconds != 0);
    let seconds = seconds.unwrap_or(settings.acceptable_wait_s);
    (seconds >= 0).then(|| seconds.saturating_mul(MINUTE_NS / 60).max(MIN_REST_NS))
}

fn incident(
    view: &dyn View,
    queue: &str,
    state: &str,
    stalled: &StalledKeys,
    now_ns: i64,
) -> Option<Entry> {
    let oldest = stalled.oldest.as_ref();
    let since = oldest.map_or(now_ns, |(task, _)| task.update_time_ns);
    if state != DEAD && now_ns - since < acceptable_rest_ns(view, queue, state)? {
        return None;
    }
    let names = view.controls().get(queue)?.settings.order_by.join("/");
    let holder = oldest.map_or_else(
        || "a task".to_owned(),
        |(task, key)| {
            let key = quote(&group_key::to_text(key));
            format!("task {} with {names}={key}", task.uuid)
        },
    );
    let mut entry = Entry::from(Incident {
        kind: "stuck".to_owned(),
        text: format!(
            "{} in {queue} {} for {}: {holder} {}",
            format_count(stalled.tasks, "task"),
            if stalled.tasks == 1 { "waits" } else { "wait" },
            format_count(stalled.keys, "ordering key"),
            format_key_remedy(queue, state),
        ),
        since,
        tasks: saturating_i64(stalled.tasks),
        queues: vec![queue.to_owned()],
        ..Incident::default()
    })
    .with_key_suffix(&format!("{queue}\n{state}"));
    // The incident keeps its identity when it names another holder.
    entry.subject = oldest.map_or_else(String::new, |(task, _)| task.uuid.to_string());
    Some(entry)
}
