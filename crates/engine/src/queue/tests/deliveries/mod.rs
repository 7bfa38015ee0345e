//! Session fences.

use super::two_stores::{TwoStores, claim};
use super::uuid_of;
use crate::now::Now;
use crate::proto::durable::{
    ClaimTasks, Fence, Fenced, Release, Submit, TakeOver, Target, command::Kind, fenced::Action,
};
use crate::store::View;

/// An anonymous worker's session has this name if it holds no task when its stream opens, and otherwise `s`.
const SCOPED: &str = "\x1fs";

/// Applies the steps of stream 1's first delegation, and returns the number of tasks in flight.
fn in_flight_after(steps: &str) -> u64 {
    let mut stores = TwoStores::new(Now::from_ns(1));
    let Kind::Claim(claim) = claim("q") else {
        unreachable!()
    };
    let uuid = |name| uuid_of(name).as_bytes().to_vec().into();
    stores.submit_all(["a", "b"].map(|name| Submit {
        uuid: uuid(name),
        queue: "q".into(),
        current_state: claim.current_state.clone(),
        auto_target_state: "working".into(),
        ..Submit::default()
    }));
    let take_over = |session: &str, stream| {
        Kind::TakeOver(TakeOver {
            session: session.into(),
            stream,
        })
    };
    let fenced = |number, action| {
        let (fence, action) = (Some(Fence { stream: 1, number }), Some(action));
        Kind::Fenced(Fenced {
            session: SCOPED.into(),
            fence,
            action,
        })
    };
    let batch = ClaimTasks {
        next: Some(claim),
        max_tasks: 1,
        max_bytes: 1000,
        ..Default::default()
    };
    let target = Some(Target {
        uuid: uuid("a"),
        attempt: 1,
        ..Target::default()
    });
    let release = Release {
        target,
        ..Release::default()
    };
    stores.apply(take_over(SCOPED, 1));
    for step in steps.split(' ') {
        stores.apply(match step {
            "claim" => fenced(1, Action::Claim(batch.clone())),
            "release" => fenced(2, Action::Release(release.clone())),
            "withdraw" => fenced(1, Action::Withdraw(true)),
            "unscoped-takeover" => take_over("s", 2),
            _ => take_over(SCOPED, 2),
        });
    }
    stores.store().lock().counts().in_flight("q")
}

#[test]
fn delegated_claim_applies_at_most_once_and_only_while_it_is_wanted() {
    assert_eq!(in_flight_after("claim claim"), 1);
    assert_eq!(in_flight_after("withdraw claim"), 0);
    assert_eq!(in_flight_after("takeover claim"), 0);
    assert_eq!(in_flight_after("unscoped-takeover claim"), 0);
}

#[test]
fn task_that_may_have_been_delivered_is_not_released() {
    assert_eq!(in_flight_after("claim release"), 0);
    assert_eq!(in_flight_after("claim withdraw release"), 1);
    assert_eq!(in_flight_after("claim takeover release"), 1);
    assert_eq!(in_flight_after("claim unscoped-takeover release"), 1);
}
