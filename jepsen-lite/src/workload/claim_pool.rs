//! Assigns the deliveries of a worker with automatic prefetch to claims in the history.
//!
//! The server decides how many tasks it claims, so the worker records more claims than it needs, and the rest stay in doubt. A task
//! needs a claim that began before the server's, and the latest such claim gives the checkers the most to check.

/// The unused claims, oldest first.
#[derive(Default)]
pub struct ClaimPool(Vec<OpenClaim>);

struct OpenClaim {
    call: usize,
    /// The server's timestamp of a change that was requested after this claim.
    began_by_ns: Option<i64>,
}

impl ClaimPool {
    pub fn add(&mut self, call: usize) {
        self.0.push(OpenClaim {
            call,
            began_by_ns: None,
        });
    }

    /// Records the timestamp of a change that was requested after all claims so far.
    pub fn record_later_change(&mut self, time_ns: i64) {
        let newest = self.0.iter_mut().rev();
        for claim in newest.take_while(|claim| claim.began_by_ns.is_none()) {
            claim.began_by_ns = Some(time_ns);
        }
    }

    /// Takes the latest claim that certainly began before this timestamp, or else the oldest one.
    pub fn take(&mut self, claimed_ns: i64) -> Option<usize> {
        let is_earlier = |claim: &OpenClaim| claim.began_by_ns.is_some_and(|ns| ns < claimed_ns);
        let at = self.0.iter().rposition(is_earlier).unwrap_or(0);
        (!self.0.is_empty()).then(|| self.0.remove(at).call)
    }
}
