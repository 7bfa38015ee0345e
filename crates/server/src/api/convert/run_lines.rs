//! The size limit of a run's lines, which have no pages.

use std::collections::BTreeMap;

use prost::Message;

use super::page_token::CLIENT_MAX_MESSAGE_BYTES;
use crate::proto::v1alpha1::RunLine;
use crate::store::rows::DEAD;

/// Leaves space for the other fields of the response, whose lengths are limited.
const MAX_BYTES: usize = CLIENT_MAX_MESSAGE_BYTES - (128 << 10);
/// A line's tag and length.
const ITEM_BYTES: usize = 3;

/// Replaces the lines that don't fit with their sums, so that clients still count all live tasks and all dead ones.
pub fn fit(lines: Vec<RunLine>) -> Vec<RunLine> {
    let (mut kept, mut sums, mut bytes) = (Vec::new(), BTreeMap::new(), 0);
    for line in lines {
        bytes += line.encoded_len() + ITEM_BYTES;
        if bytes <= MAX_BYTES {
            kept.push(line);
            continue;
        }
        let state = if line.state == DEAD { DEAD } else { "" };
        let sum = sums.entry(state).or_insert_with(|| RunLine {
            state: state.to_owned(),
            ..RunLine::default()
        });
        sum.live += line.live;
        sum.in_flight += line.in_flight;
        sum.delayed += line.delayed;
        sum.suspended += line.suspended;
    }
    kept.extend(sums.into_values());
    kept
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::v1alpha1::GetRunResponse;

    fn line(state: String) -> RunLine {
        RunLine {
            queue: "q".into(),
            state,
            live: 10,
            in_flight: 1,
            delayed: 2,
            suspended: 3,
        }
    }

    #[test]
    fn oversized_run_keeps_its_totals_and_its_dead_tasks() {
        let mut lines = Vec::from_iter((0..20_000).map(|number| line(format!("{number:0255}"))));
        lines.push(line(DEAD.into()));
        assert_eq!(fit(lines[..14_000].to_vec()), lines[..14_000]);

        let response = GetRunResponse {
            lines: fit(lines),
            ..GetRunResponse::default()
        };
        assert!(response.encoded_len() <= 4 << 20);
        let total = |count: fn(&RunLine) -> i64| response.lines.iter().map(count).sum::<i64>();
        assert_eq!(total(|line| line.live), 200_010);
        assert_eq!(total(|line| line.in_flight), 20_001);
        assert_eq!(total(|line| line.delayed), 40_002);
        assert_eq!(total(|line| line.suspended), 60_003);
        let dead = response.lines.last().unwrap();
        assert_eq!((&*dead.queue, &*dead.state, dead.live), ("", DEAD, 10));
    }
}
