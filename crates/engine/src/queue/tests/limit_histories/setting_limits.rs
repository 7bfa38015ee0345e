//! The limits that store settings: their names, their maxima, and the conversion of `max_claims_per_s`.

use crate::now::Now;
use crate::proto::durable::command::Kind;
use crate::proto::durable::{RaiseVersion, RateLimit, SetLimit, SetQueue, SetStage, Submit};
use crate::queue::limits::setting_limits::SettingLimits;
use crate::queue::tests::submit;
use crate::queue::tests::two_stores::TwoStores;
use crate::queue::{Outcome, Rejection};
use crate::store::View;
use crate::version::ONE_RATE_LIMIT;

fn stores(version: u32) -> TwoStores {
    TwoStores::at_version(Now::from_ns(100_000_000_000), version)
}

fn rate(amount: u64, per_s: i64) -> RateLimit {
    RateLimit { amount, per_s }
}

fn set_rate(both: &mut TwoStores, queue: &str, rate: Option<RateLimit>, claims: Option<u64>) {
    let outcome = both.apply(Kind::SetQueue(SetQueue {
        queue: queue.into(),
        rate_limit: rate,
        max_claims_per_s: claims,
        ..SetQueue::default()
    }));
    assert!(matches!(outcome, Outcome::Queue(_)), "{outcome:?}");
}

/// Sets the stage's concurrency and its rate per second to `amount`.
fn limit_stage(both: &mut TwoStores, queue: &str, stage: &str, amount: u64) -> Outcome {
    both.apply(Kind::SetQueue(SetQueue {
        queue: queue.into(),
        stage: Some(SetStage {
            stage: stage.into(),
            max_in_flight: Some(amount),
            rate_limit: Some(rate(amount, 1)),
            ..SetStage::default()
        }),
        ..SetQueue::default()
    }))
}

fn add_named_limits(both: &mut TwoStores, queue: &str, count: usize) {
    for number in 0..count {
        both.apply(Kind::SetLimit(SetLimit {
            name: format!("named-{number}"),
            queues: vec![queue.into()],
            amount: Some(1000),
            ..SetLimit::default()
        }));
    }
}

fn raise(both: &mut TwoStores) {
    both.apply(Kind::RaiseVersion(RaiseVersion {
        version: ONE_RATE_LIMIT.since,
        ..RaiseVersion::default()
    }));
    both.restart();
}

fn stored_claims_per_s(both: &TwoStores, queue: &str) -> u64 {
    let control = both.memory.controls().get(queue);
    control.map_or(0, |control| control.settings.max_claims_per_s)
}

/// How many of five new tasks can be claimed immediately.
fn count_claims(both: &mut TwoStores, queue: &str) -> usize {
    both.submit_all((0..5).map(|number| Submit {
        queue: queue.into(),
        ..submit(&format!("{queue}{number}"))
    }));
    std::iter::from_fn(|| both.claim(queue)).count()
}

#[test]
fn colliding_and_long_names_get_separate_addressable_limits() {
    let mut both = stores(ONE_RATE_LIMIT.since);
    let long = "é".repeat(127);
    let (first, second) = (format!("{long}1"), format!("{long}2"));
    let stages = [
        ("a-b", "c"),
        ("a", "b-c"),
        (long.as_str(), first.as_str()),
        (long.as_str(), second.as_str()),
    ];
    for (amount, (queue, stage)) in (1..).zip(stages) {
        limit_stage(&mut both, queue, stage, amount);
    }
    set_rate(&mut both, "a-b-c", Some(rate(9, 60)), None);
    both.restart();

    let limits = both.memory.controls().limits();
    assert_eq!(limits.len(), 9);
    assert!(limits.iter().all(|limit| limit.name.len() <= 255));
    assert!((1..=9).all(|number| limits.get_by_number(number).is_some()));
    for (amount, (queue, stage)) in (1..).zip(stages) {
        let found = SettingLimits::of(&both.memory, queue).stages[stage];
        assert_eq!(found.max_in_flight, amount);
        assert_eq!(found.rate, Some(rate(amount, 1)));
        limit_stage(&mut both, queue, stage, 0);
    }
    assert_eq!(both.memory.controls().limits().len(), 1);
    let of_queue = SettingLimits::of(&both.memory, "a-b-c");
    assert_eq!(of_queue.rate, Some(rate(9, 60)));
}

#[test]
fn request_for_two_limits_creates_neither_if_only_one_fits() {
    let mut both = stores(ONE_RATE_LIMIT.since);
    add_named_limits(&mut both, "q", 7);
    let outcome = limit_stage(&mut both, "q", "paid", 1);
    assert!(matches!(
        outcome,
        Outcome::Refused(Rejection::TooManyLimits { limit: 8, .. })
    ));
    assert_eq!(both.memory.controls().limits().len(), 7);
}

#[test]
fn stages_with_only_limits_count_towards_the_maximum() {
    let mut both = stores(ONE_RATE_LIMIT.since);
    for number in 0..100 {
        limit_stage(&mut both, "q", &number.to_string(), 1);
    }
    let outcome = limit_stage(&mut both, "q", "another", 1);
    assert!(matches!(
        outcome,
        Outcome::Refused(Rejection::TooManyLimits { limit: 100, .. })
    ));
    let changed = limit_stage(&mut both, "q", "7", 2);
    assert!(matches!(changed, Outcome::Queue(_)));
}

#[test]
fn raise_converts_claims_per_second_and_keeps_every_restriction() {
    let mut both = stores(ONE_RATE_LIMIT.since - 1);
    set_rate(&mut both, "alone", None, Some(2));
    set_rate(&mut both, "same", Some(rate(2, 1)), Some(2));
    set_rate(&mut both, "other", Some(rate(100, 60)), Some(2));
    set_rate(&mut both, "used", None, Some(2));
    assert_eq!(count_claims(&mut both, "used"), 2);
    raise(&mut both);

    let limits = both.memory.controls().limits().iter();
    let limits = Vec::from_iter(limits.map(|it| (&*it.name, it.kept.amount, it.kept.per_s)));
    let expected = [
        ("alone-rate-limit", 2, 1),
        ("other-claims-per-second", 2, 1),
        ("other-rate-limit", 100, 60),
        ("same-rate-limit", 2, 1),
        ("used-rate-limit", 2, 1),
    ];
    assert_eq!(limits, expected);
    assert_eq!(both.memory.controls().iter().count(), 0);
    for queue in ["alone", "same", "other"] {
        assert_eq!(count_claims(&mut both, queue), 2, "{queue}");
    }
}

#[test]
fn claims_per_second_stay_in_force_until_a_limit_can_replace_them() {
    let mut both = stores(ONE_RATE_LIMIT.since - 1);
    add_named_limits(&mut both, "q", 8);
    set_rate(&mut both, "q", None, Some(2));
    raise(&mut both);
    assert_eq!(count_claims(&mut both, "q"), 2);
    set_rate(&mut both, "q", None, Some(3));
    assert_eq!(stored_claims_per_s(&both, "q"), 3);

    both.apply(Kind::SetLimit(SetLimit {
        name: "named-0".into(),
        remove: true,
        ..SetLimit::default()
    }));
    set_rate(&mut both, "q", None, Some(4));
    assert_eq!(stored_claims_per_s(&both, "q"), 0);
    assert_eq!(SettingLimits::of(&both.memory, "q").rate, Some(rate(4, 1)));
}
