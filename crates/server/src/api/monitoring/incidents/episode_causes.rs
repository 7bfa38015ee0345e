//! The causes of an episode's failures. A node counts them in memory, so it continues from the stored counts.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::diagnostics::failure_counts::{CauseGroup, FailureTable};
use crate::diagnostics::incident_log::{DAY_NS, MINUTE_NS};
use crate::proto::durable::{Episode, EpisodeCause};
use crate::read::incidents::sum;

/// A cause with less than 1/n of the failures, where n is this number, is treated as unrelated background noise.
const MIN_SHARE_DIVISOR: u64 = 100;

/// The causes with at least a quarter of the failures of the largest one. Only they keep an incident open.
fn main_causes(episode: &Episode) -> impl Iterator<Item = &str> {
    let largest = episode.causes.first().map_or(0, |one| one.failures);
    let causes = episode.causes.iter();
    causes
        .take_while(move |one| one.failures * 4 >= largest)
        .map(|one| &*one.cause)
}

pub fn main_groups<'a>(
    episode: &'a Episode,
    table: &'a FailureTable,
) -> impl Iterator<Item = &'a CauseGroup> {
    main_causes(episode).filter_map(|cause| table.group(cause, &episode.queue))
}

/// The failures of the main causes in one minute, if this node has counted them.
pub fn main_failures(episode: &Episode, minute_ns: i64, table: &FailureTable) -> Option<u64> {
    let counts =
        main_groups(episode, table).map(|it| it.failures_between(minute_ns, minute_ns + MINUTE_NS));
    (!episode.causes.is_empty() && table.since_ns? <= minute_ns).then(|| counts.sum())
}

/// Updates the causes and the repeated failures of the episodes.
pub fn update<'a>(episodes: impl Iterator<Item = &'a mut Episode>, table: &FailureTable) {
    let episodes: Vec<_> = episodes.collect();
    if episodes.is_empty() {
        return;
    }
    let mut queues: BTreeMap<String, Vec<(&str, &CauseGroup)>> = episodes
        .iter()
        .map(|one| (one.queue.clone(), Vec::new()))
        .collect();
    for (cause, groups) in table.causes() {
        for (queue, group) in groups {
            if let Some(theirs) = queues.get_mut(&**queue) {
                theirs.push((cause, group));
            }
        }
    }
    for one in episodes {
        one.repeats = one.repeats.max(table.repeats.count_between(
            &one.queue,
            one.since_ns,
            one.until_ns,
        ));
        count(one, queues.get(&one.queue).map_or(&[], Vec::as_slice));
        // A lesser cause that occurred before the episode is routine. Other incidents report it if necessary.
        let mut lesser = one.causes.split_off(main_causes(one).count());
        lesser.retain(|it| {
            let (since_ns, until_ns) = (one.since_ns - DAY_NS, one.since_ns - MINUTE_NS);
            let group = table.group(&it.cause, &one.queue);
            group.is_none_or(|group| group.failures_between(since_ns, until_ns) == 0)
        });
        one.causes.append(&mut lesser);
    }
}

fn count(episode: &mut Episode, groups: &[(&str, &CauseGroup)]) {
    let (since_ns, until_ns) = (episode.since_ns, episode.until_ns);
    let mut stored = std::mem::take(&mut episode.causes);
    for (name, group) in groups.iter().filter(|(_, group)| group.last_ns >= since_ns) {
        let old = stored
            .extract_if(.., |old| old.cause == *name)
            .next()
            .unwrap_or_default();
        let up_to = |end_ns| {
            let continued =
                old.settled + group.failures_between(old.settled_ns.max(since_ns), end_ns);
            continued.max(group.failures_between(since_ns, end_ns))
        };
        // This node may have missed a part of the minute that was the last one then.
        let missed = (old.failures - old.settled)
            .saturating_sub(group.failures_between(old.settled_ns, old.settled_ns + MINUTE_NS));
        let settled_ns = until_ns - MINUTE_NS;
        episode.causes.push(EpisodeCause {
            cause: (*name).to_owned(),
            failures: up_to(until_ns) + missed,
            settled: up_to(settled_ns)
                + if settled_ns > old.settled_ns {
                    missed
                } else {
                    0
                },
            settled_ns,
        });
    }
    episode.causes.append(&mut stored);
    let all: u64 = episode.causes.iter().map(|one| one.failures).sum();
    episode
        .causes
        .retain(|one| one.failures > 0 && one.failures * MIN_SHARE_DIVISOR >= all);
    sort(&mut episode.causes);
}

fn sort(causes: &mut [EpisodeCause]) {
    causes.sort_by(|a, b| (Reverse(a.failures), &a.cause).cmp(&(Reverse(b.failures), &b.cause)));
}

/// Combines the ended episodes of each queue, so that a long incident does not grow.
pub fn combine_ended(episodes: &mut Vec<Episode>) {
    episodes.sort_by(|a, b| (&a.queue, a.since_ns).cmp(&(&b.queue, b.since_ns)));
    episodes.dedup_by(|later, first| {
        if later.queue != first.queue || !later.has_ended {
            return false;
        }
        first.until_ns = later.until_ns;
        first.total = Some(sum(first.total.iter().chain(&later.total)));
        first.repeats += later.repeats;
        for mut cause in later.causes.drain(..) {
            let earlier = first
                .causes
                .extract_if(.., |it| it.cause == cause.cause)
                .next()
                .map_or(0, |it| it.failures);
            cause.failures += earlier;
            cause.settled += earlier;
            first.causes.push(cause);
        }
        sort(&mut first.causes);
        true
    });
}
