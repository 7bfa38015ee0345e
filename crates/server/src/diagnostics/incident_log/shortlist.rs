//! Drops the observations that would be neither stored nor shown.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::entry::Entry;
use super::history::MAX_INCIDENTS;

/// Keeps the candidates that continue a stored incident, which would otherwise be resolved, and as many of the heaviest
/// others as the log or a response can hold.
pub fn candidates<T, K: Ord>(
    all: impl IntoIterator<Item = T>,
    is_stored: impl Fn(&T) -> bool,
    weight: impl Fn(&T) -> K,
) -> Vec<T> {
    let all: Vec<T> = all.into_iter().collect();
    let others = all.iter().enumerate().filter(|(_, one)| !is_stored(one));
    let mut others: Vec<_> = others.map(|(at, one)| (Reverse(weight(one)), at)).collect();
    let mut is_kept = vec![true; all.len()];
    if others.len() > MAX_INCIDENTS {
        let (.., lighter) = others.select_nth_unstable(MAX_INCIDENTS - 1);
        for (_, at) in lighter {
            is_kept[*at] = false;
        }
    }
    let all = all.into_iter().zip(is_kept);
    all.filter_map(|(one, is_kept)| is_kept.then_some(one))
        .collect()
}

/// Applies [`candidates`] to each kind. It prefers ongoing and serious incidents, and then the largest.
pub fn observations(observed: Vec<Entry>, stored: &[Entry]) -> Vec<Entry> {
    let open = stored.iter().filter(|one| one.is_open());
    let open: BTreeSet<&str> = open.map(|one| &*one.state.key).collect();
    let is_stored =
        |(_, one): &(usize, Entry)| !one.id.is_empty() || open.contains(&*one.state.key);
    let weight = |(_, one): &(usize, Entry)| {
        let is_serious = one.notify_after.is_some();
        (one.is_open(), one.until, is_serious, one.tasks)
    };
    let mut kinds: BTreeMap<String, Vec<(usize, Entry)>> = BTreeMap::new();
    for (at, one) in observed.into_iter().enumerate() {
        kinds.entry(one.kind.clone()).or_default().push((at, one));
    }
    let kinds = kinds.into_values();
    let kept = kinds.flat_map(|all| candidates(all, is_stored, weight));
    // The order of the detectors decides between equally large incidents in a notification.
    let kept: BTreeMap<usize, Entry> = kept.collect();
    kept.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::v1alpha1::Incident;

    fn entry(kind: &str, tasks: i64) -> Entry {
        Entry::from(Incident {
            kind: kind.to_owned(),
            queues: vec![format!("queue-{tasks}")],
            tasks,
            ..Incident::default()
        })
    }

    #[test]
    fn flood_displaces_neither_stored_incidents_nor_other_kinds() {
        let flood = (1..=3000).map(|tasks| entry("hung", tasks));
        let observed = flood.chain([entry("dead", 0)]).collect();
        let kept = observations(observed, &[entry("hung", 1)]);
        let kept: Vec<i64> = kept.iter().map(|one| one.tasks).collect();
        let expected: Vec<i64> = [1].into_iter().chain(2001..=3000).chain([0]).collect();
        assert_eq!(kept, expected);
    }
}
