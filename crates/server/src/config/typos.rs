//! Counts the typos between two names, in a time that is linear in their length.

/// The number of insertions, deletions, substitutions and swaps of neighbors that turn one name into the other, unless
/// it exceeds `max`. Each permitted typo can quadruple the work, so `max` must be small.
pub fn count(typed: &str, name: &str, max: usize) -> Option<usize> {
    distance(typed.chars(), name.chars(), max)
}

fn distance<I: Iterator<Item = char> + Clone>(mut a: I, mut b: I, max: usize) -> Option<usize> {
    let (whole_a, whole_b, first_a, first_b) = loop {
        match (a.clone(), b.clone(), a.next(), b.next()) {
            (.., None, None) => return Some(0),
            (.., first_a, first_b) if first_a == first_b => {}
            difference => break difference,
        }
    };
    let max = max.checked_sub(1)?;
    let (mut rest_a, mut rest_b) = (a.clone(), b.clone());
    let is_swap = rest_a.next() == first_b && rest_b.next() == first_a;
    let edits = [(a.clone(), whole_b), (whole_a, b.clone()), (a, b)];
    let edits = edits.into_iter().chain(is_swap.then_some((rest_a, rest_b)));
    let others = edits.filter_map(|(a, b)| distance(a, b, max)).min()?;
    Some(others + 1)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn count_is_the_edit_distance(a in "[abä]{0,6}", b in "[abä]{0,6}", max in 0..3_usize) {
            let expected = Some(strsim::osa_distance(&a, &b)).filter(|typos| *typos <= max);
            prop_assert_eq!(count(&a, &b, max), expected);
        }
    }

    #[test]
    fn work_is_linear_in_the_length_of_the_names() {
        let reads = |length: usize| {
            let (same, reads) = ("q".repeat(length), Cell::new(0));
            let names = ["a", "b"].map(|it| format!("{same}{it}{same}{it}{same}{it}"));
            let note = |_: &char| reads.set(reads.get() + 1);
            let [a, b] = names.each_ref().map(|name| name.chars().inspect(note));
            assert_eq!(distance(a, b, 2), None);
            reads.get()
        };
        let (short, long): (usize, usize) = (reads(8), reads(80));
        assert!(
            long <= 10 * short,
            "{short} and {long} characters were read"
        );
    }
}
