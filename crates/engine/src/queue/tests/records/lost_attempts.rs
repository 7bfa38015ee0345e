//! Deliveries after the lease of a task's last attempt has expired.

use crate::now::Now;
use crate::proto::durable::{Claim, Submit, TimeOut, command::Kind};
use crate::queue::Outcome;
use crate::queue::tests::submit;
use crate::queue::tests::two_stores::TwoStores;

#[test]
fn lost_last_attempt_is_redelivered_three_times_on_request() {
    for (version, reports_lost_attempts, expected) in [(6, true, 5), (6, false, 2), (5, true, 2)] {
        let mut stores = TwoStores::at_version(Now::from_ns(1), version);
        let task = Submit {
            max_attempts: 2,
            ..submit("a")
        };
        let claim = Kind::Claim(Claim {
            queue: task.queue.clone(),
            current_state: task.current_state.clone(),
            override_timeout_s: 1,
            reports_lost_attempts,
            ..Claim::default()
        });
        stores.submit_all([task]);
        let deliveries = (1..9).filter(|round| {
            stores.now = Now::from_ns(round * 2_000_000_000);
            stores.apply(Kind::TimeOut(TimeOut::default()));
            matches!(stores.apply(claim.clone()), Outcome::Task(Some(_)))
        });
        assert_eq!(deliveries.count(), expected);
    }
}
