//! Restricts stored incidents, which the leader describes with all permissions, to the queues on which a caller has a role.

use super::failures::{self, MAX_QUEUES};
use super::{failure_message, stalls};
use crate::access::{Caller, Role, RoleScope};
use crate::api::convert::formatting::{escape_bidi, format_count};
use crate::diagnostics::incident_log::Entry;
use crate::proto::v1alpha1::Incident;

pub fn restrict(entries: &mut Vec<Entry>, caller: &Caller, roles: &[Role], now_ns: i64) {
    if caller.has_role(roles, RoleScope::AllQueues) {
        return;
    }
    let sees = |queue: &String| caller.has_role(roles, RoleScope::Queue(queue));
    entries.retain_mut(|one| {
        let sees_all = one.queues.len() < MAX_QUEUES && one.queues.iter().all(sees);
        match &*one.kind {
            "failing" if !sees_all => {
                one.state.episodes.retain(|episode| sees(&episode.queue));
                describe_episodes(one, now_ns);
                !one.state.episodes.is_empty()
            }
            "full" => {
                let episode = one.state.episodes.first();
                one.text = episode
                    .map(|it| escape_bidi(&stalls::full_queue_incident(it).text))
                    .unwrap_or_default();
                sees_all
            }
            "failing" | "slower" | "poison" | "vanished" | "expired" => sees_all,
            // The details of its causes cover all queues.
            "dead" => {
                one.causes.clear();
                sees_all
            }
            "evicted" | "rejected" => sees(&one.subject),
            // Their explanations can name other queues, schedules and limits.
            "late" | "paused" | "paused_function" | "hung" | "stuck" => {
                let tasks = format_count(one.tasks.unsigned_abs(), "task");
                one.text =
                    escape_bidi(&format!("{tasks} had to wait in {}", one.queues.join(", ")));
                one.subject.clear();
                sees_all
            }
            _ => one.is_about_node(),
        }
    });
}

fn describe_episodes(entry: &mut Entry, now_ns: i64) {
    let (summary, queues) = failures::summarize(&entry.state.episodes);
    let mut incident = Incident {
        id: entry.id.clone(),
        until: entry.until.min(summary.until),
        ..summary
    };
    failure_message::describe(&mut incident, &queues, &[], false, now_ns);
    incident.text = escape_bidi(&incident.text);
    entry.incident = incident;
    entry.state.affected.clear();
}
