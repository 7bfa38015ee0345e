//! Retry backoff: the delay between a failed attempt and the next one.
//!
//! Every node and every version must compute the same delay for a log entry, so only integer arithmetic is used.

use uuid::Uuid;
use xxhash_rust::xxh3::Xxh3;

use crate::store::rows::Backoff;

const NS_PER_S: i128 = 1_000_000_000;
/// The maximum delay, which ends beyond the range of the clock.
const MAX_DELAY_NS: i128 = i64::MAX as i128;
/// The cap that the API stores for a backoff without one.
pub(crate) const NO_CAP_S: i64 = 365 * 86_400;

/// The attempts that the client libraries send by default.
pub const LIBRARY_ATTEMPTS: i64 = 25;
/// The backoff that they send by default. Changing its cap or jitter needs a new cluster version.
pub const LIBRARY_BACKOFF: Backoff = Backoff {
    initial_s: 1,
    cap_s: 3600,
    factor_percent: 200,
    jitter_percent: 20,
};

/// Gives a backoff without a cap the default one. 25 attempts would otherwise take months.
pub fn with_default_cap(backoff: Backoff) -> Backoff {
    if backoff.cap_s != NO_CAP_S {
        return backoff;
    }
    Backoff {
        cap_s: LIBRARY_BACKOFF.cap_s.max(backoff.initial_s),
        ..backoff
    }
}

/// The sum of the delays between this many attempts, with the average jitter, in milliseconds.
pub fn total_delay_ms(backoff: &Backoff, attempts: i64) -> i64 {
    let longest_ns = base_delay_ns(backoff, i64::MAX);
    let (mut delay_ns, mut left) = (base_delay_ns(backoff, 1), attempts.saturating_sub(1).max(0));
    let mut total_ms = 0;
    while left > 0 && delay_ns < longest_ns {
        total_ms += delay_ns / 1_000_000;
        delay_ns = delay_ns * i128::from(backoff.factor_percent) / 100;
        left -= 1;
    }
    total_ms += longest_ns / 1_000_000 * i128::from(left);
    let jitter_ms = total_ms * i128::from(backoff.jitter_percent.clamp(0, 100)) / 200;
    i64::try_from(total_ms - jitter_ms).unwrap_or(i64::MAX)
}

/// Returns the delay after the `attempt`th counted attempt, in nanoseconds.
///
/// Jitter only shortens the delay, so the cap is never exceeded. The jitter is derived from the task's uuid and the
/// attempt, so tasks that failed together are retried at different times, and every node computes the same delay.
pub(crate) fn delay_ns(backoff: &Backoff, uuid: Uuid, attempt: i64) -> i64 {
    let whole_ns = base_delay_ns(backoff, attempt);
    let jitter_ns = whole_ns * i128::from(backoff.jitter_percent.clamp(0, 100)) / 100;
    // The fraction of the jitter to subtract, in units of 2^-32, so that the product fits into an i128.
    let share = i128::from(jitter_hash(uuid, attempt) >> 32);
    let wait_ns = whole_ns - ((jitter_ns * share) >> 32);
    i64::try_from(wait_ns).unwrap_or(i64::MAX)
}

/// The delay without jitter: the initial delay, multiplied by the factor for each attempt after the first.
fn base_delay_ns(backoff: &Backoff, attempt: i64) -> i128 {
    let longest_ns = match backoff.cap_s {
        cap_s if cap_s > 0 => MAX_DELAY_NS.min(i128::from(cap_s) * NS_PER_S),
        _ => MAX_DELAY_NS,
    };
    let factor_percent = i128::from(backoff.factor_percent.max(100));
    let initial_ns = i128::from(backoff.initial_s.max(0)) * NS_PER_S;
    let mut wait_ns = initial_ns.min(longest_ns);
    let mut left = attempt.saturating_sub(1);
    // Delays are at least 10^9 ns, so any factor over 100 % reaches the maximum within a few thousand iterations.
    while left > 0 && factor_percent > 100 && wait_ns > 0 && wait_ns < longest_ns {
        wait_ns = (wait_ns * factor_percent / 100).min(longest_ns);
        left -= 1;
    }
    wait_ns
}

fn jitter_hash(uuid: Uuid, attempt: i64) -> u64 {
    let mut hasher = Xxh3::new();
    hasher.update(uuid.as_bytes());
    hasher.update(&attempt.to_le_bytes());
    hasher.digest()
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: i64 = 1_000_000_000;

    fn waits(numbers: [i64; 4], attempts: &[i64]) -> Vec<i64> {
        let backoff = Backoff::from(numbers);
        let uuid = Uuid::from_u128(7);
        let waits = attempts.iter();
        waits
            .map(|attempt| delay_ns(&backoff, uuid, *attempt))
            .collect()
    }

    #[test]
    fn fixed_growing_and_capped() {
        let attempts = [-1, 0, 1, 2, 3, 4, 5];
        let s = |waits: [i64; 7]| waits.map(|wait| wait * S).to_vec();
        assert_eq!(waits([5, 0, 100, 0], &attempts), s([5; 7]));
        let doubling = s([5, 5, 5, 10, 20, 40, 80]);
        assert_eq!(waits([5, 0, 200, 0], &attempts), doubling);
        let capped = s([5, 5, 5, 10, 20, 30, 30]);
        assert_eq!(waits([5, 30, 200, 0], &attempts), capped);
        assert_eq!(waits([50, 30, 200, 0], &attempts), s([30; 7]));
        let by_half = [5 * S, 15 * S / 2, 45 * S / 4];
        assert_eq!(waits([5, 0, 150, 0], &[1, 2, 3]), by_half);
    }

    #[test]
    fn nothing_overflows() {
        let far = [1, 63, 64, i64::MAX];
        let longest = [i64::MAX; 4];
        assert_eq!(waits([i64::MAX, 0, i64::MAX, 0], &far), longest);
        assert_eq!(waits([1, 0, 200, 0], &far)[1..], longest[1..]);
        assert_eq!(waits([1, 0, 101, 0], &far)[3], i64::MAX);
        assert_eq!(waits([1, i64::MAX, 200, 0], &far)[1..], longest[1..]);
        assert_eq!(waits([0, 0, i64::MAX, 0], &far), [0; 4]);
        assert_eq!(waits([-5, -5, -5, -5], &far), [0; 4]);
        let jittered = waits([i64::MAX, 0, 200, i64::MAX], &far);
        assert!(jittered.iter().all(|wait| *wait >= 0));
    }

    #[test]
    fn jitter_shortens_by_up_to_its_share() {
        let attempts: Vec<i64> = (1..=1000).collect();
        let waits = waits([100, 0, 100, 30], &attempts);
        assert!(waits.iter().all(|wait| (70 * S..=100 * S).contains(wait)));
        // The delays are spread over the whole range.
        assert!(waits.iter().any(|wait| *wait < 72 * S));
        assert!(waits.iter().any(|wait| *wait > 98 * S));
        let mean = waits.iter().sum::<i64>() / 1000;
        assert!((84 * S..86 * S).contains(&mean), "{mean}");
    }

    /// Nodes of different versions must compute the same delay.
    #[test]
    fn golden() {
        let waits = waits([100, 0, 200, 50], &[1, 2, 3]);
        let golden = [94_182_651_479, 122_541_891_039, 323_401_865_736];
        assert_eq!(waits, golden);
    }
}
