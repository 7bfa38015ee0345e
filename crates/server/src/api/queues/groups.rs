//! The groups of a queue, as listed by `GetQueue`. There is one for each value of `group_by`, even if limits partition
//! the tasks by additional keys.

use std::iter;

use crate::api::convert::responses::saturating_i64;
use crate::proto::v1alpha1 as api;
use crate::store::View;
use crate::store::reserved::SEPARATOR;
use crate::store::rows::{DEAD, LaneCount, Name, group_key};

/// Returns the requested groups, and whether there are more.
pub fn list_groups(
    view: &dyn View,
    request: &api::GetQueueRequest,
) -> (Vec<api::GroupFigures>, bool) {
    let limit = usize::try_from(request.max_groups).unwrap_or(0);
    let keys = view.counts().groups().queue(&request.queue);
    let Some(keys) = keys.filter(|_| limit > 0) else {
        return (Vec::new(), false);
    };
    // All keys of a group sort directly after the group's own key.
    let last = match &*request.after_group {
        "" => String::new(),
        after => format!("{after}{SEPARATOR}{}", char::MAX),
    };
    let rest =
        sum_by_group(keys.iter_after(&last)).skip_while(|(group, _)| *group == request.after_group);
    let mut listed: Vec<_> = match request.largest_first {
        false => rest.take(limit + 1).collect(),
        true => rest.collect(),
    };
    let has_more = listed.len() > limit;
    let order =
        |a: &(&str, LaneCount), b: &(&str, LaneCount)| (b.1.live, a.0).cmp(&(a.1.live, b.0));
    if request.largest_first && has_more {
        // Select first, so that most groups need not be sorted.
        listed.select_nth_unstable_by(limit, order);
    }
    listed.truncate(limit);
    if request.largest_first {
        listed.sort_unstable_by(order);
    }
    let listed = listed.into_iter().map(|(group, counts)| {
        let dead = dead_lane(view, &request.queue, group);
        let others = counts.in_flight + dead.reported(DEAD).claimable();
        api::GroupFigures {
            group: group.to_owned(),
            waiting: saturating_i64(counts.live.saturating_sub(others)),
            in_flight: saturating_i64(counts.in_flight),
            delayed: saturating_i64(counts.delayed.saturating_sub(dead.delayed)),
        }
    });
    (listed.collect(), has_more)
}

/// The counts of each group, by name.
fn sum_by_group<'a>(
    keys: impl Iterator<Item = (&'a Name, &'a LaneCount)>,
) -> impl Iterator<Item = (&'a str, LaneCount)> {
    let mut keys = keys
        .map(|(key, counts)| (group_of(key), *counts))
        .peekable();
    iter::from_fn(move || {
        let (group, mut sum) = keys.next()?;
        while let Some((_, more)) = keys.next_if(|(next, _)| *next == group) {
            sum.increase(more);
        }
        Some((group, sum))
    })
}

fn group_of(key: &str) -> &str {
    group_key::prefix(key, 1).unwrap_or_default()
}

/// A group's counts in the state `dead`.
fn dead_lane(view: &dyn View, queue: &str, group: &str) -> LaneCount {
    let (groups, mut sum) = (view.counts().groups(), LaneCount::default());
    if view.counts().live(queue, DEAD) == 0 {
        return sum;
    }
    let keys = groups.queue(queue).into_iter();
    let below = keys.flat_map(|keys| keys.iter_after(group).map(|(key, _)| &**key));
    let all = iter::once(group).chain(below.take_while(|key| group_of(key) == group));
    all.for_each(|key| sum.increase(groups.lane(queue, DEAD, key)));
    sum
}
