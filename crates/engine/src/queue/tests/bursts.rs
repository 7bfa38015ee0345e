//! Very many due timers, expired tasks or groups in one queue don't hold up other tasks.

use super::two_stores::{TwoStores, apply_one, claim};
use super::{submit, uuid_of};
use crate::now::Now;
use crate::proto::durable::{
    ClaimTasks, PauseLimit, Ripen, RunTimers, SetLimit, SetQueue, Submit, command::Kind,
};
use crate::queue::Outcome;
use crate::queue::limits::group_review;
use crate::read::claims::next_due_in_ns;
use crate::store::{MemoryStore, View};

const S: i64 = 1_000_000_000;
/// More tasks than the first log entries process automatically.
const BURST: usize = 1300;

fn task(queue: &str, name: &str) -> Submit {
    Submit {
        queue: queue.into(),
        ..submit(name)
    }
}

fn burst(template: &Submit) -> impl Iterator<Item = Submit> {
    (0..BURST).map(|number| Submit {
        uuid: submit(&format!("task {number}")).uuid,
        ..template.clone()
    })
}

fn run_timers(queues: &[&str], timeouts: bool) -> Kind {
    Kind::RunTimers(RunTimers {
        queues: queues.iter().map(|queue| (*queue).to_owned()).collect(),
        limit: 16,
        timeouts,
        uses_up_timeout: false,
        ..Default::default()
    })
}

fn of_tenant(tenant: usize, task: Submit) -> Submit {
    Submit {
        metadata: [("tenant".to_owned(), tenant.to_string())].into(),
        ..task
    }
}

#[test]
fn one_step_releases_a_delayed_task_behind_another_queues_burst() {
    let mut stores = TwoStores::new(Now::from_ns(S));
    let delayed = |task| Submit {
        not_before_ns: 2 * S,
        ..task
    };
    stores.submit_all(burst(&delayed(task("burst", ""))));
    stores.submit_all([delayed(task("quiet", "reminder"))]);
    stores.restart();
    stores.now = Now::from_ns(2 * S);
    assert_eq!(stores.claim("quiet"), None);
    stores.apply(run_timers(&["burst", "quiet"], false));
    assert_eq!(stores.claim("quiet"), Some(uuid_of("reminder")));
    assert!(stores.memory.counts().any_delayed());
}

#[test]
fn one_step_ends_a_lease_behind_another_queues_burst() {
    let mut stores = TwoStores::new(Now::from_ns(S));
    stores.submit_all(
        burst(&task("burst", ""))
            .take(100)
            .chain([task("quiet", "late")]),
    );
    let Kind::Claim(next) = claim("burst") else {
        unreachable!()
    };
    stores.apply(Kind::ClaimTasks(ClaimTasks {
        next: Some(next),
        max_tasks: 100,
        max_bytes: u64::MAX,
        ..Default::default()
    }));
    stores.claim("quiet").unwrap();
    stores.now = Now::from_ns(3 * S);
    let outcome = stores.apply(run_timers(&["burst", "quiet"], true));
    assert_eq!(
        outcome,
        Outcome::Ripened {
            tasks: 9,
            more: true
        }
    );
    assert_eq!(stores.claim("quiet"), Some(uuid_of("late")));
}

/// Release 08efa797 changed such a task twice in one step, which stopped every node, also after a restart.
#[test]
fn task_that_is_due_and_expired_in_one_step_expires() {
    let mut store = MemoryStore::new();
    let template = Submit {
        not_before_ns: 2 * S,
        expires_s: 1,
        ..submit("")
    };
    let raise = crate::proto::durable::RaiseVersion {
        version: 4,
        ..Default::default()
    };
    apply_one(&mut store, Now::from_ns(S), Some(Kind::RaiseVersion(raise)));
    for task in burst(&template) {
        apply_one(&mut store, Now::from_ns(S), Some(Kind::Submit(task)));
    }
    apply_one(
        &mut store,
        Now::from_ns(9 * S),
        Some(Kind::Ripen(Ripen { limit: 0 })),
    );
    assert_eq!(store.archived_tasks().count(), BURST);
}

#[test]
fn claims_skip_expired_tasks_that_are_not_archived_yet() {
    for tenants in [None, Some(1), Some(7)] {
        let mut stores = TwoStores::new(Now::from_ns(S));
        if tenants.is_some() {
            stores.apply(Kind::SetQueue(SetQueue {
                queue: "q".into(),
                group_by: Some("tenant".into()),
                is_fair: Some(true),
                ..SetQueue::default()
            }));
            stores.prepare();
        }
        let expiring = |expires_s, task| Submit { expires_s, ..task };
        let template = expiring(1, task("q", ""));
        let tasks = burst(&template).enumerate();
        stores
            .submit_all(tasks.map(|(number, task)| of_tenant(number % tenants.unwrap_or(1), task)));
        let survivors = [expiring(60, task("q", "later")), task("q", "never")];
        stores.submit_all(survivors.map(|task| of_tenant(0, task)));
        stores.restart();
        stores.now = Now::from_ns(5 * S);
        assert_eq!(stores.claim("q"), Some(uuid_of("later")));
        let urgent = Submit {
            priority: 1,
            ..task("q", "urgent")
        };
        stores.submit_all([of_tenant(0, urgent)]);
        assert_eq!(stores.claim("q"), Some(uuid_of("urgent")));
        stores.store().lock().check().unwrap();
        stores.restart();
        assert_eq!(stores.claim("q"), Some(uuid_of("never")));
        assert_eq!(stores.claim("q"), None);
        assert!(stores.memory.claimable("q", "submitted") > 100);
    }
}

/// Uses only the tree-based store, because the reference store is too slow for this many groups.
#[test]
fn changed_limit_pauses_only_its_large_queue_until_the_review_ends() {
    let mut stores = TwoStores::new(Now::from_ns(S));
    let limit = |amount| {
        Kind::SetLimit(SetLimit {
            name: "tokens".into(),
            queues: vec!["large".into()],
            by: vec!["tenant".into()],
            unit: "tokens".into(),
            amount: Some(amount),
            ..SetLimit::default()
        })
    };
    let tasks = (0..5001).map(|tenant| Submit {
        costs: [("tokens".to_owned(), 5)].into(),
        ..of_tenant(tenant, task("large", &format!("task {tenant}")))
    });
    stores.apply(limit(5));
    stores.submit_all(tasks.chain([task("other", "other")]));
    let apply = |kind| apply_one(&mut *stores.store().lock(), stores.now, Some(kind)).unwrap();
    for (amount, fits) in [(4, false), (5, true)] {
        apply(limit(amount));
        assert!(apply(claim("large")).is_empty());
        assert_eq!(apply(claim("other")).is_empty(), fits);
        let mut steps = 0;
        while group_review::has_pending(&*stores.store().lock()) {
            apply(run_timers(&[], false));
            steps += 1;
        }
        assert!(steps > 10, "{steps}");
        assert_eq!(
            stores.store().lock().admissible("large", "submitted").0.now,
            5001 * u64::from(fits)
        );
        assert_eq!(apply(claim("large")).is_empty(), !fits);
    }
}

/// The fewest groups that a queue re-evaluates in steps.
const MANY_GROUPS: u64 = 5001;

/// A queue `large` whose tasks cost 5 tokens, and have their own `tenant` within one `org`.
fn large_queue(version: u32, limits: impl IntoIterator<Item = SetLimit>) -> TwoStores {
    let mut stores = TwoStores::at_version(Now::from_ns(S), version);
    for limit in limits {
        stores.apply(Kind::SetLimit(limit));
    }
    stores.submit_all((0..MANY_GROUPS).map(|tenant| {
        let metadata = [("org", "acme".to_owned()), ("tenant", tenant.to_string())];
        Submit {
            costs: [("tokens".to_owned(), 5)].into(),
            metadata: metadata.map(|(key, value)| (key.to_owned(), value)).into(),
            ..task("large", &format!("task {tenant}"))
        }
    }));
    stores
}

fn limit_per_tenant() -> SetLimit {
    SetLimit {
        name: "tenants".into(),
        queues: vec!["large".into()],
        by: vec!["org".into(), "tenant".into()],
        amount: Some(1),
        ..SetLimit::default()
    }
}

fn admissible(stores: &TwoStores) -> u64 {
    let state = stores.store().lock();
    state.admissible("large", "submitted").0.now
}

/// Runs the leader's steps until no review is left. Returns the most tasks whose admission one step has changed.
fn finish_reviews(stores: &mut TwoStores) -> u64 {
    let mut most = 0;
    while group_review::has_pending(&stores.memory) {
        let before = admissible(stores);
        stores.apply(run_timers(&[], false));
        most = most.max(admissible(stores).abs_diff(before));
    }
    most
}

/// Claims in the tree-based store only, because the reference store is too slow for this many groups.
fn assert_first_task_is_claimed(stores: &TwoStores) {
    let mut state = stores.store().lock();
    state.check().unwrap();
    let outcome = apply_one(&mut *state, stores.now, Some(claim("large")));
    let Some(Outcome::Task(Some(task))) = outcome else {
        panic!("{outcome:?}");
    };
    assert_eq!(task.uuid, uuid_of("task 0"));
}

#[test]
fn expired_pause_of_a_limit_releases_many_keys_in_steps() {
    for (version, restarts) in [(10, false), (11, false), (11, true)] {
        let mut stores = large_queue(version, [limit_per_tenant()]);
        stores.apply(Kind::PauseLimit(PauseLimit {
            name: "tenants".into(),
            pause_s: 10,
            checked_number: stores.memory.controls().limits().next_number() - 1,
            ..PauseLimit::default()
        }));
        assert!(finish_reviews(&mut stores) < 200);
        assert_eq!(admissible(&stores), 0);
        let due_in_ns = |stores: &TwoStores| next_due_in_ns(&stores.memory, stores.now).unwrap();
        assert_eq!(due_in_ns(&stores), Some(10 * S));

        stores.now = Now::from_ns(11 * S);
        stores.pass_time();
        if version == 11 {
            assert_eq!(admissible(&stores), 0);
            if restarts {
                stores.restart();
            }
            assert_eq!(stores.claim("large"), None);
            assert!(finish_reviews(&mut stores) < 200);
        }
        assert_eq!(admissible(&stores), MANY_GROUPS);
        assert_eq!(due_in_ns(&stores), None);
        assert_first_task_is_claimed(&stores);
    }
}

#[test]
fn changed_override_of_a_quota_reviews_many_keys_below_it_in_steps() {
    let quota = |overrides: &[(&str, i64)]| SetLimit {
        name: "tokens".into(),
        queues: vec!["large".into()],
        by: vec!["org".into()],
        unit: "tokens".into(),
        amount: Some(1_000_000),
        amounts: overrides
            .iter()
            .map(|(key, amount)| ((*key).to_owned(), *amount))
            .collect(),
        ..SetLimit::default()
    };
    for version in [10, 11] {
        let mut stores = large_queue(version, [limit_per_tenant(), quota(&[])]);
        stores.apply(Kind::SetLimit(quota(&[("other", 4)])));
        assert!(!group_review::has_pending(&stores.memory));
        for (amount, fitting) in [(4, 0), (500_000, MANY_GROUPS)] {
            stores.apply(Kind::SetLimit(quota(&[("acme", amount)])));
            assert_eq!(group_review::has_pending(&stores.memory), version == 11);
            assert_eq!(admissible(&stores) == fitting, version == 10);
            finish_reviews(&mut stores);
            assert_eq!(admissible(&stores), fitting);
        }
        assert_first_task_is_claimed(&stores);
    }
}
